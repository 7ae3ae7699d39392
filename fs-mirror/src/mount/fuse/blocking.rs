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
    mount_threads: usize,
    /// The threads of the mount that may be waiting for the disk. Running a request there saves a context switch.
    reserved: AtomicUsize,
    syncs: ThreadPool,
    reads: ThreadPool,
}

impl BlockingRequests {
    pub(super) fn new(mount_threads: usize) -> BlockingRequests {
        BlockingRequests {
            mount_threads,
            reserved: AtomicUsize::new(0),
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
        if let Some(_thread) = self.reserve(self.mount_threads / 2) {
            request();
        } else if let Err(request) = pool.submit(request) {
            // Back pressure: further requests wait in the kernel.
            request();
        }
    }

    /// Submitting an asynchronous read rarely waits, so it may take all threads but one.
    pub(super) fn reserve_for_submission(&self) -> Option<Reserved<'_>> {
        self.reserve(self.mount_threads.saturating_sub(1))
    }

    fn reserve(&self, threads_max: usize) -> Option<Reserved<'_>> {
        let (order, add) = (Ordering::Relaxed, |it| (it < threads_max).then_some(it + 1));
        self.reserved.try_update(order, order, add).ok()?;
        Some(Reserved(&self.reserved))
    }
}

/// The calling thread may wait for the disk as long as this lives.
pub(super) struct Reserved<'a>(&'a AtomicUsize);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
