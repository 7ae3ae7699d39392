//! The one way in which plain files are copied between servers: settings, the content of farms, account files and the fallback.
//! Their content may be secret, so no type that holds it is `Debug`.
//!
//! Each server lists its files and its `ledger`. From those, `decision` computes an [`Update`], `transfer` sends its data, and
//! `transaction` applies it. What it replaces goes to [`saved`].

mod content;
mod data;
mod decision;
mod entry;
mod host;
mod ledger;
mod logs;
mod references;
pub mod saved;
mod stage;
mod step;
mod transaction;
mod transfer;
mod update;
mod xattrs;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use module::Matching;
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, Index, Names};
use crate::error::{Error, Result};
use crate::paths::is_clutter;
use crate::task::Task;
use crate::{paths, tree};
pub use content::{ListContent, Listing};
pub(crate) use decision::is_mass_removal;
pub use decision::{Choice, Comparison, Damage, Held, Party};
use entry::Content;
pub use entry::Entry;
pub(crate) use host::Local;
pub use host::{Host, MountPoints, Space};
pub use ledger::{Agree, Past, Scope, Set, Standing};
pub(crate) use references::GENERATED;
pub use transaction::{Apply, BeginTransaction, Recover, interrupted};
pub use transfer::{Batch, ReadData, Servers, Side, WriteData};
pub use update::Update;

const BYTES_MAX: u64 = 8 << 20;
const ENTRIES_MAX: usize = 2000;

/// A task that touches its server only through [`Host`] and the paths that it is given.
pub trait CopyTask: Task<Output: Send> + Send {
    /// Does the work.
    fn run_on(self, host: &impl Host) -> Result<Self::Output>;
}

/// The files of `<match>` on one server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Files and links.
    pub files: BTreeMap<PathBuf, Entry>,
    /// Those outside the [`Scope`] are created where they are missing, but not compared.
    directories: BTreeMap<PathBuf, Entry>,
}

/// The names of the files that have several, by device and inode.
#[derive(Default)]
struct HardLinks(BTreeMap<(u64, u64), BTreeSet<PathBuf>>);

impl HardLinks {
    fn note(&mut self, path: &Path, metadata: &Metadata) {
        if metadata.is_file() && metadata.nlink() > 1 {
            let names = self.0.entry((metadata.dev(), metadata.ino())).or_default();
            names.insert(path.to_owned());
        }
    }

    fn mark(self, snapshot: &mut Snapshot) {
        for names in self.0.values() {
            for name in names.iter().skip(1) {
                if let Some(entry) = snapshot.files.get_mut(name) {
                    entry.link_of = names.first().cloned();
                }
            }
        }
    }
}

/// Finishes an interrupted transaction of `module`, so that a reader sees no half of a set.
pub(crate) fn settle(host: &impl Host, module: &str) -> Result<()> {
    transaction::Workspace::open_existing(host, module).map(drop)
}

impl Listing {
    /// The settings of a module. `further` are the files of another server, which its settings may name while those here do not yet.
    pub(crate) fn of_settings(
        host: &impl Host,
        module: &str,
        matching: &Matching,
        further: &BTreeSet<PathBuf>,
    ) -> Result<Listing> {
        let _lock = transaction::Workspace::open_existing(host, module)?;
        let scope = Scope::of(Set::Settings, matching);
        let mut extended = matching.clone();
        let unlisted = further.iter().filter(|path| !scope.has(path));
        extended.files.extend(unlisted.cloned());
        let accounts = host.accounts(matching.accounts.clone())?;
        Ok(Listing {
            snapshot: Snapshot::read_with_references(&extended, &accounts)?,
            past: Past::read(host, module, Set::Settings, &scope)?,
        })
    }

    pub(crate) fn standing(&self, matching: &Matching) -> Standing {
        let scope = Scope::of(self.past.set, matching);
        self.past.standing(&scope, &self.snapshot)
    }
}

