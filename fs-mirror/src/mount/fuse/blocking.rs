//! Keeps syncs and reads from occupying all threads of the mount.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::thread_pool::ThreadPool;

const SYNC_THREADS_MAX: usize = 64;
/// Each has a buffer of up to 1 MiB.
const READ_THREADS_MAX: usize = 32;
/// A queued request holds no file content.
const QUEUED_MAX: usize = 4096;

/// Runs the requests that may wait long for the disk. Reads have their own pool, so they never queue behind syncs.
#[derive(Debug)]
pub(super) struct BlockingRequests {
    /// How many more threads of the mount may run such a request themselves, which saves a context switch.
    inline_slots: AtomicUsize,
    syncs: ThreadPool,
    reads: ThreadPool,
}

impl BlockingRequests {
    pub(super) fn new(mount_threads: usize) -> BlockingRequests {
        BlockingRequests {
            inline_slots: AtomicUsize::new(mount_threads / 2),
            syncs: ThreadPool::new("mirror-sync", SYNC_THREADS_MAX, QUEUED_MAX),
            reads: ThreadPool::new("mirror-read", READ_THREADS_MAX, QUEUED_MAX),
        }
    }

    pub(super) fn sync(&self, request: impl FnOnce() + Send + 'static) {
        self.run(&self.syncs, request);
    }

    pub(super) fn read(&self, request: impl FnOnce() + Send + 'static) {
        self.run(&self.reads, request);
    }

    /// For a thread that must stay responsive.
    pub(super) fn read_in_pool(&self, request: impl FnOnce() + Send + 'static) {
        if let Err(request) = self.reads.submit(request) {
            request();
        }
    }

    /// Waits until no request is queued or running in a pool.
    pub(super) fn drain(&self) {
        self.syncs.drain();
        self.reads.drain();
    }

    fn run(&self, pool: &ThreadPool, request: impl FnOnce() + Send + 'static) {
        let (slots, order) = (&self.inline_slots, Ordering::Relaxed);
        if slots
            .fetch_update(order, order, |free| free.checked_sub(1))
            .is_ok()
        {
            request();
            slots.fetch_add(1, order);
        } else if let Err(request) = pool.submit(request) {
            // Back pressure: further requests wait in the kernel.
            request();
        }
    }
}
