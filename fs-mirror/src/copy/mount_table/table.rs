//! Shares one reading of the mount table. Each directory asks for it several times, and it has two lines for each.

use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mountinfo::Mount;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The kernel reports each change of a mount, but not the renaming of a directory above one.
const AGE_MAX: Duration = Duration::from_millis(20);

static LAST: Mutex<Option<Reading>> = Mutex::new(None);

struct Reading {
    /// Opened before the table was read, so that it reports every later change.
    changes: File,
    at: Instant,
    mounts: Arc<[Mount]>,
}

impl Reading {
    fn take() -> std::io::Result<Reading> {
        Ok(Reading {
            changes: File::open("/proc/self/mountinfo")?,
            mounts: mountinfo::read("self")?.into(),
            at: Instant::now(),
        })
    }

    fn is_current(&self) -> bool {
        let mut events = [PollFd::new(&self.changes, PollFlags::PRI)];
        self.at.elapsed() < AGE_MAX && poll(&mut events, Some(&Timespec::default())) == Ok(0)
    }
}

/// It has every mount and unmount that ended before the call. Empty if it cannot be read.
pub(super) fn current() -> Arc<[Mount]> {
    let mut last = LAST.lock();
    *last = last
        .take()
        .filter(Reading::is_current)
        .or_else(|| Reading::take().ok());
    last.as_ref()
        .map_or_else(Arc::default, |reading| Arc::clone(&reading.mounts))
}
