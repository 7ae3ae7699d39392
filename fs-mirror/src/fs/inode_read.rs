//! Requests that read one object.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{Mode, OFlags, SeekFrom, Stat, StatVfs, fstatvfs, openat, readlinkat, seek};
use rustix::io::pread;

use crate::copy::content;
use crate::copy::errno::{DiskFault, Errno};
use crate::early_writeback;
use crate::fs::descriptors::Seat;
use crate::fs::handles::{HandleId, OpenFile};
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::on_behalf::acting_for;
use crate::fs::shipping::Completion;
use crate::fs::{Fs, KernelAttributes, MountAccess};

/// Where `lseek` looks next for data or a hole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seek {
    /// `SEEK_DATA`
    Data(u64),
    /// `SEEK_HOLE`
    Hole(u64),
}

/// Flags of `open(2)` that the descriptor below needs. The kernel above us handles appending and direct I/O: it says
/// where each write goes, and its buffers need not be aligned. This crate decides what a synchronous write waits for.
const FLAGS_BELOW: OFlags = OFlags::NOATIME;

impl<C: Completion> Fs<C> {
    /// `stat(2)`.
    ///
    /// # Errors
    /// ESTALE for a node that is not in use.
    pub fn attributes(&self, node: NodeId) -> Result<KernelAttributes, Errno> {
        self.admit_resolving()?;
        let stat = self.checked("stat", self.inode(node)?.stat())?;
        self.admit_resolving().map(|()| self.attributes_of(stat))
    }

