//! Searches for files that an application has written without the watcher seeing it, as before the watcher started. A file counts if one
//! of the application's accounts owns it, so this cannot find the files of an application that runs as root.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mountinfo::Mount;

use crate::coverage::{Addition, Coverage, LASTING, is_of_server};
use crate::paths::is_transient;
use crate::{paths, tree};

/// The search runs several times a minute. It reads the upper levels first, so that a large tree hides no other one.
const ENTRIES_MAX: usize = 20_000;
const DIRECTORY_ENTRIES_MAX: usize = 500;

/// What would protect the files that these `users` have written after `since`.
pub(crate) fn written(
    coverage: &Coverage,
    users: &BTreeSet<u32>,
    mounts: &[Mount],
    since: SystemTime,
) -> BTreeSet<Addition> {
    let is_written = |file: &Metadata| {
        let age = file
            .created()
            .or(file.modified())
            .ok()
            .and_then(|it| it.elapsed().ok());
        file.is_file()
            && file.len() > 0
            && file.modified().is_ok_and(|it| it > since)
            && age.is_none_or(|it| it >= LASTING)
    };
    let is_searched = |path: &PathBuf| {
        path.as_os_str() != "/usr"
            && !is_transient(path)
            && !is_of_server(path)
            && !tree::is_below(path, &coverage.matching.ignored)
    };
    let foreign = BTreeSet::from_iter(
        mounts
            .iter()
            .map(|it| &it.point)
            .filter(|it| !paths::is_on_local_disk(it, mounts)),
    );
    let mut pending = VecDeque::from(["/", "/usr/local"].map(PathBuf::from));
    let (mut found, mut count) = (BTreeSet::new(), 0);
    while let Some(directory) = pending
        .pop_front()
        .filter(|_| count < ENTRIES_MAX && !users.is_empty())
    {
        if !is_searched(&directory) || foreign.contains(&directory) {
            continue;
        }
        for entry in fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .map_while(Result::ok)
            .take(DIRECTORY_ENTRIES_MAX)
        {
            count += 1;
            // Those are the settings of a login.
            if tree::parent(&directory) == Path::new("/home")
                && entry.file_name().as_encoded_bytes().starts_with(b".")
            {
                continue;
            }
            if entry.file_type().is_ok_and(|it| it.is_dir()) {
                pending.push_back(entry.path());
            } else if entry
                .metadata()
                .is_ok_and(|it| users.contains(&it.uid()) && is_written(&it))
            {
                found.extend(
                    coverage
                        .of_write(&entry.path())
                        .filter(|it| it.path.to_str().is_some()),
                );
            }
        }
    }
    found
}
