//! A set of changes to the files of one server.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};

use super::entry::Content;
use super::ledger::Agreement;
use super::saved::SavedSet;
use super::{Entry, Snapshot};
use crate::accounts::Accounts;
use crate::error::{Context as _, Result};

/// The changes that make the files of a server equal to those of another. They are applied whole or not at all.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Update {
    /// The files that are new or differ, and the directories to create where they are missing.
    pub written: Snapshot,
    /// The files that the other server does not have.
    pub removed: Vec<PathBuf>,
    /// The directories that are new or differ. `None` removes one, unless it still has local files.
    #[serde(default)]
    pub(super) directories: BTreeMap<PathBuf, Option<Entry>>,
    /// The stamp that each path had when it was compared; `None` if it was missing or a directory.
    #[serde(default)]
    pub(super) expected: BTreeMap<PathBuf, Option<u64>>,
    /// It replaces only versions that the source has superseded. Other saved files are kept longer.
    #[serde(default)]
    pub(super) is_routine: bool,
    /// Recorded together with the changes.
    #[serde(default)]
    pub(super) agreement: Option<Agreement>,
    /// The transaction that has received the data of its content.
    #[serde(default)]
    pub(super) transaction: Option<u64>,
}

impl Update {
    pub(super) fn set(&mut self, path: &Path, old: Option<&Entry>, new: Option<&Entry>) {
        let (path, old_file) = (path.to_owned(), old.filter(|entry| !entry.is_directory()));
        self.expected
            .insert(path.clone(), old_file.map(|entry| entry.stamp));
        match new.cloned() {
            Some(entry) if entry.is_directory() => {
                self.written.directories.insert(path.clone(), entry.clone());
                self.directories.insert(path, Some(entry));
            }
            Some(entry) => _ = self.written.files.insert(path, entry),
            None if old_file.is_some() => self.removed.push(path),
            None => _ = self.directories.insert(path, None),
        }
    }

    /// Each path with its new entry; `None` for a removal.
    pub(super) fn changes(&self) -> BTreeMap<&PathBuf, Option<&Entry>> {
        let removed = self.removed.iter().map(|path| (path, None));
        let directories = self.directories.iter();
        let directories = directories.map(|(path, entry)| (path, entry.as_ref()));
        let files = self.written.files.iter();
        let files = files.map(|(path, entry)| (path, Some(entry)));
        removed.chain(directories).chain(files).collect()
    }

    /// Whether it changes neither a compared path nor a record.
    pub fn is_empty(&self) -> bool {
        self.paths().next().is_none() && self.agreement.as_ref().is_none_or(Agreement::is_empty)
    }

    /// All paths that it changes.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        let files = self.written.files.keys().chain(&self.removed);
        files.chain(self.directories.keys())
    }

    /// The paths that a plan names: the files, and the new or changed directories that have no such path below them.
    pub fn notable_paths(&self) -> Vec<&PathBuf> {
        let mut changes = self.changes();
        changes.retain(|path, entry| entry.is_some() || !self.directories.contains_key(*path));
        let paths = Vec::from_iter(changes.into_keys());
        let next = paths.iter().skip(1).map(Some).chain([None]);
        let leaves = paths.iter().zip(next).filter(|(path, next)| {
            !self.directories.contains_key(**path)
                || !next.is_some_and(|next| next.starts_with(path))
        });
        leaves.map(|(path, _)| *path).collect()
    }

    /// The files whose data must be sent first. The most recent ones come first, because they are the most likely to change again.
    pub(super) fn listed_files(&self) -> Vec<(&PathBuf, &Entry)> {
        let mut files = Vec::from_iter(self.written.files.iter().filter(|(_, entry)| {
            matches!(entry.content, Content::Listed { .. }) && entry.link_of.is_none()
        }));
        files.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.changed_unix_ms));
        files
    }

    /// The directory in which an [`Apply`](super::Apply) with these arguments saves the replaced files.
    pub(crate) fn saved_in(&self, root: &Path, module: &str, backup: &Path) -> PathBuf {
        SavedSet::new(backup, module, self.is_routine).directory(root)
    }

    /// Lets it replace files that have changed since the comparison, as a renumbering of their owners does.
    pub fn accept_later_changes(&mut self) {
        self.expected.clear();
    }

    /// Replaces the content of these files of this server, and keeps their attributes.
    pub(crate) fn of_contents(
        files: impl IntoIterator<Item = (PathBuf, Vec<u8>)>,
        accounts: &Accounts,
    ) -> Result<Update> {
        let (mut update, accounts) = (Update::default(), accounts.index());
        for (path, bytes) in files {
            let path = path.canonicalize().at("resolve", &path)?;
            let metadata = path.metadata().at("read", &path)?;
            let content = Content::File(BASE64_STANDARD.encode(bytes));
            let mut entry = Entry::with(content, &path, &metadata, &accounts)?;
            // Caches such as nscd notice a change by this time.
            entry.modified_unix_s = chrono::Utc::now().timestamp();
            update.set(&path, Some(&entry), Some(&entry));
        }
        update.is_routine = true;
        Ok(update)
    }
}
