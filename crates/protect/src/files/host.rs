//! What copying needs of the server on which it runs.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::accounts::Accounts;
use crate::{Result, paths, tree};

/// The size of a file system.
#[derive(Clone, Copy)]
pub struct Space {
    /// What an ordinary user could still write.
    pub free_bytes: u64,
    /// Its capacity.
    pub total_bytes: u64,
}

impl Space {
    /// What a copy leaves free, and what the saved files may take: a twentieth, and at most 1 GiB.
    pub(super) fn share_bytes(self) -> u64 {
        (self.total_bytes / 20).min(1 << 30)
    }
}

/// The mount points of a server.
#[derive(Default)]
pub struct MountPoints {
    /// All of them.
    pub all: BTreeSet<PathBuf>,
    /// Those that are no local disks, such as network shares.
    pub shares: BTreeSet<PathBuf>,
}

/// A server. The provided methods act on this machine.
pub trait Host {
    /// The root directory of its daemon.
    fn root(&self) -> &Path;

    /// Reads its mount table.
    fn mount_points(&self) -> Result<MountPoints> {
        let mounts = tree::mounts()?;
        let all = BTreeSet::from_iter(mounts.iter().map(|mount| mount.point.clone()));
        let mut shares = all.clone();
        shares.retain(|point| !paths::is_on_local_disk(point, &mounts));
        Ok(MountPoints { all, shares })
    }

    /// The local accounts, and those of a directory service that `keys` name.
    fn accounts(&self, keys: BTreeSet<String>) -> Result<Accounts> {
        Accounts::read(keys)
    }

    /// That of the file system of `directory`.
    fn space(&self, directory: &Path) -> io::Result<Space> {
        let disk = rustix::fs::statvfs(directory)?;
        Ok(Space {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }

    /// Performs one change of its disks. A copy may fail or end between any two of them.
    fn change<T>(&self, action: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        action()
    }
}

/// This machine, with the root directory of its daemon.
pub(crate) struct Local<'a>(pub(crate) &'a Path);

impl Host for Local<'_> {
    fn root(&self) -> &Path {
        self.0
    }
}
