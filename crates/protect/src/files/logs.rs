//! Logs stay on each server, but few applications start without their directories.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use module::Matching;

use super::Snapshot;
use crate::accounts::{Accounts, Kind};
use crate::{Result, paths, tree};

const LOGS: &str = "/var/log";
/// The upper levels come first. Applications create the directories that are named after dates or clients.
const DIRECTORIES_MAX: usize = 500;

impl Snapshot {
    /// Adds the directories of logs that its files name, or that the accounts of `matching` own.
    pub(crate) fn add_log_directories(
        &mut self,
        matching: &Matching,
        accounts: &Accounts,
    ) -> Result<()> {
        let users = matching
            .accounts
            .iter()
            .filter_map(|it| Some(accounts.named(Kind::User, it)?.id));
        let (users, mounts) = (BTreeSet::from_iter(users), tree::mounts()?);
        let named = BTreeSet::from_iter(
            self.mentions()
                .into_iter()
                .map(|it| it.0)
                .filter(|it| it.starts_with(LOGS)),
        );
        let (mut pending, mut count) = (VecDeque::from([PathBuf::from(LOGS)]), 0);
        while let Some(parent) = pending.pop_front() {
            for path in tree::children(&parent) {
                if count < DIRECTORIES_MAX
                    && path.to_str().is_some()
                    && paths::is_on_local_disk(&path, &mounts)
                    && let Some(directory) = path.symlink_metadata().ok().filter(|it| it.is_dir())
                {
                    if users.contains(&directory.uid())
                        || named.iter().any(|it| it.starts_with(&path))
                    {
                        self.add_directory(&path, accounts)?;
                    }
                    count += 1;
                    pending.push_back(path);
                }
            }
        }
        Ok(())
    }
}
