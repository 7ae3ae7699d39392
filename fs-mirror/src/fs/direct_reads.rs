//! Reads past the page cache below the mount. The kernel keeps what it has read above the mount, or the application wants no cache at all.
//!
//! Before a direct read, the file system below writes the dirty pages of its range back, so the read sees every earlier write.

use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use crate::fs::descriptors::Seat;
use crate::fs::handles::OpenFile;
use crate::fs::inode_read::read_full;
use crate::fs::shipping::Completion;
use crate::fs::{Errno, Fs, MountAccess};

/// The alignment of a buffer that every file system accepts for direct I/O.
pub(crate) const ALIGNMENT: usize = 4096;
const SECTOR_BYTES: u64 = 512;
/// A file is usually read from its beginning, where the kernel's readahead is still growing.
const HEAD_BYTES: u64 = 1 << 20;
/// A reader is sequential after this many bytes without a jump. Concurrent requests of readahead overtake each other by less.
const RUN_BYTES: u64 = 512 << 10;

/// The state of one open file.
#[derive(Debug, Default)]
pub(super) struct DirectReads {
    /// Opened at the first use. `None` if the file system has no direct I/O, or descriptors are scarce.
    file: OnceLock<Option<(OwnedFd, Seat)>>,
    last_end: AtomicU64,
    run_bytes: AtomicU64,
}

impl DirectReads {
    /// A sequential reader needs the readahead below the mount. Its pages are freed behind it.
    fn is_sequential(&self, offset: u64, length: u64) -> bool {
        let last_end = self.last_end.swap(offset + length, Ordering::Relaxed);
        if last_end.abs_diff(offset) > RUN_BYTES {
            self.run_bytes.store(0, Ordering::Relaxed);
        }
        self.run_bytes.fetch_add(length, Ordering::Relaxed) >= RUN_BYTES || offset < HEAD_BYTES
    }
}

impl<C: Completion> Fs<C> {
    /// `None` if the read must use the page cache.
    pub(super) fn read_directly(
        &self,
        handle: &OpenFile,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<Option<usize>, Errno> {
        let (state, length) = (&handle.direct_reads, buffer.len() as u64);
        // The kernel loads a page after a partial write of it. Reading that directly would write it back first.
        let is_cached_above = self.access() == MountAccess::ReadWrite
            && !handle.is_uncached
            && !handle.inode.written.has_partial_pages();
        let is_wanted = handle.is_direct || is_cached_above && !state.is_sequential(offset, length);
        if !is_wanted
            || !(offset | length).is_multiple_of(SECTOR_BYTES)
            || !buffer.as_ptr().addr().is_multiple_of(ALIGNMENT)
        {
            return Ok(None);
        }
        let Some((file, _)) = state.file.get_or_init(|| self.open_direct(handle).ok()) else {
            return Ok(None);
        };
        match read_full(file, offset, buffer) {
            // The disk has larger sectors, or the file ends within one.
            Err(Errno::INVAL) => Ok(None),
            read => read.map(Some),
        }
    }

    fn open_direct(&self, handle: &OpenFile) -> Result<(OwnedFd, Seat), Errno> {
        let (seat, flags) = (
            self.inodes.descriptors().spare_seat()?,
            fcntl_getfl(&handle.file)? & OFlags::NOATIME,
        );
        let file = self.reopen(&handle.inode, flags.bits())?;
        fcntl_setfl(&file, flags | OFlags::DIRECT)?;
        Ok((file, seat))
    }
}

#[test]
fn small_reads_become_sequential_until_they_jump() {
    let (reads, start) = (DirectReads::default(), 1 << 30);
    assert_eq!(
        (0..100).position(|it| reads.is_sequential(start + it * 8192, 8192)),
        Some(64)
    );
    assert!(!reads.is_sequential(2 * start, 128 << 10) && reads.is_sequential(0, 4096));
}
