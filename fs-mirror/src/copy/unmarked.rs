//! Changes that the journal cannot know, because they did not pass the mount: those by hand, and a disk that was set back.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{AtFlags, Stat, chownat, fstat};
use rustix::io::Errno;

use super::Foreign;

/// How long the end of a use waits for a stamp. One that comes later counts as a change by hand.
const STAMP_PATIENCE: Duration = Duration::from_millis(100);

/// Seconds and nanoseconds.
pub(crate) type ChangeTime = (i64, i64);

pub(super) fn change_time(stat: &Stat) -> ChangeTime {
    (stat.st_ctime, stat.st_ctime_nsec as i64)
}

/// Called once, by the thread that finds the change. That may hold locks of the file system or of a session.
pub(crate) struct OnFound(pub(crate) Box<dyn FnOnce() + Send>);

impl std::fmt::Debug for OnFound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OnFound")
    }
}

/// The evidence of one copy.
#[derive(Debug, Default)]
pub(crate) struct Unmarked {
    /// The times without a mount, until the tree was searched for changes from them.
    pub(super) unexamined: Mutex<Foreign>,
    /// A change by hand was seen or cannot be ruled out, and no resync has begun since.
    pub(super) is_found: AtomicBool,
    /// The resync of this session will still see new marks.
    pub(super) awaits_examination: AtomicBool,
    on_found: Mutex<Option<OnFound>>,
    /// The last stamp, and the change time that applications knew before it.
    stamped: Mutex<Option<(ChangeTime, ChangeTime)>>,
}

impl Unmarked {
    pub(super) fn new(unexamined: Foreign) -> Unmarked {
        Unmarked {
            unexamined: Mutex::new(unexamined),
            ..Unmarked::default()
        }
    }

    /// Sets how to end the session that begins if a change by hand is found that it will not compare.
    pub(crate) fn on_found(&self, on_found: OnFound, has_resync: bool) {
        let is_new = self.unexamined.lock().is_of_new_copy();
        self.awaits_examination.store(has_resync, Ordering::Release);
        *self.on_found.lock() = (!is_new).then_some(on_found);
    }

    pub(super) fn tell_found(&self) {
        let on_found = self
            .on_found
            .lock()
            .take_if(|_| !self.awaits_examination.load(Ordering::Acquire));
        if let Some(OnFound(tell)) = on_found {
            tell();
        }
    }

    /// Moves the change time of the replicated directory on, if `is_wanted`, so that an earlier state of its disk can be told by it.
    pub(super) fn stamp(
        &self,
        root: BorrowedFd<'_>,
        is_wanted: impl FnOnce() -> bool,
    ) -> Result<Option<ChangeTime>, Errno> {
        let mut stamped = self.stamped.lock();
        if !is_wanted() {
            return Ok(None);
        }

        let before = shown(*stamped, change_time(&fstat(root)?));
        chownat(root, c"", None, None, AtFlags::EMPTY_PATH)?;
        let stamp = change_time(&fstat(root)?);
        *stamped = Some((stamp, before));
        Ok(Some(stamp))
    }

    pub(super) fn wait_for_stamp(&self) {
        drop(self.stamped.try_lock_for(STAMP_PATIENCE));
    }

    /// Takes the stamp out of the status of the replicated directory, because `tar` would report it as a change.
    pub(crate) fn hide_stamp(&self, root: &mut Stat) {
        let time = shown(*self.stamped.lock(), change_time(root));
        // A change in the same tick of the clock as the stamp must show.
        if change_time(root) != (root.st_mtime, root.st_mtime_nsec as i64) {
            (root.st_ctime, root.st_ctime_nsec) = (time.0, time.1 as _);
        }
    }
}

fn shown(stamped: Option<(ChangeTime, ChangeTime)>, time: ChangeTime) -> ChangeTime {
    stamped
        .filter(|(stamp, _)| *stamp == time)
        .map_or(time, |(_, before)| before)
}
