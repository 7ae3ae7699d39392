//! Frees the space of files that replication removes below a read-only mount.
//!
//! The kernel does not see these removals. It would keep each file that a reader has looked up, and with it our descriptor, until memory is short.

use crate::fs::inodes::Inode;
use crate::fs::shipping::Completion;
use crate::fs::{Fs, MountAccess};

impl<C: Completion> Fs<C> {
    /// The file with this inode number has lost a name. If it has another one, the next lookup opens it again.
    pub(crate) fn on_removed(&self, number: u64) {
        if let Some(inode) = self.inodes.get(self.inodes.node_of(number))
            && !inode.is_directory()
            && !inode.cache_users.is_open()
        {
            inode.held.release();
        }
    }

    /// Call it after a close, because a reader may have had the file open when it was removed.
    pub(super) fn release_if_removed(&self, inode: &Inode) {
        if self.access() == MountAccess::ReadOnly
            && let Ok(stat) = inode.stat()
            && stat.st_nlink == 0
        {
            self.on_removed(stat.st_ino);
        }
    }
}
