//! Where the watcher is blind, the owner of a file tells who has written it. That says nothing about the files of root.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

use mountinfo::Mount;

use crate::accounts::{Accounts, Kind};
use crate::coverage::{Addition, Coverage, LASTING, is_of_server, is_transient};
use crate::{paths, tree};

/// The search runs several times a minute. It reads the upper levels first, so that a large tree hides no other one.
const ENTRIES_MAX: usize = 20_000;
const DIRECTORY_ENTRIES_MAX: usize = 500;

/// What would protect the files that the accounts of a module have written after `since`.
pub(crate) fn written(
    coverage: &Coverage,
    accounts: &Accounts,
    mounts: &[Mount],
    since: SystemTime,
) -> BTreeSet<Addition> {
    let names = coverage
        .matching
        .accounts
        .iter()
        .filter(|it| !["root", "nobody"].contains(&it.as_str()));
    let users =
        BTreeSet::from_iter(names.filter_map(|it| Some(accounts.named(Kind::User, it)?.id)));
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
        for entry in fs::read_dir(directory)
            .into_iter()
            .flatten()
            .map_while(Result::ok)
            .take(DIRECTORY_ENTRIES_MAX)
        {
            count += 1;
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
