//! Starts writeback of a growing file in the background, so that its final sync has little left to do.
#![expect(unsafe_code, reason = "rustix lacks sync_file_range(2)")]

use std::ops::Range;
use std::os::fd::{AsRawFd as _, OwnedFd};

use crate::thread_pool::ThreadPool;

const CHUNK_BYTES: u64 = 4 << 20;
/// Further chunks are left to the kernel, because the disk is busy anyway. Each holds a descriptor.
const QUEUED_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct EarlyWriteback(ThreadPool);

impl Default for EarlyWriteback {
    fn default() -> Self {
        EarlyWriteback(ThreadPool::new("mirror-flush", 1, QUEUED_MAX))
    }
}

impl EarlyWriteback {
    /// Runs `write`, which writes `bytes` of `file`. If that appends the end of a chunk, writeback of the chunk follows.
    /// Overwrites start none, because the same pages may soon change again.
    pub(crate) fn after<T>(
        &self,
        file: &OwnedFd,
        bytes: Range<u64>,
        write: impl FnOnce() -> T,
    ) -> T {
        let end = bytes.end / CHUNK_BYTES * CHUNK_BYTES;
        let completes_chunk = end > bytes.start
            && rustix::fs::fstat(file).is_ok_and(|stat| (stat.st_size as u64) < end);
        let result = write();
        if completes_chunk && let Ok(file) = file.try_clone() {
            let _skipped_when_full = self.0.submit(move || start(&file, end - CHUNK_BYTES));
        }
        result
    }
}

/// Without a flag that waits, the call leaves writeback errors for the next sync to report (R11).
fn start(file: &OwnedFd, offset: u64) {
    let (offset, length) = (offset as i64, CHUNK_BYTES as i64);
    // SAFETY: the descriptor is open, and the call takes no pointer.
    unsafe {
        libc::sync_file_range(
            file.as_raw_fd(),
            offset,
            length,
            libc::SYNC_FILE_RANGE_WRITE,
        )
    };
}
