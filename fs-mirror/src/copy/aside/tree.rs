//! Copies a directory tree with owners, modes, times, extended attributes, hard links and holes, using reflinks where the file system
//! has them. Every name is resolved beneath a descriptor, so paths may have any length. Mount points become empty directories.

use std::ffi::CStr;
use std::ops::ControlFlow;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{
    self, AtFlags, CWD, Dir, DirEntry, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Uid,
    XattrFlags,
};
use rustix::io::Errno;

use super::TREE;
use super::content::{self, CopyError};
use crate::copy::proc_path::ProcPath;
use crate::copy::walk::ReplicatedTree;

/// Scratch directory with a link to each copied inode that has several names.
const LINKS: &str = "links";
/// These attributes identify the live copy; a saved tree must not pass for it.
const OWN_XATTRS: &[u8] = b"trusted.sidekick.";
/// The kernel's limit for a value, and for a list of names.
const XATTR_BYTES_MAX: usize = 64 << 10;
const HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Copies `root` to [`TREE`] in the empty directory `scratch`. Durable on return.
pub(super) fn copy(
    root: BorrowedFd<'_>,
    scratch: &OwnedFd,
    is_stopped: &AtomicBool,
) -> Result<(), CopyError> {
    remove_default_acl(scratch)?;
    let mut copier = Copier {
        unmeasured: Some(root),
        links: create_directory(scratch, LINKS)?,
        buffer: Vec::new(),
        is_stopped,
    };
    let top = Dir::new(content::open_to_read(root)?)?;
    let mut stack = vec![(top, create_directory(scratch, TREE)?)];
    while let Some((source, target)) = stack.last_mut() {
        if is_stopped.load(Ordering::Acquire) {
            return Err(Errno::INTR.into());
        }
        if let Some(entry) = source.read() {
            let below = copier.copy_entry(source.fd()?, &entry?, target)?;
            stack.extend(below);
        } else {
            // Last, because new entries change the times and inherit the default ACL.
            copy_attributes(&mut copier.buffer, source.fd()?, target)?;
            stack.pop();
        }
    }
    Ok(fs::syncfs(scratch)?)
}

/// Every file that is copied into `directory` would inherit it.
pub(crate) fn remove_default_acl(directory: &OwnedFd) -> Result<(), Errno> {
    match fs::fremovexattr(directory, "system.posix_acl_default") {
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        removed => removed,
    }
}

/// Creates and opens a directory that only its owner can enter.
pub(crate) fn create_directory(
    parent: impl AsFd,
    name: impl rustix::path::Arg + Copy,
) -> Result<OwnedFd, Errno> {
    fs::mkdirat(&parent, name, Mode::RWXU)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(&parent, name, flags, Mode::empty())
}

struct Copier<'a> {
    /// The source, until a failed reflink makes it necessary to check its size against the free space.
    unmeasured: Option<BorrowedFd<'a>>,
    links: OwnedFd,
    /// For the names and one value of extended attributes.
    buffer: Vec<u8>,
    is_stopped: &'a AtomicBool,
}

