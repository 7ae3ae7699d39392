//! The configurations that a module has had, so that an operator can go back. Each server of the module notes a configuration when it takes
//! it; the packages themselves are kept by their hash.

use std::io;
use std::path::Path;

use consensus::state::{ClusterState, EventKind, FarmEvent, Outline, PackageHash};
use serde::{Deserialize, Serialize};
use store::StateFile;

/// The number of versions that are kept: the one in force and the five before it.
const VERSIONS_MAX: usize = 6;
/// The file, in the directory of the module.
const FILE: &str = "versions.json";

/// A configuration that was in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The entry of the log that put it in force.
    pub entry: u64,
    /// For people: 1 for the installation, then 2, 3. 0: not counted yet.
    #[serde(default)]
    pub number: u64,
    /// The time, by the clock of the member where it was requested; 0: not known any more.
    pub at_unix_ms: u64,
    /// The author of the request.
    pub author: String,
    /// The package, as hexadecimal digits.
    pub package: String,
}

impl Version {
    /// The version that is in force by `record`, a part of `state`.
    pub fn in_force(state: &ClusterState, record: &Outline) -> Version {
        let mut changes = state.events.iter().rev().filter(|event| {
            event.module.as_ref() == Some(&record.name)
                && matches!(
                    event.kind,
                    EventKind::ModuleReconfigured { .. }
                        | EventKind::ModuleInstalled { .. }
                        | EventKind::Farm(FarmEvent::Installed(_))
                )
        });
        let event = changes.clone().next();
        // While the state has all of these events, a server that missed some changes counts as the others do.
        let since_installation = changes.position(|event| event.entry <= record.installation);
        Version {
            entry: event.map_or(record.installation, |event| event.entry),
            number: since_installation.map_or(0, |count| count as u64 + 1),
            at_unix_ms: event.map_or(0, |event| event.at_unix_ms),
            author: event.map(|event| event.author.clone()).unwrap_or_default(),
            package: record.package.to_string(),
        }
    }

    /// The hash of its package.
    pub fn hash(&self) -> Option<PackageHash> {
        self.package.parse().ok()
    }
}

/// The versions noted in the directory of a module, oldest first.
///
/// # Errors
/// The file cannot be read, or is damaged.
pub fn load(directory: &Path) -> io::Result<Vec<Version>> {
    let mut versions: Vec<Version> = StateFile::new(directory.join(FILE))
        .read_json()?
        .unwrap_or_default();
    count(&mut versions);
    Ok(versions)
}

/// Gives each version of a list, oldest first, a number above that of the one before it.
pub fn count(versions: &mut [Version]) {
    let mut before: u64 = 0;
    for version in versions {
        version.number = version.number.max(before.saturating_add(1));
        before = version.number;
    }
}

/// Notes that `version` is in force. An unreadable list begins anew, because only going back depends on it.
///
/// # Errors
/// The list cannot be written.
pub fn note(directory: &Path, version: Version) -> io::Result<()> {
    let mut versions = load(directory).unwrap_or_else(|error| {
        tracing::warn!(%error, "the list of earlier configurations in {} is lost", directory.display());
        Vec::new()
    });
    let is_noted = versions.last().is_some_and(|last| {
        // Events are kept only for a while; without one, the same package counts as the same version.
        last.entry == version.entry || version.at_unix_ms == 0 && last.package == version.package
    });
    if is_noted {
        return Ok(());
    }
    versions.push(version);
    count(&mut versions);
    let surplus = versions.len().saturating_sub(VERSIONS_MAX);
    versions.drain(..surplus);
    StateFile::new(directory.join(FILE)).write_json(&versions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(entry: u64, at_unix_ms: u64, package: &str) -> Version {
        Version {
            entry,
            number: 0,
            at_unix_ms,
            author: "ann".to_owned(),
            package: package.to_owned(),
        }
    }

    #[test]
    fn the_last_versions_are_kept_each_once() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let entries = |dir: &Path| -> io::Result<Vec<u64>> {
            Ok(load(dir)?.iter().map(|version| version.entry).collect())
        };
        assert!(load(dir.path())?.is_empty());
        for entry in 1..=8 {
            note(dir.path(), version(entry, 1, &format!("p{entry}")))?;
            note(dir.path(), version(entry, 1, &format!("p{entry}")))?;
        }
        assert_eq!(entries(dir.path())?, [3, 4, 5, 6, 7, 8]);
        // After a restart the event may be gone.
        note(dir.path(), version(1, 0, "p8"))?;
        assert_eq!(entries(dir.path())?, [3, 4, 5, 6, 7, 8]);
        std::fs::write(dir.path().join(FILE), "damaged")?;
        note(dir.path(), version(9, 1, "p9"))?;
        assert_eq!(entries(dir.path())?, [9]);
        Ok(())
    }

    #[test]
    fn a_stored_list_is_read() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let stored = r#"[{"entry":7,"at_unix_ms":9,"author":"ann","package":"0f"}]"#;
        std::fs::write(dir.path().join("versions.json"), stored)?;
        let mut first = version(7, 9, "0f");
        first.number = 1;
        assert_eq!(load(dir.path())?, [first]);
        let stored = r#"[{"entry":7,"number":4,"at_unix_ms":9,"author":"ann","package":"0f"}]"#;
        std::fs::write(dir.path().join("versions.json"), stored)?;
        assert_eq!(load(dir.path())?[0].number, 4);
        Ok(())
    }

    #[test]
    fn a_version_keeps_its_number_when_older_ones_are_dropped() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        for entry in 1..=8 {
            note(dir.path(), version(entry * 10, 1, &format!("p{entry}")))?;
        }
        let mut after_an_absence = version(200, 1, "p11");
        after_an_absence.number = 11;
        note(dir.path(), after_an_absence)?;
        let numbers = Vec::from_iter(load(dir.path())?.iter().map(|each| each.number));
        assert_eq!(numbers, [4, 5, 6, 7, 8, 11]);
        Ok(())
    }
}