impl Snapshot {
    /// Reads the files of `matching`, and the files outside `/usr` to which links of root among them lead, such as certificates.
    pub(crate) fn read(matching: &Matching, accounts: &Accounts) -> Result<Snapshot> {
        let (mut snapshot, mut bytes, mut tops) = (
            Snapshot::default(),
            0,
            Vec::from_iter(matching.files.iter().cloned()),
        );
        let (accounts, mut links) = (accounts.index(), HardLinks::default());
        let skip = |path: &Path| {
            is_clutter(path) || tree::is_below(path, &matching.ignored) || !Matching::may_copy(path)
        };
        while let Some(top) = tops.pop() {
            snapshot.add_parents(tree::parent(&top), &accounts)?;
            tree::walk(&top, skip, |path, metadata| {
                if snapshot.files.contains_key(path)
                    || !(metadata.is_file() || metadata.is_dir() || metadata.is_symlink())
                {
                    return Ok(());
                }
                bytes += metadata.len();
                if bytes > BYTES_MAX
                    || snapshot.files.len() + snapshot.directories.len() >= ENTRIES_MAX
                {
                    let why = format!(
                        "with {}, more than {} MiB or {ENTRIES_MAX} files would have to be compared",
                        top.display(),
                        BYTES_MAX >> 20
                    );
                    return Err(Error::new(
                        why,
                        "replicate that directory instead, or leave a part of it out",
                    ));
                }
                let entry = Entry::read(path, metadata, &accounts)?;
                if let Content::Link(target) = &entry.content {
                    let target = paths::resolve(tree::parent(path), target);
                    tops.extend(
                        (metadata.uid() == 0
                            && (target.starts_with("/etc") || paths::is_data(&target, &[]))
                            && !skip(&target)
                            && target.is_file())
                        .then_some(target),
                    );
                }
                snapshot.insert(path, entry);
                links.note(path, metadata);
                Ok(())
            })?;
        }
        links.mark(&mut snapshot);
        Ok(snapshot)
    }

    fn insert(&mut self, path: &Path, entry: Entry) {
        let list = match entry.is_directory() {
            true => &mut self.directories,
            false => &mut self.files,
        };
        list.insert(path.to_owned(), entry);
    }

    /// The file, link or directory at `path`.
    pub fn entry(&self, path: &Path) -> Option<&Entry> {
        self.files.get(path).or_else(|| self.directories.get(path))
    }

    /// The entries that are compared.
    fn entries<'a>(&'a self, scope: &Scope) -> impl Iterator<Item = (&'a PathBuf, &'a Entry)> {
        let directories = self.directories.iter().filter(|(path, _)| scope.has(path));
        self.files.iter().chain(directories)
    }

    /// Adds a directory and its parents, without their content.
    pub(crate) fn add_parents(&mut self, directory: &Path, accounts: &Index) -> Result<()> {
        for path in directory.ancestors() {
            if !self.directories.contains_key(path)
                && let Some(metadata) = fs::metadata(path).ok().filter(Metadata::is_dir)
            {
                self.insert(path, Entry::read(path, &metadata, accounts)?);
            }
        }
        Ok(())
    }

    /// Whether it has every directory of `other`.
    pub fn has_directories_of(&self, other: &Snapshot) -> bool {
        other
            .directories
            .keys()
            .all(|it| self.directories.contains_key(it))
    }

    /// Identifies all its files. The same `key` gives the same digest on both servers.
    pub fn digest(&self, key: &[u8; 32]) -> [u8; 32] {
        let mut digest = blake3::Hasher::new_keyed(key);
        for (path, entry) in &self.files {
            digest
                .update(path.as_os_str().as_encoded_bytes())
                .update(&entry.digest(key).to_le_bytes());
        }
        digest.finalize().into()
    }

    /// When `path` was last changed, by the clock of its server.
    pub fn changed_unix_ms(&self, path: &Path) -> Option<i64> {
        self.entry(path).map(|entry| entry.changed_unix_ms)
    }

    /// The accounts that own something in it, or that an ACL names.
    pub fn owners(&self) -> Names {
        let entries = self.files.values().chain(self.directories.values());
        entries.flat_map(Entry::accounts).collect()
    }

    /// What makes `present`, which was read on this server, equal to this snapshot within `scope`. It changes no record.
    pub(crate) fn update_for(&self, present: &Snapshot, scope: &Scope, choice: &Choice) -> Update {
        let [source, target] = [self, present].map(|snapshot| Party {
            member: 0,
            snapshot,
            past: None,
        });
        Comparison::new(scope, source, target, choice).update
    }

    /// Gives the entries of release 0.4 the extended attributes of `present`, and leaves out everything below `tops`.
    pub(crate) fn completed(mut self, present: &Snapshot, tops: &BTreeSet<PathBuf>) -> Snapshot {
        for entries in [&mut self.files, &mut self.directories] {
            entries.retain(|path, _| !tree::is_below(path, tops));
            for (path, entry) in entries.iter_mut().filter(|(_, old)| old.xattrs.is_none()) {
                entry.xattrs = present.entry(path).and_then(|now| now.xattrs.clone());
            }
        }
        self
    }
}

#[cfg(test)]
mod tests;
