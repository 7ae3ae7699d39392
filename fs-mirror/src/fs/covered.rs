//! Mount points inside the tree that `<notreplicated>` names.
//!
//! The tree has the object that the mount covers. It is replicated like any other, so the servers need not have the same mounts.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fanotify::FileHandle;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::mount::{OpenTreeFlags, open_tree};

use crate::copy::{Border, inner_mounts};
use crate::fs::inodes::Inode;
use crate::fs::shipping::Completion;
use crate::fs::{Errno, Fs};

const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

impl<C: Completion> Fs<C> {
    /// The path and the root of each mount in the real `directory` that applications may use.
    pub(crate) fn local_mounts(&self, directory: &Path) -> Vec<(PathBuf, Result<OwnedFd, Errno>)> {
        let Some(border) = &self.border else {
            return Vec::new();
        };
        inner_mounts::find(&border.root, directory)
            .into_iter()
            .filter(|point| border.allows_mount(point) && !border.is_nested(point))
            .map(|point| {
                let root = openat(&*border.root, &point, PATH_ONLY, Mode::empty());
                (directory.join(&point), root)
            })
            .collect()
    }

    /// Lets the status report these of its [local mounts](Self::local_mounts) for as long as `points` lives.
    pub(crate) fn report_hidden(&self, points: &Arc<Vec<PathBuf>>) {
        if let Some(border) = &self.border {
            *border.hidden_mounts.lock() = Arc::downgrade(points);
        }
    }

    /// Fails inside a nested directory. A process gets there only past its mount, as through a bind mount that is not recursive, and its
    /// writes would not be replicated.
    pub(super) fn refuse_nested(&self, parent: &Inode) -> Result<(), Errno> {
        match self.nested_roots.contains(&parent.node) {
            true => Err(Errno::XDEV),
            false => Ok(()),
        }
    }

    /// Lets the kernel resolve paths during `work` although the gate is not open yet. Nothing can be opened or changed.
    pub(crate) fn while_mounting<T>(&self, work: impl FnOnce() -> T) -> T {
        self.role().gate.is_mounting.store(true, Ordering::Release);
        let outcome = work();
        self.role().gate.is_mounting.store(false, Ordering::Release);
        outcome
    }

    /// The gate for the requests with which the kernel resolves a path.
    pub(super) fn admit_resolving(&self) -> Result<(), Errno> {
        match self.role().gate.is_mounting.load(Ordering::Acquire) {
            true => Ok(()),
            false => self.admit(),
        }
    }
}

/// An `O_PATH` descriptor of the object below the mount on `name`.
///
/// # Errors
/// EXDEV when `border` does not allow that mount, or the file system has no file handles.
pub(crate) fn open_covered(
    border: Option<&Border>,
    parent: &OwnedFd,
    name: &[u8],
) -> Result<OwnedFd, Errno> {
    let border = border.ok_or(Errno::XDEV)?;
    let path = border.path_of((parent, name))?;
    // It serves only as a mount point, so it needs neither a path nor file handles.
    if border.is_nested(&path) {
        return open_in_clone(parent, name);
    }
    if !border.allows_mount(&path) {
        return Err(Errno::XDEV);
    }
    open_below_mounts(parent, name)
}

/// An `O_PATH` descriptor of `name` in the file system of `parent`, whatever is mounted on it.
pub(crate) fn open_below_mounts(parent: &OwnedFd, name: &[u8]) -> Result<OwnedFd, Errno> {
    // The handle leads back to the real mount, in which the object has its path.
    let covered = open_in_clone(parent, name)?;
    let real = openat(
        parent,
        c".",
        OFlags::RDONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    FileHandle::of(&covered)
        .map_err(|_| Errno::XDEV)?
        .open(real, PATH_ONLY)
}

/// Opens `name` in a clone of the parent's mount, which has no mounts inside.
fn open_in_clone(parent: impl AsFd, name: &[u8]) -> Result<OwnedFd, Errno> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    let bare = open_tree(parent, c"", flags).map_err(|_| Errno::XDEV)?;
    openat2(
        &bare,
        name,
        PATH_ONLY,
        Mode::empty(),
        ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
    )
}

/// The inode numbers of the directories on which nested ones are mounted.
pub(super) fn nested_roots(copy: &crate::Copy) -> Result<Vec<u64>, Errno> {
    let number = |(directory, _): &(PathBuf, PathBuf)| {
        let path = directory
            .strip_prefix(copy.directory())
            .map_err(|_| Errno::INVAL)?;
        Ok(rustix::fs::fstat(open_in_clone(
            copy.root(),
            path.as_os_str().as_encoded_bytes(),
        )?)?
        .st_ino)
    };
    copy.inner.iter().map(number).collect()
}
