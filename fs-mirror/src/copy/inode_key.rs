//! The key under which both the copy and a session remember a file.

use rustix::fs::Stat;

/// The identity of an inode below one directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct InodeKey {
    device: u64,
    number: u64,
}

impl InodeKey {
    pub(crate) fn of(stat: &Stat) -> InodeKey {
        InodeKey {
            device: stat.st_dev,
            number: stat.st_ino,
        }
    }

    /// Device and number.
    pub(crate) fn key(self) -> (u64, u64) {
        (self.device, self.number)
    }

    /// Its number in its file system.
    pub(crate) fn number(self) -> u64 {
        self.number
    }
}
