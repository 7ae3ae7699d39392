//! Logs stay on each server, but few applications start without their directories.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use module::Matching;
use rustix::fs::OFlags;

use super::Snapshot;
use crate::accounts::{Accounts, Kind};
use crate::coverage::is_volatile;
use crate::{Result, paths, tree};

const LOGS: &str = "/var/log";
/// The upper levels come first. Applications create the directories that are named after dates or clients.
const DIRECTORIES_MAX: usize = 500;

impl Snapshot {
    /// Adds the directories of logs and temporary files that its files name, unless they are `decided`, and those in `/var/log` that
    /// the accounts of `matching` own.
    pub(crate) fn add_log_directories(
        &mut self,
        matching: &Matching,
        decided: &[PathBuf],
        accounts: &Accounts,
    ) -> Result<()> {
        let users = matching
            .accounts
            .iter()
            .filter_map(|it| Some(accounts.named(Kind::User, it)?.id));
        let (users, mounts) = (BTreeSet::from_iter(users), tree::mounts()?);
        let index = accounts.index();
        let mut named = BTreeSet::from_iter(self.mentions().into_iter().map(|it| it.0));
        named.retain(|it| {
            paths::is_expendable(it)
                && !is_volatile(it)
                && !it.starts_with("/etc")
                && !it.starts_with("/usr")
                && paths::is_on_local_disk(it, &mounts)
        });
        for path in named.iter().take(DIRECTORIES_MAX) {
            let directory = if path.is_dir() {
                path
            } else {
                tree::parent(path)
            };
            let is_decided = !path.starts_with(LOGS)
                && tree::is_below(path, matching.ignored.iter().chain(decided));
            if !is_decided && tree::open(directory, OFlags::PATH | OFlags::DIRECTORY).is_ok() {
                self.add_parents(directory, &index)?;
            }
        }
        let (mut pending, mut count) = (VecDeque::from([PathBuf::from(LOGS)]), 0);
        while let Some(parent) = pending.pop_front() {
            for path in tree::children(&parent) {
                if count < DIRECTORIES_MAX
                    && path.to_str().is_some()
                    && paths::is_on_local_disk(&path, &mounts)
                    && let Some(directory) = path.symlink_metadata().ok().filter(|it| it.is_dir())
                {
                    if users.contains(&directory.uid()) {
                        self.add_parents(&path, &index)?;
                    }
                    count += 1;
                    pending.push_back(path);
                }
            }
        }
        Ok(())
    }
}
