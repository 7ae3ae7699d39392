//! The templates of `skcli module new`: the directories below `modules/`, built into this program.
//!
//! A template is a module. Its words are the macros of its configuration, one a line:
//! `<macro name="WORD" value="DEFAULT"/> <!-- MEANING -->`. A word without a default is needed, and its meaning ends with
//! `such as EXAMPLE`. In a default, `@NAME@` is the name of the module. The first comment says what the template is for, and behind
//! `On each server:` what to type there first.

/// Where a template says what its words are.
pub(crate) const CONFIGURATION: &str = "conf/userconfig.xml";
const PREPARATION: &str = "On each server:";

pub(crate) struct Template {
    pub(crate) name: &'static str,
    /// Path within the module, and content.
    pub(crate) files: &'static [(&'static str, &'static str)],
}

/// Sorted by name.
pub(crate) const ALL: &[Template] = include!(concat!(env!("OUT_DIR"), "/templates.rs"));

/// Something that differs from module to module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) name: &'static str,
    /// Empty when the word is needed.
    pub(crate) default: &'static str,
    pub(crate) meaning: &'static str,
}

impl Word {
    pub(crate) fn is_needed(&self) -> bool {
        self.default.is_empty()
    }

    /// The default for a module that has no name yet.
    pub(crate) fn shown_default(&self) -> String {
        self.default.replace("@NAME@", "NAME")
    }

    /// A value that shows what the word looks like.
    pub(crate) fn example(&self) -> &'static str {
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
    pub(crate) fn named(name: &str) -> Option<&'static Template> {
        ALL.iter().find(|template| template.name == name)
    }

    /// What it is for, in one line.
    pub(crate) fn about(&self) -> String {
        self.header().0
    }

    pub(crate) fn words(&self) -> Vec<Word> {
        self.configuration()
            .lines()
            .filter_map(Word::read)
            .collect()
    }

    /// The commands to type on both servers before the module is installed. `value` returns that of a word, ready for a shell.
    pub(crate) fn preparation(&self, value: impl Fn(&Word) -> String) -> String {
        let words = self.words();
        words.iter().fold(self.header().1, |text, word| {
            text.replace(&format!("%{}%", word.name), &value(word))
        })
    }

    /// The files of a module. `value` returns that of a word.
    pub(crate) fn filled(&self, value: impl Fn(&Word) -> String) -> Vec<(&'static str, String)> {
        let fill = |(path, text): &(&'static str, &'static str)| {
            let lines = text.lines().map(|line| match Word::read(line) {
                Some(word) if *path == CONFIGURATION => line.replacen(
                    &format!("value=\"{}\"", word.default),
                    &format!("value=\"{}\"", escaped(&value(&word))),
                    1,
                ),
                Some(_) | None => line.to_owned(),
            });
            (*path, lines.map(|line| line + "\n").collect())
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

/// The text as the value of an attribute.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests;
