//! Naming objects to the secondary when they are first used, in a session that began with identical copies, or with copies
//! that are identical outside the marks of their journals. There, each directory on the way is listed first.
//!
//! The kernel keeps the name of every open descriptor up to date for us, renames included: the path below
//! `/proc/self/fd` is walked from the root, and every directory on the way is bound as well. A file that is open by a hard
//! link that was removed has no such path, so the tree is searched for it.

use std::ops::ControlFlow;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{CWD, readlinkat};

use crate::copy::errno::Errno;
use crate::copy::walk::ReplicatedTree;
use crate::fs::entries::FollowedDirectory;
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::shipping::Completion;
use crate::fs::{Fs, attributes};
use crate::stream::change::{Change, FileId};

impl<C: Completion> Fs<C> {
    /// True when no resync will describe every object in this session.
    pub(super) fn binds_on_use(&self, session: u64) -> bool {
        session != 0
            && (self.role().shipping.binds_on_use()
                || self.on_use_session.load(Ordering::Acquire) == session)
    }

    /// Binds `inode` before its first change, in a session that binds on use. With no lock held.
    pub(super) fn bind_on_use(&self, inode: &Inode) {
        let session = self.role().shipping.session();
        if !needs_binding(inode, session) || !self.binds_on_use(session) {
            return;
        }
        let namespace = self.lock_namespace();
        if !needs_binding(inode, session)
            || self.bind_by_path(inode, session).is_ok()
            || inode.is_gone()
        {
            return;
        }
        // Names come and go during this search, so it proves nothing. Mostly it saves the one for which they have to wait.
        drop(namespace);
        let found = self.search_name(inode);
        let _namespace = self.lock_namespace();
        if self.role().shipping.session() != session {
            return;
        }
        if let Ok(Some(path)) = found {
            // Whatever has taken the path meanwhile may be local, and must not be bound.
            if self.open_as(inode, self.inodes.root(), &path).is_some()
                && self.bind_along(&path, inode, session).is_ok()
            {
                return;
            }
        }
        self.bind_locked(inode, session);
    }

    /// The same with the namespace lock held.
    pub(super) fn bind_locked(&self, inode: &Inode, session: u64) {
        // An object without a name is not on the secondary, and nobody can look it up there.
        if !needs_binding(inode, session)
            || self.bind_by_path(inode, session).is_ok()
            || inode.is_gone()
        {
            return;
        }
        let bound = self.search_name(inode).and_then(|found| match found {
            Some(path) => self.bind_along(&path, inode, session),
            None => {
                inode.is_left_out.store(true, Ordering::Relaxed);
                Ok(())
            }
        });
        if let Err(errno) = bound {
            self.note_fault("find the name", errno);
            tracing::info!(%errno, "could not find the name of a changed file: the secondary must resync");
            self.role()
                .shipping
                .abandon(session, "an object cannot be named");
            // A resync from the journals would meet the same object again.
            self.needs_whole_listing.store(true, Ordering::Release);
        }
    }

    /// Searches the tree for a replicated name of a file whose own name is gone or local.
    fn search_name(&self, inode: &Inode) -> Result<Option<Vec<u8>>, Errno> {
        if inode.is_directory() {
            return Err(Errno::NOENT);
        }
        let (root, wanted) = (self.inodes.root().fd()?, inode.stat()?);
        let tree = ReplicatedTree {
            root: root.as_fd(),
            border: self.border.as_ref(),
        };
        let mut found = None;
        let _ = tree.walk(&[], |path, stat| {
            if (stat.st_dev, stat.st_ino) != (wanted.st_dev, wanted.st_ino) {
                return ControlFlow::Continue(());
            }
            found = Some(path.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Binds the object by the name of its descriptor.
    fn bind_by_path(&self, inode: &Inode, session: u64) -> Result<(), Errno> {
        if inode.node == NodeId::ROOT {
            self.bind_root(session);
            return Ok(());
        }
        if !self.is_local_object(inode).ok_or(Errno::NOENT)? {
            // The path of a removed name may lead through anything by now, such as a symbolic link.
            let path = self.checked_path(inode).ok_or(Errno::NOENT)?;
            return self.bind_along(&path, inode, session);
        }
        // Another name of the file may be replicated.
        if !inode.is_directory() && inode.stat()?.st_nlink > 1 {
            return Err(Errno::MLINK);
        }
        inode.is_left_out.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Binds everything on a replicated path. Fails unless `inode` is bound afterwards.
    fn bind_along(&self, path: &[u8], inode: &Inode, session: u64) -> Result<(), Errno> {
        let (root, root_file) = (self.inodes.root(), self.bind_root(session));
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
                let (file, directory) = (self.next_file_id(), parent_file);
                let place = FollowedDirectory { session, directory };
                self.expect(place, name, &stat, attributes::on_wire(&stat).size);
                self.role().shipping.ship(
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

fn needs_binding(inode: &Inode, session: u64) -> bool {
    inode.binding.file_in(session).is_none() && !inode.is_left_out.load(Ordering::Relaxed)
}

fn path_of(inode: &Inode) -> Result<Vec<u8>, Errno> {
    readlinkat(CWD, inode.path()?.as_c_str(), Vec::new()).map(std::ffi::CString::into_bytes)
}
