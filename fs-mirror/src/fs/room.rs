//! Room that stays free for this server's own records, where they are on the disk of the replicated directory.
//!
//! An application that fills the disk gets ENOSPC and goes on; a member whose log cannot be written ends. The reserve that a
//! file system keeps for root does not help: many applications run as root, and many file systems keep none.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{StatVfs, fstat, fstatvfs};

use crate::Copy;
use crate::copy::errno::Errno;

/// The reserve is the file system's size divided by this, and at most so many bytes.
const RESERVE_PART: u64 = 20;
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// The least room that a request takes: a block of the directory or of the attributes.
const TAKEN_BYTES_MIN: u64 = 4096;
/// Others write to the disk as well, so the system is asked again after this many bytes, and sooner when less is left.
const ASKED_AGAIN_AFTER: u64 = 32 << 20;

/// The side that keeps the reserve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveKeeper {
    /// Refuses what the application wants to write.
    Primary,
    /// Leaves half as much free: it must not fail where an equal primary succeeded.
    Secondary,
}

/// The room on the disk of one copy.
#[derive(Debug)]
pub(crate) struct Room {
    /// The directory; none when the records are on another disk.
    directory: Option<OwnedFd>,
    keeper: ReserveKeeper,
    /// Bytes that may be taken before the system is asked again.
    granted: AtomicU64,
}

impl Room {
    pub(crate) fn of(copy: &Copy, keeper: ReserveKeeper) -> Result<Room, Errno> {
        let directory = copy
            .is_beside_state()
            .then(|| copy.root().try_clone_to_owned())
            .transpose()
            .map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;
        Ok(Room {
            directory,
            keeper,
            granted: AtomicU64::new(0),
        })
    }

    /// Room for `bytes` more, which may be new.
    ///
    /// # Errors
    /// ENOSPC: only the reserve is left.
    pub(crate) fn take(&self, bytes: usize) -> Result<(), Errno> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        let bytes = TAKEN_BYTES_MIN.max(bytes as u64);
        let less = |granted: u64| granted.checked_sub(bytes);
        let (order, failed) = (Ordering::Relaxed, Ordering::Relaxed);
        if self.granted.try_update(order, failed, less).is_ok() {
            return Ok(());
        }
        let now = fstatvfs(directory)?;
        let free = (now.f_bfree * now.f_frsize).saturating_sub(self.reserve(&now));
        if free < bytes {
            return Err(Errno::NOSPC);
        }
        let granted = ((free - bytes) / 2).min(ASKED_AGAIN_AFTER);
        self.granted.store(granted, Ordering::Relaxed);
        Ok(())
    }

    /// The same for bytes that go into `file` and end at `end`: overwriting takes no room.
    pub(crate) fn take_in(&self, file: impl AsFd, end: u64, bytes: usize) -> Result<(), Errno> {
        match self.take(bytes) {
            Err(Errno::NOSPC) => {
                let stat = fstat(file)?;
                let is_whole = stat.st_blocks * 512 >= stat.st_size;
                if is_whole && end <= stat.st_size as u64 {
                    Ok(())
                } else {
                    Err(Errno::NOSPC)
                }
            }
            outcome => outcome,
        }
    }

    /// The statistics that applications see: the reserve does not count as free.
    pub(crate) fn shown(&self, mut now: StatVfs) -> StatVfs {
        if self.directory.is_some() && now.f_frsize > 0 {
            let reserved = self.reserve(&now) / now.f_frsize;
            now.f_bavail = now.f_bavail.min(now.f_bfree.saturating_sub(reserved));
        }
        now
    }

    fn reserve(&self, now: &StatVfs) -> u64 {
        let reserve = (now.f_blocks * now.f_frsize / RESERVE_PART).min(RESERVE_BYTES_MAX);
        match self.keeper {
            ReserveKeeper::Primary => reserve,
            ReserveKeeper::Secondary => reserve / 2,
        }
    }
}
