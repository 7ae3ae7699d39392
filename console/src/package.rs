//! Packages that people send or edit.

use crate::crypto::sha256;
use crate::outcome::Outcome;
use crate::problem::Problem;
use bytes::Bytes;
use module::{CONFIGURATION, Package, PackageError, text_of};
use std::collections::BTreeMap;
use tokio::sync::{Mutex, MutexGuard};

/// The hash of a package, and those of its files besides the configuration.
pub(crate) struct Summary {
    hash: String,
    scripts: BTreeMap<String, String>,
}

impl Summary {
    pub(crate) fn of(bytes: &[u8]) -> Result<Summary, Problem> {
        let package = Package::read(bytes)?;
        let scripts = package.files().filter(|(path, _)| *path != CONFIGURATION);
        Ok(Summary {
            hash: hex::encode(package.hash()),
            scripts: scripts
                .map(|(path, content)| (path.to_owned(), sha256(content)))
                .collect(),
        })
    }

    /// Keeps the scripts that are new or changed.
    pub(crate) fn since(mut self, old: &Summary) -> Summary {
        self.scripts
            .retain(|path, hash| old.scripts.get(path) != Some(hash));
        self
    }

    pub(crate) fn add_to(self, mut outcome: Outcome) -> Outcome {
        match &mut outcome {
            Outcome::Done(done) => done.hash = Some(self.hash),
            Outcome::Plan(plan) => {
                plan.hash = Some(self.hash);
                plan.scripts = self.scripts.into_keys().collect();
            }
        }
        outcome
    }
}

/// Requests unpack in turn, because one package may take half the memory of the console.
pub(crate) async fn turn() -> MutexGuard<'static, ()> {
    static UNPACKING: Mutex<()> = Mutex::const_new(());
    UNPACKING.lock().await
}

/// The package with these files replaced, added, or with `None` removed. A file whose text stays keeps its bytes.
pub(crate) fn edited(old: &Bytes, edits: &[(&str, Option<&[u8]>)]) -> Result<Bytes, Problem> {
    let package = Package::read(old)?;
    let before: BTreeMap<&str, &[u8]> = package.files().collect();
    // A file in Latin-1 was shown as text, and comes back as UTF-8.
    let configuration = edits.iter().find(|(path, _)| *path == CONFIGURATION);
    let configuration = configuration
        .and_then(|(_, content)| std::str::from_utf8((*content)?).ok())
        .map(module::declared_as_utf8);
    let mut files = before.clone();
    for &(path, content) in edits {
        let text = before.get(path).and_then(|content| text_of(content));
        match content {
            Some(content) if text.is_some_and(|text| text.as_bytes() == content) => continue,
            Some(content) if path == CONFIGURATION => files.insert(
                path,
                configuration.as_deref().map_or(content, str::as_bytes),
            ),
            Some(content) => files.insert(path, content),
            None => files.remove(path),
        };
    }
    if files == before {
        return Ok(old.clone());
    }
    Ok(Package::pack_files(&files)?.into())
}

impl From<PackageError> for Problem {
    fn from(error: PackageError) -> Problem {
        let problem = Problem::invalid("the package is not valid", error.to_string())
            .kind("bad-package")
            .next("skcli module check PACKAGE");
        let PackageError::Configuration(errors) = error else {
            return problem;
        };
        let first = errors.first();
        problem
            .field("line", first.at.line)
            .field("column", first.at.column)
            .field("why", format!("{}{}", first.problem, errors.others_note()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_changed_scripts_are_listed() {
        let configuration: &[u8] = br#"<safe><service mode="light"/></safe>"#;
        let files = [
            (CONFIGURATION, configuration),
            ("bin/a", b"a"),
            ("bin/b", b"b"),
            ("bin/c", b"c"),
        ];
        let old = Bytes::from(Package::pack_files(&files.into()).unwrap());
        let longer = [configuration, b"\n"].concat();
        let edits = [
            (CONFIGURATION, Some(&longer[..])),
            ("bin/b", Some(b"x")),
            ("bin/c", None),
            ("bin/d", Some(b"a")),
        ];
        let new = Summary::of(&edited(&old, &edits).unwrap()).unwrap();
        assert!(new.scripts.keys().eq(["bin/a", "bin/b", "bin/d"]));
        assert!(
            new.since(&Summary::of(&old).unwrap())
                .scripts
                .keys()
                .eq(["bin/b", "bin/d"])
        );
        let outside = edited(&old, &[("bin/../../x", Some(b""))]);
        assert!(outside.and_then(|bytes| Summary::of(&bytes)).is_err());
    }

    #[test]
    fn a_configuration_in_latin_1_can_be_edited_as_text() {
        let saved: &[u8] = b"<?xml version='1.0' encoding='ISO-8859-1'?><safe><!-- \xe9t\xe9 --><service mode='light'/></safe>";
        let old = Bytes::from(Package::pack_files(&[(CONFIGURATION, saved)].into()).unwrap());
        let typed = text_of(saved).unwrap().replace("/>", " maxloop='5'/>");
        let new = Package::read(&edited(&old, &[(CONFIGURATION, Some(typed.as_bytes()))]).unwrap())
            .unwrap();
        assert_eq!(
            new.files().next().unwrap().1,
            typed.replace("ISO-8859-1", "UTF-8").as_bytes()
        );
    }
}
