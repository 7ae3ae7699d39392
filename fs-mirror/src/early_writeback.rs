//! Starts writeback of a growing file in the background, so that its final sync has little left to do, and frees written pages.
#![expect(unsafe_code, reason = "rustix lacks sync_file_range(2)")]

use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::sync::Arc;

use crate::cache_limit::CacheLimit;
use crate::cached_pages::CachedPages;
use crate::copy::content;
use crate::copy::errno::{Errno, is_disk_failure};
use crate::fs::descriptors::HeldObject;
use crate::thread_pool::ThreadPool;

const CHUNK_BYTES: u64 = 4 << 20;
/// The end of a growing file, which may still be on its way to the disk, stays cached.
const KEPT_BYTES: u64 = 32 << 20;
/// Further chunks are left to the kernel, because the disk is busy anyway. Each holds a descriptor.
const QUEUED_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct EarlyWriteback {
    pool: ThreadPool,
    limit: CacheLimit,
}

impl Default for EarlyWriteback {
    fn default() -> Self {
        EarlyWriteback {
            pool: ThreadPool::new("mirror-flush", 1, QUEUED_MAX),
            limit: CacheLimit::default(),
        }
    }
}

impl EarlyWriteback {
    /// Runs `write`, which writes `bytes` of `file`. If that appends the end of a chunk, writeback of the chunk follows.
    /// Overwrites start none, because the same pages may soon change again. Without `object`, they stay cached.
    pub(crate) fn after<T>(
        &self,
        file: &OwnedFd,
        object: Option<&Arc<HeldObject>>,
        bytes: Range<u64>,
        write: impl FnOnce() -> T,
    ) -> T {
        let end = bytes.end / CHUNK_BYTES * CHUNK_BYTES;
        let completes_chunk = end > bytes.start
            && rustix::fs::fstat(file).is_ok_and(|stat| (stat.st_size as u64) < end);
        let result = write();
        if let Some(object) = object {
            self.limit.count(object, |pages| pages.on_write(&bytes));
        }
        if completes_chunk {
            let frees = object.is_some();
            self.submit(file, move |file| {
                start(&file, end - CHUNK_BYTES);
                if frees && end > KEPT_BYTES {
                    content::write_behind(&file, end - KEPT_BYTES);
                }
            });
        }
        result
    }

    /// Counts the bytes that a read or a copy has added to the cache.
    pub(crate) fn count(&self, object: &Arc<HeldObject>, length: u64) {
        self.limit.count(object, |pages| pages.add_bytes(length));
    }

    /// Frees the pages that a sync has made clean.
    pub(crate) fn after_sync(&self, file: &OwnedFd, object: &HeldObject) {
        if self.limit.take_if(object, CachedPages::has_batch) {
            self.submit(file, content::start_writeback);
        }
    }

    /// Passes a batch of `O_DIRECT` writes on to the disk, and frees the previous one.
    pub(crate) fn after_direct_write(&self, file: &OwnedFd, object: &HeldObject) {
        if self.limit.take_if(object, CachedPages::has_direct_batch) {
            self.submit(file, content::start_writeback);
        }
    }

    fn submit(&self, file: &OwnedFd, job: impl FnOnce(OwnedFd) + Send + 'static) {
        if let Ok(file) = file.try_clone() {
            let _skipped_when_full = self.pool.submit(move || job(file));
        }
    }
}

/// Returns a writeback error that this descriptor has not reported yet. It waits for nothing, because its range has no pages.
pub(crate) fn take_error(file: impl AsFd) -> Result<(), Errno> {
    let (file, flags) = (file.as_fd().as_raw_fd(), libc::SYNC_FILE_RANGE_WAIT_BEFORE);
    // SAFETY: the descriptor is open, and the call takes no pointer.
    if unsafe { libc::sync_file_range(file, 1 << 62, 1, flags) } == 0 {
        return Ok(());
    }
    Errno::from_io_error(&std::io::Error::last_os_error())
        .filter(|errno| is_disk_failure(*errno) || matches!(*errno, Errno::NOSPC | Errno::DQUOT))
        .map_or(Ok(()), Err)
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
