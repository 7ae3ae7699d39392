//! Counts the pages of one file in the page cache of a copy, and decides when they are freed.

use std::ops::Range;

const PAGE_BYTES: u64 = 4096;
/// The pages that one copy may cache before all are freed. A smaller working set is rewritten in memory.
pub(crate) const COPY_PAGES_MAX: u32 = (128 << 20) / PAGE_BYTES as u32;
/// Fewer pages are not worth a system call and the wakeup of a thread.
const BATCH_PAGES_MIN: u32 = 1024;
/// Bounds the memory of [`CachedPages::partial_excess`], so that it follows a change of the load.
const EXCESS_MAX: i8 = 64;

/// The count is an estimate, because a page that is written twice counts twice.
#[derive(Debug, Default)]
pub(crate) struct CachedPages {
    /// The end of the highest write.
    end: u64,
    count: u32,
    /// By how many the recent writes that changed a part of an existing page outnumber the others.
    partial_excess: i8,
    has_partial_pages: bool,
    /// The next pass over the copy includes this file.
    pub(crate) is_listed: bool,
}

impl CachedPages {
    /// Returns by how many pages the count has grown.
    pub(crate) fn on_write(&mut self, bytes: &Range<u64>) -> u32 {
        let is_partial = !(bytes.start | bytes.end).is_multiple_of(PAGE_BYTES);
        let step = if is_partial && bytes.start < self.end {
            1
        } else {
            -1
        };
        self.partial_excess = (self.partial_excess + step).clamp(-EXCESS_MAX, EXCESS_MAX);
        self.has_partial_pages |= is_partial;
        self.end = self.end.max(bytes.end);
        let room = pages(self.end).saturating_sub(self.count);
        self.add(pages(bytes.end - bytes.start).min(room))
    }

    /// Later writes beyond `size` are appends again.
    pub(crate) fn on_truncate(&mut self, size: u64) {
        self.end = self.end.min(size);
    }

    /// As [`CachedPages::on_write`], for a buffered read or a copy.
    pub(crate) fn add_bytes(&mut self, length: u64) -> u32 {
        self.add(pages(length))
    }

    fn add(&mut self, pages: u32) -> u32 {
        let added = if self.is_kept() { 0 } else { pages };
        self.count = self.count.saturating_add(added);
        added
    }

    /// True for a file such as the log of SQLite or InnoDB. Most of its writes would have to read a freed page from the disk first.
    pub(crate) fn is_kept(&self) -> bool {
        self.partial_excess > 0
    }

    /// True if there are enough pages to free them after a sync.
    pub(crate) fn has_batch(&self) -> bool {
        self.count >= BATCH_PAGES_MIN && !self.is_kept()
    }

    /// True if there are enough pages to free them after a direct write. A file that fits into the limit waits for a sync or a pass.
    pub(crate) fn has_direct_batch(&self) -> bool {
        self.has_batch() && pages(self.end) > COPY_PAGES_MAX
    }

    /// Call it when the pages are about to be freed. Returns the former count.
    pub(crate) fn take(&mut self) -> u32 {
        self.has_partial_pages = false;
        std::mem::take(&mut self.count)
    }

    /// Whether a write since then has changed only a part of a page.
    pub(crate) fn has_partial_pages(&self) -> bool {
        self.has_partial_pages
    }
}

fn pages(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_small_file_counts_only_its_size_however_often_it_is_written() {
        let mut file = CachedPages::default();
        assert_eq!([(); 3].map(|()| file.on_write(&(0..MIB))), [256, 0, 0]);
        assert!(!file.has_batch());
        assert_eq!((file.take(), file.on_write(&(0..4096))), (256, 1));
    }

    #[test]
    fn direct_writes_are_freed_early_only_in_a_large_file() {
        let mut file = CachedPages::default();
        file.on_write(&(0..8 * MIB));
        assert!(file.has_batch() && !file.has_direct_batch());
        file.on_write(&(200 * MIB..201 * MIB));
        assert!(file.has_direct_batch());
    }

    #[test]
    fn appends_after_a_truncation_are_no_overwrites() {
        let mut file = CachedPages::default();
        file.on_write(&(0..MIB));
        file.on_truncate(0);
        for start in (0..100).map(|it| it * 100) {
            file.on_write(&(start..start + 100));
        }
        assert!(!file.is_kept());
    }

    #[test]
    fn a_log_that_is_overwritten_in_parts_stays_cached_until_the_load_changes() {
        let mut file = CachedPages::default();
        let mut write_frames = || {
            for start in (0..2000).map(|it| it * 4120) {
                file.on_write(&(start..start + 4120));
            }
            (file.is_kept(), file.has_batch())
        };
        assert_eq!(
            [write_frames(), write_frames()],
            [(false, true), (true, false)]
        );
        for _ in 0..EXCESS_MAX {
            file.on_write(&(0..4096));
        }
        assert!(!file.is_kept());
    }
}
