//! Requests that look names up.

use std::sync::Arc;

use rustix::fs::{Mode, OFlags, openat};

use crate::copy::errno::Errno;
use crate::fs::Changed;
use crate::fs::Fs;
use crate::fs::KernelAttributes;
use crate::fs::SMALL_CHANGE_BYTES;
use crate::fs::dir_stream::{DirStream, Listed};
use crate::fs::handles::{DirectoryHandle, HandleId};
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::names;
use crate::fs::shipping::Completion;

impl<C: Completion> Fs<C> {
    /// Looks `name` up in `parent`. The caller holds one reference to the object until it calls `forget`.
    ///
    /// # Errors
    /// ENOENT; EXDEV when another file system is mounted there that the module does not name.
    pub fn lookup(&self, parent: NodeId, name: &[u8]) -> Result<KernelAttributes, Errno> {
        names::check(name)?;
        self.admit_resolving()?;
        let parent = self.inode(parent)?;
        let (fd, stat) = self.checked("lookup", self.open_child(&parent, name))?;
        let inode = self.inodes.acquire(fd, &stat);
        inode.note_name(&stat, &parent, name);
        let attributes = self.attributes_of(stat);
        self.admit_resolving()
            .map(|()| attributes)
            .inspect_err(|_| self.release_node(inode.node, 1))
    }

    /// Gives back `count` references to `node`.
    pub fn forget(&self, node: NodeId, count: u64) {
        self.release_node(node, count);
    }

    /// `opendir(3)`.
    ///
    /// # Errors
    /// As `open(2)`.
    pub fn open_directory(&self, node: NodeId) -> Result<HandleId, Errno> {
        self.admit()?;
        let inode = self.inode(node)?;
        let seat = self.inodes.descriptors().seat()?;
        let stream = self.on_disk("opendir", || self.open_stream(&inode))?;
        self.confirm(self.directories.insert(DirectoryHandle {
            _seat: seat,
            inode: Arc::clone(&inode),
            stream: stream.into(),
        }))
    }

    /// `readdir(3)` from `position` on: gives names to `take` until it says `false` or none is left.
    ///
    /// # Errors
    /// As the system call.
    pub fn read_directory(
        &self,
        handle: HandleId,
        position: u64,
        mut take: impl FnMut(NodeId, Listed<'_>) -> bool,
    ) -> Result<(), Errno> {
        self.admit()?;
        let handle = self.directories.get(handle)?;
        let read = handle.stream.lock().read(position, |listed| {
            Ok(take(self.inodes.node_of(listed.ino), listed))
        });
        self.checked("readdir", read)?;
        self.confirm(())
    }

    /// `readdir(3)` with the attributes of each object, and none for `.` and `..`. Every object taken with attributes counts
    /// as looked up. A name that went away meanwhile, or leads to another file system, is passed over.
    ///
    /// # Errors
    /// As the system call. A name that cannot be looked up ends the listing with an error, never as if nothing followed.
    pub fn read_directory_plus(
        &self,
        handle: HandleId,
        position: u64,
        mut take: impl FnMut(NodeId, Listed<'_>, Option<KernelAttributes>) -> bool,
    ) -> Result<(), Errno> {
        self.admit()?;
        let handle = self.directories.get(handle)?;
        let mut has_taken = false;
        let read = handle.stream.lock().read(position, |listed| {
            let looked_up = match self.look_up_listed(&handle.inode, listed) {
                Ok(looked_up) => looked_up,
                Err(Errno::NOENT | Errno::XDEV) => return Ok(true),
                // The names found before are returned first. The next call gets the error.
                Err(_) if has_taken => return Ok(false),
                Err(errno) => return Err(errno),
            };
            let node = self.inodes.node_of(listed.ino);
            let is_taken = take(node, listed, looked_up);
            if let Some(attributes) = looked_up.filter(|_| !is_taken) {
                self.release_node(attributes.node, 1);
            }
            has_taken |= is_taken;
            Ok(is_taken)
        });
        self.checked("readdir", read)?;
        self.confirm(())
    }

    fn look_up_listed(
        &self,
        directory: &Inode,
        listed: Listed<'_>,
    ) -> Result<Option<KernelAttributes>, Errno> {
        if matches!(listed.name, b"." | b"..") {
            return Ok(None);
        }
        let (fd, stat) = self.open_child(directory, listed.name)?;
        let inode = self.inodes.acquire(fd, &stat);
        inode.note_name(&stat, directory, listed.name);
        Ok(Some(self.attributes_of(stat)))
    }

    /// `fsync(2)` of a directory: both copies have its names on disk before the request is answered.
    ///
    /// # Errors
    /// As the system call; the copy is given up then (R11).
    pub fn sync_directory(
        &self,
        handle: HandleId,
        is_data_only: bool,
    ) -> Result<Changed<()>, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let handle = self.directories.get(handle)?;
        // Its own name may be queued, although nothing in it has changed.
        self.bind_on_use(&handle.inode);
        let (way, count) = (self.ship_way(&handle.inode), self.name_count());
        if let Some(ticket) = self.covering_sync(&handle.inode, way.as_ref()) {
            return Ok(Changed::of_sync(ticket, Vec::new(), ()));
        }
        let ticket = self.ship_sync(&handle.inode, is_data_only);
        let stream = handle.stream.lock();
        self.flush_local(&handle.inode, stream.directory(), false)?;
        self.note_synced_names(&handle.inode, count, ticket);
        let others = self.sync_way(&handle.inode, way)?;
        Ok(Changed::of_sync(ticket, others, ()))
    }

    /// `closedir(3)`.
    pub fn release_directory(&self, handle: HandleId) {
        self.directories.remove(handle);
    }

    /// A directory open for reading, at its start.
    pub(super) fn open_stream(&self, directory: &Inode) -> Result<DirStream, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = directory.fd()?;
        let open = || openat(&*directory, c".", flags, Mode::empty());
        let open = self.inodes.descriptors().with_room(open)?;
        Ok(DirStream::new(open, Arc::clone(&self.calls)))
    }
}
