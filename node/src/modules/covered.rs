//! The list of the directories that stay covered while a module is started on this server, even without a daemon.
//!
//! It is a plain file, because it is needed early at boot, before the Raft log is open.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use consensus::state::ModuleName;
use fs_mirror::{Copy, CopyGroup, mount};
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::paths::Paths;

/// A directory, and what distinguishes it from the mount point of a missing disk. Device numbers may change at boot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Entry {
    path: PathBuf,
    inode: u64,
    created: Option<SystemTime>,
    /// The mount points inside. A network share is mounted late in the boot, and could not be mounted below a cover.
    mounts: BTreeSet<PathBuf>,
}

impl Entry {
    fn new(path: &Path, status: &Metadata) -> Entry {
        Entry {
            path: path.to_owned(),
            inode: status.ino(),
            created: status.created().ok(),
            mounts: fs_mirror::copy::points_below(path),
        }
    }

    fn is_bare(&self) -> bool {
        fs::symlink_metadata(&self.path)
            .is_ok_and(|status| Entry::new(&self.path, &status) == *self)
    }
}

/// The list of one module.
#[derive(Clone)]
pub(crate) struct CoveredList(StateFile);

impl CoveredList {
    pub(crate) fn of(paths: &Paths, module: &ModuleName) -> CoveredList {
        CoveredList(StateFile::new(paths.module(module).join("covered.json")))
    }

    /// Lists the directories of `copies` durably, and uncovers those that the module has no more.
    pub(crate) fn write(&self, copies: &CopyGroup) -> anyhow::Result<()> {
        self.write_beside(copies, &[])
    }

    /// The same while the directories are mounted. Their entries stay, because a boot will not find what is mounted on a mirror.
    pub(crate) fn amend(&self, copies: &CopyGroup) -> anyhow::Result<()> {
        self.write_beside(copies, &self.read().unwrap_or_default())
    }

    fn write_beside(&self, copies: &CopyGroup, kept: &[Entry]) -> anyhow::Result<()> {
        let mut entries = Vec::new();
        for copy in copies.outermost() {
            entries.push(match kept.iter().find(|old| old.path == copy.directory()) {
                Some(old) => old.clone(),
                None => Entry::new(copy.directory(), &status_of(copy)?),
            });
        }
        let before = self.read().unwrap_or_default();
        if before == entries {
            return Ok(());
        }
        for old in before
            .iter()
            .filter(|old| entries.iter().all(|new| new.path != old.path))
        {
            mount::uncover(&old.path)?;
        }
        self.0
            .write_json(&entries)
            .with_context(|| format!("write {}", self.0.path().display()))
    }

    fn read(&self) -> anyhow::Result<Vec<Entry>> {
        let entries = self.0.read_json().map(Option::unwrap_or_default);
        entries.with_context(|| format!("read {}", self.0.path().display()))
    }

    /// Covers the directories that are present. A cover on the mount point of a missing disk would keep systemd from mounting it.
    pub(crate) fn cover(&self) -> anyhow::Result<()> {
        for entry in self.read()?.iter().filter(|entry| entry.is_bare()) {
            mount::cover(&entry.path)?;
        }
        Ok(())
    }

    /// Without a daemon, the overlay of a package update would accept and discard writes indefinitely.
    pub(crate) fn detach_overlays(&self) {
        for Entry { path, .. } in self.read().unwrap_or_default() {
            // The next daemon tries again.
            let _ = mount::detach_overlay(&path);
        }
    }

    pub(crate) fn uncover(&self) -> anyhow::Result<()> {
        for Entry { path, .. } in self.read()? {
            mount::uncover(&path).with_context(|| format!("unmount {}", path.display()))?;
        }
        Ok(())
    }

    /// Uncovers the directories and removes the list, because the module is stopped.
    pub(crate) fn release(&self) {
        if let Err(error) = self.uncover().and_then(|()| Ok(self.0.remove()?)) {
            tracing::warn!(
                "a directory of a stopped module may stay covered; `findmnt --source sidekick` shows it, and `umount -l` uncovers it: {error:#}"
            );
        }
    }
}

/// The status of the real directory, whatever is mounted over it.
pub(crate) fn status_of(copy: &Copy) -> io::Result<Metadata> {
    File::from(copy.root().try_clone_to_owned()?).metadata()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_list_is_read() {
        let list = CoveredList(StateFile::new(
            Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/covered.json"),
        ));
        let entry = list.read().unwrap().remove(0);
        assert_eq!((entry.path, entry.inode), ("/srv/shop".into(), 131_074));
    }
}
