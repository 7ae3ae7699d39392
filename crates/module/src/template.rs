//! The templates of new modules: the directories below `modules/`, built into this library.
//!
//! A template is a module. Its words are the macros of its configuration, one a line:
//! `<macro name="WORD" value="DEFAULT"/> <!-- MEANING -->`. A word without a default is needed, and its meaning ends with
//! `such as EXAMPLE`. In a default, `@NAME@` is the name of the module. The first comment says what the template is for, and behind
//! `On each server:` what to type there first; other commands may follow `On the RHEL family:`.
//! `ADDRESS=none` leaves `<vip>` out, and `DIR=none` the `<rfs>` of the template `mirror`; each of
//! these elements must have its lines to itself.

mod filling;
mod left_out;
mod service;
pub mod vm;

pub use filling::{Filling, TemplateError};

use crate::package::CONFIGURATION;
use crate::{Mode, define_literals, literal};

const PREPARATION: &str = "On each server:";
const RHEL_PREPARATION: &str = "On the RHEL family:";

/// Distributions that share the names of their packages and units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Debian and Ubuntu.
    Debian,
    /// RHEL, its rebuilds, and Fedora.
    Rhel,
}

impl Family {
    /// That of this machine, by the same test as in the scripts of the templates. A Windows workstation assumes Debian.
    pub fn local() -> Family {
        if cfg!(windows) || std::path::Path::new("/etc/debian_version").exists() {
            Family::Debian
        } else {
            Family::Rhel
        }
    }
}

/// A module whose words are still to be filled in.
pub struct Template {
    /// That of its directory.
    pub name: &'static str,
    /// Path within the module, and content.
    files: &'static [(&'static str, &'static str)],
}

/// Sorted by name.
pub const ALL: &[Template] = include!(concat!(env!("OUT_DIR"), "/templates.rs"));

/// Something that differs from module to module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Word {
    /// That of its macro.
    pub name: &'static str,
    /// Empty when the word is needed.
    pub default: &'static str,
    /// What to fill in.
    pub meaning: &'static str,
}

impl Word {
    /// True when it has no default.
    pub fn is_needed(&self) -> bool {
        self.default.is_empty()
    }

    /// The default for a module that has no name yet.
    pub fn shown_default(&self) -> String {
        self.default.replace("@NAME@", "NAME")
    }

    /// A value that shows what the word looks like.
    pub fn example(&self) -> &'static str {
        let example = self.meaning.rsplit_once("such as ");
        example.map_or(self.default, |(_, example)| example)
    }

    fn read(line: &'static str) -> Option<Word> {
        let (name, rest) = line
            .trim()
            .strip_prefix("<macro name=\"")?
            .split_once("\" value=\"")?;
        let (default, rest) = rest.split_once("\"/> <!-- ")?;
        let (meaning, _) = rest.split_once(" -->")?;
        Some(Word {
            name,
            default,
            meaning,
        })
    }
}

impl Template {
    /// The template with this name.
    ///
    /// # Errors
    /// There is none.
    pub fn named(name: &str) -> Result<&'static Template, TemplateError> {
        let found = ALL.iter().find(|template| template.name == name);
        found.ok_or_else(|| TemplateError::Unknown {
            name: name.to_owned(),
        })
    }

    /// The names of all templates, with commas between them.
    pub fn names() -> String {
        let names: Vec<&str> = ALL.iter().map(|template| template.name).collect();
        names.join(", ")
    }

    /// What it is for, in one line.
    pub fn about(&self) -> String {
        self.header().0
    }

    /// The kind of module that it makes.
    pub fn mode(&self) -> Mode {
        let is_named = |mode: &Mode| {
            let element = format!("<service mode=\"{}\"", mode.word());
            self.configuration().contains(&element)
        };
        let other = [Mode::Farm, Mode::Light].into_iter().find(is_named);
        other.unwrap_or(Mode::Mirror)
    }

    /// Its words, in the order of the file.
    pub fn words(&self) -> Vec<Word> {
        self.configuration()
            .lines()
            .filter_map(Word::read)
            .collect()
    }

    /// The commands to type on both servers before the module is installed. `value` returns that of a word, ready for a shell.
    pub fn preparation(&self, family: Family, value: impl Fn(&Word) -> String) -> String {
        let (_, all) = self.header();
        let (debian, rhel) = all.split_once(RHEL_PREPARATION).unwrap_or((&all, &all));
        let commands = match family {
            Family::Debian => debian,
            Family::Rhel => rhel,
        };
        // In one pass, because a value may itself look like a macro.
        let words = self.words();
        let fill = |part: &str| {
            words
                .iter()
                .find(|word| word.name == part)
                .map_or_else(|| part.to_owned(), &value)
        };
        commands.trim().split('%').map(fill).collect()
    }

    /// The files of a module. `value` returns that of a word.
    fn filled(&self, value: impl Fn(&Word) -> String) -> Vec<(&'static str, String)> {
        let fill = |(path, text): &(&'static str, &'static str)| {
            let lines = text.lines().map(|line| match Word::read(line) {
                Some(word) if *path == CONFIGURATION => line.replacen(
                    &format!("value=\"{}\"", word.default),
                    &format!("value=\"{}\"", literal(&value(&word))),
                    1,
                ),
                Some(_) | None => line.to_owned(),
            });
            (
                *path,
                define_literals(lines.map(|line| line + "\n").collect()),
            )
        };
        self.files.iter().map(fill).collect()
    }

    fn configuration(&self) -> &'static str {
        let mut files = self.files.iter();
        files
            .find(|(path, _)| *path == CONFIGURATION)
            .map_or("", |(_, text)| text)
    }

    /// The first comment: what the template is for, and the preparation.
    fn header(&self) -> (String, String) {
        let comment = self.configuration().split("-->").next();
        let comment = comment.unwrap_or_default().trim_start_matches("<!--");
        let (about, preparation) = comment.split_once(PREPARATION).unwrap_or((comment, ""));
        let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        (one_line(about), one_line(preparation))
    }
}

/// The text as the value of an XML attribute, in which a line end or tab would become a space. A configuration needs [`literal()`].
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
        .replace('\t', "&#9;")
        .replace('\n', "&#10;")
        .replace('\r', "&#13;")
}

#[cfg(test)]
mod tests;
