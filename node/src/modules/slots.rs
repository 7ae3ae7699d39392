//! Which state directory belongs to which replicated directory. It is the one with the same position until the directories of
//! the module change. An added directory always gets a new one, even if it was replicated before.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use consensus::state::MirrorRecord;
use serde::{Deserialize, Serialize};
use store::StateFile;

const FILE: &str = "directories.json";

#[derive(Serialize, Deserialize)]
struct Slots {
    installation: u64,
    /// Every directory that the module has had. The last occurrence counts.
    directories: Vec<String>,
}

impl Slots {
    fn read(module_dir: &Path) -> io::Result<Option<Slots>> {
        StateFile::new(module_dir.join(FILE)).read_json()
    }

    fn of(module_dir: &Path, installation: u64, present: &[String]) -> io::Result<Slots> {
        let stored = Slots::read(module_dir)?.filter(|it| it.installation == installation);
        Ok(stored.unwrap_or_else(|| Slots {
            installation,
            directories: present.to_vec(),
        }))
    }

    fn numbers(&self, present: &[String]) -> Vec<usize> {
        let number = |(position, path)| {
            self.directories
                .iter()
                .rposition(|it| it == path)
                .unwrap_or(position)
        };
        present.iter().enumerate().map(number).collect()
    }
}

/// The state directory of each directory of `record`.
pub(crate) fn state_directories(
    module_dir: &Path,
    record: &MirrorRecord,
) -> io::Result<Vec<PathBuf>> {
    let numbers = Slots::of(module_dir, record.installation, &record.directories)?
        .numbers(&record.directories);
    Ok(numbers
        .into_iter()
        .map(|it| fs_mirror::state_of_directory(module_dir, it))
        .collect())
}

/// The state directories that may be that of the first directory, for callers without the record.
pub(crate) fn candidates_for_first(module_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let count = Slots::read(module_dir)
        .ok()
        .flatten()
        .map_or(1, |it| it.directories.len());
    (0..count).map(|it| fs_mirror::state_of_directory(module_dir, it))
}

/// The directories that the module of `record` no longer replicates, each with its state directory.
pub(crate) fn former_directories(
    module_dir: &Path,
    record: &MirrorRecord,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let slots = Slots::of(module_dir, record.installation, &record.directories)?;
    let all = slots.directories.into_iter().map(PathBuf::from).enumerate();
    let is_replicated = |path: &Path| record.directories.iter().any(|top| path.starts_with(top));
    let former = all.filter(|(_, path)| !is_replicated(path));
    let with_state = |(number, path)| (path, fs_mirror::state_of_directory(module_dir, number));
    Ok(former.map(with_state).collect())
}

/// The places with saved files in any state directory, and beside the former directories that are in none of `replicated`.
pub(crate) fn places_of_saved_files(
    module_dir: &Path,
    replicated: &[String],
) -> io::Result<BTreeSet<PathBuf>> {
    let former = Slots::read(module_dir)?
        .into_iter()
        .flat_map(|it| it.directories)
        .map(PathBuf::from);
    let beside = former
        .filter(|path| !replicated.iter().any(|it| path.starts_with(it)))
        .filter_map(|path| fs_mirror::Aside::place_beside(&path.canonicalize().unwrap_or(path)));
    let states = std::fs::read_dir(module_dir)?
        .flatten()
        .filter(|it| fs_mirror::is_state_of_directory(&it.file_name()))
        .map(|it| it.path());
    let below = states
        .chain([module_dir.to_owned()])
        .map(|it| it.join(fs_mirror::ASIDE_BELOW_STATE));
    Ok(beside.chain(below).filter(|it| it.exists()).collect())
}

/// Call it before any change of the directories is committed. Durable on return.
pub(crate) fn add(module_dir: &Path, record: &MirrorRecord, added: Vec<String>) -> io::Result<()> {
    let mut slots = Slots::of(module_dir, record.installation, &record.directories)?;
    slots.directories.extend(
        added
            .into_iter()
            .filter(|it| !record.directories.contains(it)),
    );
    StateFile::new(module_dir.join(FILE)).write_json(&slots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_slots_apply_to_their_installation() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(
            directory.path().join(FILE),
            r#"{"installation":7,"directories":["/a","/b","/a"]}"#,
        )
        .unwrap();
        let present = ["/a", "/b"].map(str::to_owned);
        let numbers = |installation| {
            Slots::of(directory.path(), installation, &present)
                .unwrap()
                .numbers(&present)
        };
        assert_eq!([numbers(7), numbers(8)], [[2, 1], [0, 1]]);
    }
}
