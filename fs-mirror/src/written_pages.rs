//! Decides when the written pages of a file leave the page cache of a copy. The primary has them above its mount too, and on a secondary they
//! would evict what its own applications need.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

const PAGE_BYTES: u64 = 4096;
/// Fewer are not worth a system call and the wakeup of a thread.
const PAGES_MIN: u32 = 1024;
/// Freeing pages starts the writeback of the dirty ones. By default the kernel does that after this time anyway.
const INTERVAL_S: u32 = 30;

/// The writes to one file. A race only frees pages sooner or later.
#[derive(Debug, Default)]
pub(crate) struct WrittenPages {
    /// Since they were last freed. Only writes of whole pages count, because rewriting a part of a freed page waits for the disk.
    pages: AtomicU32,
    since_s: AtomicU32,
    has_partial_pages: AtomicBool,
}

impl WrittenPages {
    /// True if the pages are to be freed although the application does not sync.
    pub(crate) fn on_write(&self, bytes: &Range<u64>, now_s: u32) -> bool {
        if !(bytes.start | bytes.end).is_multiple_of(PAGE_BYTES) {
            self.has_partial_pages.store(true, Ordering::Relaxed);
            return false;
        }
        if self.pages.fetch_add(
            ((bytes.end - bytes.start) / PAGE_BYTES) as u32,
            Ordering::Relaxed,
        ) == 0
        {
            self.since_s.store(now_s, Ordering::Relaxed);
        }
        now_s.saturating_sub(self.since_s.load(Ordering::Relaxed)) >= INTERVAL_S && self.take()
    }

    /// True if enough pages were written to free them. The count then starts again.
    pub(crate) fn take(&self) -> bool {
        let is_due = self.pages.load(Ordering::Relaxed) >= PAGES_MIN;
        if is_due {
            self.pages.store(0, Ordering::Relaxed);
            self.has_partial_pages.store(false, Ordering::Relaxed);
        }
        is_due
    }

    /// Whether a write since then has changed only a part of a page.
    pub(crate) fn has_partial_pages(&self) -> bool {
        self.has_partial_pages.load(Ordering::Relaxed)
    }
}

#[test]
fn whole_pages_are_freed_after_a_sync_or_a_while_and_partial_ones_stay() {
    let (written, large) = (WrittenPages::default(), 0..4 << 20);
    assert!(!written.on_write(&(24..8 << 20), 0) && !written.take() && written.has_partial_pages());
    assert!(!written.on_write(&large, 100) && written.take() && !written.take());
    assert_eq!(
        [200, 229, 230, 231].map(|it| written.on_write(&large, it)),
        [false, false, true, false]
    );
}
