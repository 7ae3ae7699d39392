//! `<notreplicated>`: the files of a replicated directory that stay on their server.

use crate::compile_expression;
use crate::configuration::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;
use regex::Regex;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// Most expressions of one directory, because each new name is matched against all of them.
const EXPRESSIONS_MAX: usize = 64;

/// The `<notreplicated>` elements of one directory. Their order means nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct NotReplicated {
    paths: BTreeSet<PathBuf>,
    /// As in `regexpath`. Each one compiles.
    expressions: BTreeSet<String>,
}

impl NotReplicated {
    /// The values of `path`, relative to the replicated directory.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.paths.iter()
    }

    /// `None` when everything is replicated. A value that cannot be used is no error, because installed packages may have one. It
    /// switches the other elements off as well: without one of several `!` expressions, files that must be replicated would not be.
    pub(super) fn read(
        replicated: &Element,
        reading: &mut Reading,
    ) -> Result<Option<NotReplicated>, ConfigError> {
        let (mut found, mut is_usable) = (NotReplicated::default(), true);
        for element in reading.all(replicated, "notreplicated") {
            reading.attributes(element, &["path", "regexpath"])?;
            reading.childless(element)?;
            let expression = reading.value(element, "regexpath")?;
            let path = match expression {
                Some(_) => reading.value(element, "path")?,
                None => Some(reading.needed(element, "path")?),
            };
            let path = path.map_or(Ok(()), |path| found.add_path(&path.text));
            let expression = expression.map_or(Ok(()), |each| found.add_expression(&each.text));
            if let Err(why) = path.and(expression) {
                is_usable = false;
                let text = format!(
                    "<notreplicated> has no effect: {why}; every file of this directory is replicated"
                );
                reading.notice(element.at, text);
            }
        }
        Ok((is_usable && found != NotReplicated::default()).then_some(found))
    }

    fn add_path(&mut self, text: &str) -> Result<(), String> {
        let parts = Path::new(text).components();
        let path: PathBuf = parts.filter(|part| *part != Component::CurDir).collect();
        let is_below = path
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        if !is_below || path.as_os_str().is_empty() {
            return Err("path must be relative and stay below the replicated directory".to_owned());
        }
        self.paths.insert(path);
        Ok(())
    }

    fn add_expression(&mut self, text: &str) -> Result<(), String> {
        if self.expressions.len() == EXPRESSIONS_MAX {
            return Err(format!(
                "a directory has at most {EXPRESSIONS_MAX} expressions"
            ));
        }
        compiled(text)
            .map_err(|why| format!("regexpath is not a valid regular expression ({why})"))?;
        self.expressions.insert(text.to_owned());
        Ok(())
    }

    /// The paths and the expressions, for people.
    pub fn words(&self) -> Vec<String> {
        let paths = self.paths.iter().map(|path| path.display().to_string());
        paths.chain(self.expressions.iter().cloned()).collect()
    }

    /// Says for a relative path, and whether it names a directory, if the object stays on its server. A directory that an element names
    /// is itself replicated, because the application expects it on both servers; its content is not.
    pub fn matcher(&self) -> impl Fn(&Path, bool) -> bool + Send + Sync + use<> {
        let expressions = |is_only: bool| -> Vec<Regex> {
            let texts = self
                .expressions
                .iter()
                .filter(|text| text.starts_with('!') == is_only);
            texts
                .map(|text| compiled(text).expect("it compiled when it was read"))
                .collect()
        };
        let (paths, except, only) = (self.paths.clone(), expressions(false), expressions(true));
        move |path, is_directory| {
            let mut named = upwards(path).skip(usize::from(is_directory));
            let is_named = named.any(|each| paths.contains(each) || any_matches(&except, each));
            let is_chosen = is_directory
                || only.is_empty()
                || upwards(path).any(|each| any_matches(&only, each));
            is_named || !is_chosen
        }
    }
}

fn compiled(text: &str) -> Result<Regex, String> {
    match text.strip_prefix('!').unwrap_or(text) {
        "" => Err("it is empty".to_owned()),
        expression => compile_expression(expression),
    }
}

/// The path, and each directory above it.
fn upwards(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().filter(|each| !each.as_os_str().is_empty())
}

fn any_matches(expressions: &[Regex], path: &Path) -> bool {
    let text = path.to_string_lossy();
    expressions.iter().any(|each| each.is_match(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Configuration;

    /// The local ones of some paths, and the number of notices. A slash at the end marks a directory.
    fn local(attributes: &[&str]) -> (String, usize) {
        let elements = attributes.join("/><notreplicated ");
        let text = format!(
            "<safe><service mode='mirror'><rfs><replicated dir='/srv/a'><notreplicated {elements}/></replicated></rfs></service></safe>"
        );
        let (configuration, notices) = Configuration::parse(&text).unwrap();
        let rules = configuration.rfs.not_replicated.into_values().next();
        let is_local = rules.unwrap_or_default().matcher();
        let mut paths = vec!["t/", "t/d/", "t/a.db", "t2", "d/t", "d/a.log", "a.log.1"];
        paths.retain(|path| is_local(Path::new(path.trim_end_matches('/')), path.ends_with('/')));
        (paths.join(" "), notices.len())
    }

    #[test]
    fn paths_and_expressions_name_the_local_files() {
        let cases: [(&[&str], &str); 5] = [
            (&["path='./t/'"], "t/d/ t/a.db"),
            (&["path='d/t'", r"regexpath='\.log$'"], "d/t d/a.log"),
            (&["regexpath='^t$'"], "t/d/ t/a.db"),
            (&[r"regexpath='!\.db$'", "regexpath='!^d$'"], "t2 a.log.1"),
            (&["regexpath='!a'", "path='t'"], "t/d/ t/a.db t2 d/t"),
        ];
        for (attributes, expected) in cases {
            assert_eq!(local(attributes), (expected.to_owned(), 0));
        }
    }

    #[test]
    fn one_value_that_cannot_be_used_keeps_everything_replicated() {
        for wrong in [
            "path='.'",
            "path='../a'",
            "path='/t'",
            "regexpath=''",
            "regexpath='!('",
        ] {
            assert_eq!(
                local(&["regexpath='!db'", wrong]),
                (String::new(), 1),
                "{wrong}"
            );
        }
    }
}