impl Copier<'_> {
    /// For a directory, returns the source and the empty target.
    fn copy_entry(
        &mut self,
        from: BorrowedFd<'_>,
        entry: &DirEntry,
        to: &OwnedFd,
    ) -> Result<Option<(Dir, OwnedFd)>, CopyError> {
        let name = entry.file_name();
        if name == c"." || name == c".." {
            return Ok(None);
        }
        let source = match fs::openat2(from, name, HANDLE, Mode::empty(), ResolveFlags::NO_XDEV) {
            Err(Errno::XDEV) if entry.file_type().is_dir() => {
                create_directory(to, name)?;
                return Ok(None);
            }
            // A mounted file, or a local one that was just removed: neither is replicated.
            Err(Errno::XDEV | Errno::NOENT) => return Ok(None),
            opened => opened?,
        };
        let stat = fs::fstat(&source)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind.is_dir() {
            let entries = Dir::new(content::open_to_read(&source)?)?;
            return Ok(Some((entries, create_directory(to, name)?)));
        }
        let link = (stat.st_nlink > 1).then(|| format!("{}.{}", stat.st_dev, stat.st_ino));
        if let Some(link) = &link {
            match fs::linkat(&self.links, link, to, name, AtFlags::empty()) {
                Ok(()) => return Ok(None),
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        match kind {
            FileType::RegularFile => self.copy_file(&source, &stat, to, name)?,
            FileType::Symlink => fs::symlinkat(fs::readlinkat(&source, c"", [])?, to, name)?,
            _ => fs::mknodat(to, name, kind, Mode::RUSR, stat.st_rdev)?,
        }
        let target = fs::openat(to, name, HANDLE, Mode::empty())?;
        copy_attributes(&mut self.buffer, source.as_fd(), &target)?;
        if let Some(link) = &link {
            fs::linkat(to, name, &self.links, link, AtFlags::empty())?;
        }
        Ok(None)
    }

    fn copy_file(
        &mut self,
        source: &OwnedFd,
        stat: &Stat,
        to: &OwnedFd,
        name: &CStr,
    ) -> Result<(), CopyError> {
        let source = content::open_to_read(source)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let target = fs::openat(to, name, flags, Mode::RUSR | Mode::WUSR)?;
        match fs::ioctl_ficlone(&target, &source) {
            Ok(()) => return Ok(()),
            // Only this file cannot be cloned, like one with `chattr +C` on Btrfs.
            Err(Errno::INVAL) => {}
            Err(_) => {
                if let Some(root) = self.unmeasured.take() {
                    content::check_room(&target, self.measure(root))?;
                }
            }
        }
        content::check_room(&target, content::used_by(stat))?;
        content::copy_data(&source, &target, 0, content::size_of(stat), self.is_stopped)
    }

    /// The allocated bytes of the tree, so that a copy that cannot fit fails before it fills the disk.
    fn measure(&self, root: BorrowedFd<'_>) -> u64 {
        let mut bytes = 0;
        let walked = ReplicatedTree { root, border: None }.walk(&[], |_, stat| {
            let names = u32::try_from(stat.st_nlink).unwrap_or(1).max(1);
            bytes += content::used_by(stat) / u64::from(names);
            match self.is_stopped.load(Ordering::Acquire) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        });
        // After an error this is a lower bound. Each file is checked again.
        tracing::debug!(bytes, ?walked, "measured the diverged tree");
        bytes
    }
}

/// Copies owner, extended attributes, mode and times. `buffer` is scratch space.
pub(crate) fn copy_attributes(
    buffer: &mut Vec<u8>,
    source: BorrowedFd<'_>,
    target: &OwnedFd,
) -> Result<(), Errno> {
    let stat = fs::fstat(source)?;
    let (from, to) = (ProcPath::of(source), ProcPath::of(target));
    let (from, to) = (from.as_c_str(), to.as_c_str());
    // First, because it clears set-user-ID bits and capabilities.
    let (owner, group) = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    fs::chownat(target, c"", Some(owner), Some(group), AtFlags::EMPTY_PATH)?;
    buffer.resize(2 * XATTR_BYTES_MAX, 0);
    let (names, value) = buffer.split_at_mut(XATTR_BYTES_MAX);
    let length = match fs::listxattr(from, &mut *names) {
        Err(Errno::NOTSUP) => 0,
        listed => listed?,
    };
    for name in names[..length].split(|byte| *byte == 0) {
        if !name.is_empty() && !name.starts_with(OWN_XATTRS) {
            let length = fs::getxattr(from, name, &mut *value)?;
            fs::setxattr(to, name, &value[..length], XattrFlags::empty())?;
        }
    }
    if !FileType::from_raw_mode(stat.st_mode).is_symlink() {
        fs::chmod(to, Mode::from_raw_mode(stat.st_mode))?;
    }
    fs::utimensat(CWD, to, &content::times_of(&stat), AtFlags::empty())
}
