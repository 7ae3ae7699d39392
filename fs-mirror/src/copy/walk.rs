//! Looks at every replicated object of a copy, below any mount over it. Objects may come and go meanwhile.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, openat2, statat};
use rustix::io::Errno;

use super::{Border, Copy};
use crate::journal::marks::joined;

/// The replicated part of a real directory.
#[derive(Clone, Copy)]
pub(crate) struct ReplicatedTree<'a> {
    pub(crate) root: BorrowedFd<'a>,
    pub(crate) border: Option<&'a Border>,
}

impl Copy {
    pub(super) fn tree(&self) -> ReplicatedTree<'_> {
        ReplicatedTree {
            root: self.root(),
            border: self.border.as_ref(),
        }
    }

    /// See [`ReplicatedTree::walk`].
    pub(super) fn walk(
        &self,
        top: &[u8],
        visit: impl FnMut(&[u8], &Stat) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Errno> {
        self.tree().walk(top, visit)
    }
}

impl ReplicatedTree<'_> {
    /// Calls `visit` with the path and status of everything below the directory `top`, until it breaks off.
    pub(crate) fn walk(
        &self,
        top: &[u8],
        mut visit: impl FnMut(&[u8], &Stat) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Errno> {
        let device = rustix::fs::fstat(self.root)?.st_dev;
        let mut directories = vec![top.to_vec()];
        while let Some(directory) = directories.pop() {
            let Some(mut entries) = self.open_below(&directory)? else {
                continue;
            };
            while let Some(entry) = entries.read() {
                let entry = entry?;
                let name = entry.file_name();
                if name == c"." || name == c".." {
                    continue;
                }
                let stat = match statat(entries.fd()?, name, AtFlags::SYMLINK_NOFOLLOW) {
                    Err(Errno::NOENT) => continue,
                    stat => stat?,
                };
                let path = joined(&directory, name.to_bytes());
                let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
                if self.is_local(&path, is_directory) || (is_directory && stat.st_dev != device) {
                    continue;
                }
                if visit(&path, &stat).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                if is_directory {
                    directories.push(path);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn is_local(&self, path: &[u8], is_directory: bool) -> bool {
        let path = Path::new(OsStr::from_bytes(path));
        self.border
            .is_some_and(|border| border.is_local_path(path, is_directory))
    }

    /// `None` when the path does not lead to a directory of this file system.
    fn open_below(&self, path: &[u8]) -> Result<Option<Dir>, Errno> {
        let path = if path.is_empty() { b"." } else { path };
        match open_directory(self.root, path) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
            opened => opened.and_then(Dir::new).map(Some),
        }
    }
}

/// Opens `path` in several steps if it is too long for one system call.
fn open_directory(top: BorrowedFd<'_>, mut path: &[u8]) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOATIME | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let mut reached: Option<OwnedFd> = None;
    loop {
        let from = reached.as_ref().map_or(top, AsFd::as_fd);
        let Some(start) = path.get(..libc::PATH_MAX as usize) else {
            return openat2(from, path, flags, Mode::empty(), resolve);
        };
        let slash = start
            .iter()
            .rposition(|byte| *byte == b'/')
            .ok_or(Errno::NAMETOOLONG)?;
        reached = Some(openat2(
            from,
            &path[..slash],
            flags,
            Mode::empty(),
            resolve,
        )?);
        path = &path[slash + 1..];
    }
}
