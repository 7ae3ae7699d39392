//! Bounds the page cache that one copy takes. The primary has the same pages above its mount, and on a secondary they would evict what its
//! own applications need.
//!
//! Nothing here waits for writeback, so the next sync still reports a failure (R11).

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::fs::{CWD, Mode, OFlags, openat};

use crate::cached_pages::{COPY_PAGES_MAX, CachedPages};
use crate::copy::content;
use crate::fs::descriptors::HeldObject;

/// A pass starts the writeback of dirty pages. By default the kernel does that after this time anyway.
const INTERVAL: Duration = Duration::from_secs(30);
/// Only clean pages can be freed, so a pass visits its files again after this time. For a slow disk, so does the next pass.
const WRITEBACK_TIME: Duration = Duration::from_secs(1);
/// Reached only while a pass waits for the disk. Further files stay cached until their next use.
const FILES_MAX: usize = 2 * COPY_PAGES_MAX as usize;

/// Its thread exits after two intervals without a listed file.
#[derive(Debug, Default)]
pub(crate) struct CacheLimit(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    files: Vec<Weak<HeldObject>>,
    pages: u32,
    has_thread: bool,
    is_closed: bool,
}

impl CacheLimit {
    /// Counts the pages that `access` returns, and lists the file for the next pass.
    pub(crate) fn count(
        &self,
        file: &Arc<HeldObject>,
        access: impl FnOnce(&mut CachedPages) -> u32,
    ) {
        let mut cached = file.cached.lock();
        let added = access(&mut cached);
        if added == 0 {
            return;
        }
        let mut state = self.0.state.lock();
        if !cached.is_listed && state.files.len() < FILES_MAX {
            cached.is_listed = true;
            state.files.push(Arc::downgrade(file));
        }
        state.pages = state.pages.saturating_add(added);
        if !state.has_thread {
            let shared = Arc::clone(&self.0);
            let builder = std::thread::Builder::new().name("mirror-cache".into());
            state.has_thread = builder.spawn(move || shared.run()).is_ok();
        } else if state.is_full() {
            self.0.changed.notify_one();
        }
    }

    /// True if `is_due`. The caller then frees the pages of the file, which no longer count.
    pub(crate) fn take_if(&self, file: &HeldObject, is_due: fn(&CachedPages) -> bool) -> bool {
        let mut cached = file.cached.lock();
        let is_due = is_due(&cached);
        if is_due {
            let mut state = self.0.state.lock();
            state.pages = state.pages.saturating_sub(cached.take());
        }
        is_due
    }
}

impl Drop for CacheLimit {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl State {
    fn is_full(&self) -> bool {
        self.pages >= COPY_PAGES_MAX || self.files.len() >= COPY_PAGES_MAX as usize
    }
}

impl Shared {
    fn run(&self) {
        let mut previous = Vec::new();
        loop {
            self.wait_until_full(INTERVAL);
            let files = {
                let mut state = self.state.lock();
                if state.is_closed || (state.files.is_empty() && previous.is_empty()) {
                    state.has_thread = false;
                    return;
                }
                state.pages = 0;
                std::mem::take(&mut state.files)
            };
            for file in files.iter().filter_map(Weak::upgrade) {
                let mut cached = file.cached.lock();
                cached.is_listed = false;
                cached.take();
            }
            self.free(&previous);
            self.free(&files);
            if !self.wait_until_full(WRITEBACK_TIME) {
                self.free(&files);
            }
            previous = files;
        }
    }

    /// False after the timeout.
    fn wait_until_full(&self, timeout: Duration) -> bool {
        let may_wait = |state: &mut State| !state.is_full() && !state.is_closed;
        !self
            .changed
            .wait_while_for(&mut self.state.lock(), may_wait, timeout)
            .timed_out()
    }

    fn free(&self, files: &[Weak<HeldObject>]) {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        files
            .iter()
            .take_while(|_| !self.state.lock().is_closed)
            .filter_map(Weak::upgrade)
            .filter(|file| !file.cached.lock().is_kept())
            .filter_map(|file| openat(CWD, file.path().ok()?.as_c_str(), flags, Mode::empty()).ok())
            .for_each(content::start_writeback);
    }
}
