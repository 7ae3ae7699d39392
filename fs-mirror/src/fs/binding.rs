//! Naming objects to the secondary when they are first used, in a session that began with identical copies, or with copies
//! that are identical outside the marks of their journals. There, each directory on the way is listed first.
//!
//! The kernel keeps the name of every open descriptor up to date for us, renames included: the path below
//! `/proc/self/fd` is walked from the root, and every directory on the way is bound as well.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{CWD, readlinkat};

use crate::copy::errno::Errno;
use crate::fs::Fs;
use crate::fs::inodes::Inode;
use crate::fs::shipping::Completion;
use crate::stream::change::{Change, FileId};

impl<C: Completion> Fs<C> {
    /// True when no resync will describe every object in this session.
    pub(super) fn binds_on_use(&self, session: u64) -> bool {
        session != 0
            && (self.shipping.binds_on_use()
                || self.on_use_session.load(Ordering::Acquire) == session)
    }

    /// Binds `inode` before its first change, in a session that binds on use. With no lock held.
    pub(super) fn bind_on_use(&self, inode: &Inode) {
        let session = self.shipping.session();
        if inode.binding.file_in(session).is_some() || !self.binds_on_use(session) {
            return;
        }
        let _namespace = self.lock_namespace();
        self.bind_locked(inode, session);
    }

    /// The same with the namespace lock held.
    pub(super) fn bind_locked(&self, inode: &Inode, session: u64) {
        if inode.binding.file_in(session).is_some() {
            return;
        }
        match self.bind_by_path(inode, session) {
            Ok(()) => {}
            // The object has no name left: the secondary does not have it, and nobody can look it up there.
            Err(_) if inode.is_gone() => {}
            Err(errno) => {
                self.note_fault("find the name", errno);
                tracing::info!(%errno, "could not find the name of a changed file: the secondary must synchronise again");
                self.shipping.abandon(session, "an object cannot be named");
                // A resync from the journals would meet the same object again.
                self.needs_whole_listing.store(true, Ordering::Release);
            }
        }
    }

    fn bind_by_path(&self, inode: &Inode, session: u64) -> Result<(), Errno> {
        let root = self.inodes.root();
        let root_file = self.bind_root(session);
        if Arc::as_ptr(root) == std::ptr::from_ref(inode) {
            return Ok(());
        }
        if self.is_local_object(inode).ok_or(Errno::NOENT)? {
            // Another name of the file may be replicated, and only a comparison finds it.
            let has_one_name = inode.is_directory() || inode.stat()?.st_nlink == 1;
            return if has_one_name {
                Ok(())
            } else {
                Err(Errno::MLINK)
            };
        }
        let path = self.path_below_root(inode)?;
        let mut parent = (Arc::clone(root), root_file);
        for name in path.split(|byte| *byte == b'/') {
            self.list_or_abandon(&parent.0, session);
            parent = self.bind_child(&parent.0, parent.1, name, session)?;
        }
        if inode.binding.file_in(session).is_some() {
            Ok(())
        } else {
            Err(Errno::NOENT)
        }
    }

    /// A path from the root to an object below it.
    pub(crate) fn path_below_root(&self, inode: &Inode) -> Result<Vec<u8>, Errno> {
        self.regain_name(inode);
        self.last_known_path(inode)
    }

    pub(super) fn last_known_path(&self, inode: &Inode) -> Result<Vec<u8>, Errno> {
        // The kernel may not know the name of a file that was opened by its handle. Its former path may be out of date;
        // the caller notices that when it uses the path.
        self.below_root(&path_of(inode)?)
            .or_else(|| self.below_root(&inode.former_path()?))
            .ok_or(Errno::NOENT)
    }

    /// The part of a whole path that lies below the root.
    pub(super) fn below_root(&self, path: &[u8]) -> Option<Vec<u8>> {
        let root = path_of(self.inodes.root()).ok()?;
        let below = path.strip_prefix(root.as_slice())?.strip_prefix(b"/")?;
        Some(below.to_vec())
    }

    fn bind_root(&self, session: u64) -> FileId {
        let root = self.inodes.root();
        let _order = root.order.lock();
        if root.binding.file_in(session).is_none() {
            root.binding.bind(session, FileId::ROOT, 1);
            root.binding.set_listed(session);
        }
        FileId::ROOT
    }

    fn bind_child(
        &self,
        parent: &Inode,
        parent_file: FileId,
        name: &[u8],
        session: u64,
    ) -> Result<(Arc<Inode>, FileId), Errno> {
        let (fd, stat) = self.open_child(parent, name)?;
        let child = self.inodes.acquire(fd, &stat);
        let file = {
            let _order = child.order.lock();
            child.binding.file_in(session).unwrap_or_else(|| {
                let file = self.next_file_id();
                self.shipping.ship(
                    session,
                    &Change::Bind {
                        parent: parent_file,
                        name,
                        file,
                    },
                );
                // Both copies are the same: the secondary has every name there is.
                child.binding.bind(session, file, stat.st_nlink as u32);
                if child.is_directory() {
                    child.binding.set_listed(session);
                }
                file
            })
        };
        self.release_node(child.node, 1);
        Ok((child, file))
    }
}

fn path_of(inode: &Inode) -> Result<Vec<u8>, Errno> {
    readlinkat(CWD, inode.path()?.as_c_str(), Vec::new()).map(std::ffi::CString::into_bytes)
}