    /// `readlink(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn read_link(&self, node: NodeId) -> Result<Vec<u8>, Errno> {
        self.admit()?;
        let inode = self.inode(node)?;
        let target = self.calls.brief("readlink", || target(&inode))?;
        self.confirm(target)
    }

    /// `open(2)` of a regular file with its flags.
    ///
    /// # Errors
    /// As the system call; EROFS for writing on a secondary.
    pub fn open(&self, node: NodeId, flags: u32) -> Result<HandleId, Errno> {
        self.admit()?;
        let inode = self.inode(node)?;
        let writes = OFlags::from_bits_retain(flags) & OFlags::ACCMODE != OFlags::RDONLY;
        if writes && !self.expects_promotion() && self.access() == MountAccess::ReadOnly {
            return Err(Errno::ROFS);
        }
        if writes {
            self.permit_writer(&inode, OFlags::from_bits_retain(flags))?;
        }
        let seat = self.inodes.descriptors().seat()?;
        let file = self.on_disk("open", || self.reopen(&inode, flags))?;
        self.confirm(self.add_handle(Arc::clone(&inode), file, flags, seat))
    }

    pub(super) fn add_handle(
        &self,
        inode: Arc<Inode>,
        file: std::os::fd::OwnedFd,
        flags: u32,
        seat: Seat,
    ) -> HandleId {
        let flags = OFlags::from_bits_retain(flags);
        let may_bypass = self.may_bypass_cache.load(Ordering::Relaxed);
        self.files.insert(OpenFile {
            is_uncached: inode.cache_users.open(flags, may_bypass),
            inode,
            file,
            is_writable: flags & OFlags::ACCMODE != OFlags::RDONLY,
            may_be_mapped: flags & OFlags::ACCMODE == OFlags::RDWR,
            is_synchronous: flags.intersects(OFlags::DSYNC),
            is_direct: flags.contains(OFlags::DIRECT),
            opened_by: acting_for(),
            direct_reads: Default::default(),
            _seat: seat,
        })
    }

    /// Lets write-only handles bypass the page cache, unless the kernel gathers writes there.
    pub(crate) fn allow_uncached_writers(&self) {
        self.may_bypass_cache
            .store(!self.gathers_writes(), Ordering::Relaxed);
    }

    /// True if the kernel must bypass its page cache for this handle.
    pub(crate) fn is_uncached(&self, handle: HandleId) -> bool {
        self.files.get(handle).is_ok_and(|open| open.is_uncached)
    }

    /// A kernel that gathers writes reads the rest of a page through the handle of the writer.
    pub(super) fn access_below(&self, flags: OFlags) -> OFlags {
        match flags & OFlags::ACCMODE {
            OFlags::WRONLY if self.gathers_writes() => OFlags::RDWR,
            access => access,
        }
    }

    /// A real descriptor for an object in use.
    pub(super) fn reopen(&self, inode: &Inode, flags: u32) -> Result<std::os::fd::OwnedFd, Errno> {
        let flags = OFlags::from_bits_retain(flags);
        let access = self.access_below(flags);
        let below =
            access | (flags & FLAGS_BELOW) | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
        let path = inode.path()?;
        let open = || openat(rustix::fs::CWD, path.as_c_str(), below, Mode::empty());
        self.inodes.descriptors().with_room(open)
    }

    /// `pread(2)`: fills `buffer` unless the file ends before, and says how far.
    ///
    /// # Errors
    /// As the system call.
    pub fn read(&self, handle: HandleId, offset: u64, buffer: &mut [u8]) -> Result<usize, Errno> {
        self.admit()?;
        let handle = self.files.get(handle)?;
        let length = self.on_disk("read", || read_full(&handle.file, offset, buffer));
        self.check_writeback(&handle.inode, &handle.file)?;
        let length = length?;
        if self.access() == MountAccess::ReadWrite
            && !handle.is_direct
            && !handle.is_uncached
            && let Some(end) = content::stretch_end(offset, length)
        {
            // The kernel keeps these pages above the mount, and would have them twice.
            self.calls
                .lengthy("fadvise", || content::free_stretch(&handle.file, end));
        }
        self.confirm(length)
    }

    /// Call it after a read of `file`, even a failed one. Once the page of a failed writeback is freed or bypassed, the disk returns its former
    /// content, and the application could write that to both copies. So reads of the file fail while another copy is in sync (R11).
    pub(super) fn check_writeback(&self, inode: &Inode, file: impl AsFd) -> Result<(), Errno> {
        if self.access() == MountAccess::ReadOnly {
            return Ok(());
        }
        if inode.flush.has_failed() {
            // The kernel would report the error again for each descriptor.
            return self.disk.check();
        }
        let operation = "writeback";
        let report = |&errno: &Errno| (self.role().on_fault)(DiskFault { operation, errno });
        let take = || early_writeback::take_error(file).inspect_err(report);
        inode.flush.keep_error(take)?;
        // Another thread may have taken the error meanwhile.
        match inode.flush.has_failed() {
            true => self.disk.check(),
            false => Ok(()),
        }
    }

    /// `lseek(2)` for data and holes.
    ///
    /// # Errors
    /// As the system call.
    pub fn seek(&self, handle: HandleId, to: Seek) -> Result<u64, Errno> {
        self.admit()?;
        let handle = self.files.get(handle)?;
        let to = match to {
            Seek::Data(offset) => SeekFrom::Data(offset),
            Seek::Hole(offset) => SeekFrom::Hole(offset),
        };
        let found = self.calls.lengthy("lseek", || seek(&handle.file, to));
        self.check_writeback(&handle.inode, &handle.file)?;
        self.confirm(found?)
    }

    /// `statvfs(2)` of the file system below. It says nothing of the files, so it is answered even while the gate is
    /// closed, and a check of the mount does not hang.
    ///
    /// # Errors
    /// As the system call.
    pub fn statistics(&self) -> Result<StatVfs, Errno> {
        let now = fstatvfs(&*self.inodes.root().fd()?)?;
        Ok(self.room.shown(now))
    }
}

/// True when the application opened the file with `O_DIRECT`.
pub fn is_direct(flags: u32) -> bool {
    OFlags::from_bits_retain(flags).contains(OFlags::DIRECT)
}

/// The target of a symbolic link.
pub(super) fn target(inode: &Inode) -> Result<Vec<u8>, Errno> {
    readlinkat(&*inode.fd()?, c"", Vec::new()).map(std::ffi::CString::into_bytes)
}

/// The target of a symbolic link; empty for every other object.
pub(super) fn target_if_link(inode: &Inode, stat: &Stat) -> Result<Vec<u8>, Errno> {
    use rustix::fs::FileType;
    if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
        target(inode)
    } else {
        Ok(Vec::new())
    }
}

/// Reads until `buffer` is full or the file ends.
pub(super) fn read_full(file: impl AsFd, offset: u64, buffer: &mut [u8]) -> Result<usize, Errno> {
    let mut length = 0;
    while length < buffer.len() {
        match pread(&file, &mut buffer[length..], offset + length as u64) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(Errno::INTR) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(length)
}
