//! Decides which open files bypass the page cache above the mount.
//!
//! A write that bypasses it needs fewer requests and one copy less. But the kernel does not lock the pages during such a write, so a
//! concurrent cached read could return zeros for appended bytes. The two are therefore never mixed: a write-only handle bypasses
//! the cache only if the file is not open otherwise, and so does every handle that is opened while such a writer exists.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::fs::OFlags;

use crate::fs::stale_pages::UnloadedBytes;

/// The kernel reports a close in the background, so the next open can overtake it.
const RELEASE_WAIT: Duration = Duration::from_millis(1);

/// The open handles of one file.
#[derive(Debug, Default)]
pub(super) struct CacheUsers {
    counts: Mutex<HandleCounts>,
    released: Condvar,
}

#[derive(Debug, Default)]
struct HandleCounts {
    open: u32,
    uncached_writers: u32,
    /// A reader has already waited for these writers in vain.
    has_waited: bool,
    unloaded: Option<Box<UnloadedBytes>>,
}

impl CacheUsers {
    /// Counts a new handle. Returns true if it must bypass the cache.
    pub(super) fn open(&self, flags: OFlags, may_bypass: bool) -> bool {
        let access = flags & OFlags::ACCMODE;
        let mut counts = self.counts.lock();
        if access != OFlags::WRONLY && !counts.has_waited {
            let has_writers = |counts: &mut HandleCounts| counts.uncached_writers > 0;
            self.released
                .wait_while_for(&mut counts, has_writers, RELEASE_WAIT);
            counts.has_waited = has_writers(&mut counts);
        }
        let is_sole_writer =
            counts.open == 0 && access == OFlags::WRONLY && !flags.contains(OFlags::DIRECT);
        let is_uncached = counts.uncached_writers > 0 || (may_bypass && is_sole_writer);
        counts.open += 1;
        counts.uncached_writers += u32::from(is_uncached && access != OFlags::RDONLY);
        is_uncached
    }

    pub(super) fn is_open(&self) -> bool {
        self.counts.lock().open > 0
    }

    /// Calls `access` if the file has an uncached writer.
    pub(super) fn with_unloaded<T>(
        &self,
        access: impl FnOnce(&mut UnloadedBytes) -> T,
    ) -> Option<T> {
        let mut counts = self.counts.lock();
        (counts.uncached_writers > 0).then(|| access(counts.unloaded.get_or_insert_default()))
    }

    pub(super) fn release(&self, is_uncached_writer: bool) {
        let mut counts = self.counts.lock();
        counts.open -= 1;
        counts.uncached_writers -= u32::from(is_uncached_writer);
        if counts.uncached_writers == 0 {
            counts.has_waited = false;
            counts.unloaded = None;
            self.released.notify_all();
        }
    }
}

/// True if the kernel also invalidates cached pages after a write that bypassed them. Otherwise a mapping of the file could keep
/// old content for ever. No FUSE flag announces this.
pub(crate) fn invalidates_after_writes() -> bool {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|release| is_linux_7(&release))
}

fn is_linux_7(release: &str) -> bool {
    release
        .split('.')
        .next()
        .and_then(|major| major.parse().ok())
        >= Some(7_u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_handles_and_uncached_writers_are_never_mixed() {
        let users = CacheUsers::default();
        assert!(users.open(OFlags::WRONLY, true));
        assert!(users.open(OFlags::RDONLY, true));
        assert!(users.open(OFlags::RDWR, true));
        users.release(true);
        assert!(users.open(OFlags::RDONLY, true));
        users.release(true);
        assert!(!users.open(OFlags::RDONLY, true));
        assert!(!users.open(OFlags::WRONLY, true));
    }

    #[test]
    fn older_kernels_keep_the_cache() {
        let releases = ["5.10.0-9-amd64", "6.12.1", "", "7.0.0", "10.1"];
        let bypasses = |release| CacheUsers::default().open(OFlags::WRONLY, is_linux_7(release));
        assert_eq!(releases.map(bypasses), [false, false, false, true, true]);
    }
}
