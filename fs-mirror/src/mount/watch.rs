//! Notices that the path of a mounted directory does not lead to our mount any more.
//!
//! Somebody unmounts it, or mounts something else over it. The application would go on outside the mirror, and its
//! writes there are not replicated. The end of the FUSE connection does not show that, because the connection lives on
//! as long as a process has a file open.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;

use crate::copy::mount_table::{device_of, lacks_mirror};
use crate::tick::until_tick;

/// The kernel reports mounts at once, but never the renaming of a directory above one. So the path is also looked at
/// this often.
const LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// Each change of the mount table wakes all watches. After a look, each therefore pauses for this time multiplied by their number,
/// so that mounting many directories does not cost the square of that.
const PAUSE_PER_WATCH: Duration = Duration::from_millis(1);

static WATCHES: AtomicU32 = AtomicU32::new(0);

/// Called once, from a thread of its own.
pub type OnLost = Box<dyn FnOnce() + Send>;

pub(super) type NestedPoints = Arc<parking_lot::Mutex<Vec<PathBuf>>>;

/// Watches one mount until it is dropped.
#[derive(Debug)]
pub(super) struct MountWatch {
    shared: Arc<MountState>,
}

#[derive(Debug)]
struct MountState {
    /// We are taking it off ourselves.
    is_leaving: AtomicBool,
    is_over: AtomicBool,
    nested: NestedPoints,
    /// Ends the waiting.
    wakeup: OwnedFd,
}

impl MountWatch {
    pub(super) fn start(
        directory: &Path,
        connection: u32,
        nested: NestedPoints,
        on_lost: OnLost,
    ) -> io::Result<MountWatch> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        // Opened before the first look: no change is missed.
        let mounts = openat(CWD, c"/proc/self/mountinfo", flags, Mode::empty())?;
        let shared = Arc::new(MountState {
            is_leaving: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            nested,
            wakeup: eventfd(0, EventfdFlags::CLOEXEC)?,
        });
        let (directory, watching) = (directory.to_owned(), Arc::clone(&shared));
        // Nobody waits for it: a path above the directory may hang.
        thread::Builder::new()
            .name("mirror-mount".into())
            .spawn(move || watching.run(&mounts, directory, connection, on_lost))?;
        WATCHES.fetch_add(1, Ordering::Relaxed);
        Ok(MountWatch { shared })
    }

    /// Notes whether we take the mount off ourselves from now on.
    pub(super) fn set_leaving(&self, is_leaving: bool) {
        self.shared.is_leaving.store(is_leaving, Ordering::Release);
    }
}

impl Drop for MountWatch {
    fn drop(&mut self) {
        WATCHES.fetch_sub(1, Ordering::Relaxed);
        self.shared.is_over.store(true, Ordering::Release);
        // At the latest it ends at its next look.
        let _ = rustix::io::write(&self.shared.wakeup, &1_u64.to_ne_bytes());
    }
}

impl MountState {
    fn run(&self, mounts: &OwnedFd, directory: PathBuf, connection: u32, on_lost: OnLost) {
        while !self.is_over.load(Ordering::Acquire) {
            // The first test spares the reading of the mount table; the second one covers an unmount that has begun meanwhile.
            if !self.is_leaving.load(Ordering::Acquire)
                && (is_lost_below_overlay(&directory, connection)
                    || self.nested.lock().iter().any(|point| lacks_mirror(point)))
                && !self.is_leaving.load(Ordering::Acquire)
            {
                tracing::error!(directory = %directory.display(), "another process unmounted the mirror from the directory, or mounted something over it");
                return on_lost();
            }
            let mut events = [
                PollFd::new(mounts, PollFlags::PRI),
                PollFd::new(&self.wakeup, PollFlags::IN),
            ];
            let pause = Timespec::try_from(until_tick(LOOKED_AT_EVERY)).ok();
            let next_look = Instant::now() + PAUSE_PER_WATCH * WATCHES.load(Ordering::Relaxed);
            // The path is looked at after every wait, whatever has ended it.
            let _ = poll(&mut events, pause.as_ref());
            thread::sleep(next_look.saturating_duration_since(Instant::now()));
        }
    }
}

/// The path is read twice, because the overlay may have been detached in between.
fn is_lost_below_overlay(directory: &Path, connection: u32) -> bool {
    let is_elsewhere = || is_lost(device_of(directory), connection);
    is_elsewhere()
        && crate::copy::mount_table::overlaid_connection(directory) != Some(connection)
        && is_elsewhere()
}

/// True when the path surely leads elsewhere. Any other error is temporary, or also meets a process that opens the
/// path, so that none gets to the bare directory. The path is looked at again soon. A dead mount answers as a living
/// one does.
fn is_lost(found: Result<(u32, u32), Errno>, connection: u32) -> bool {
    match found {
        Ok(device) => device != (0, connection),
        Err(errno) => matches!(errno, Errno::NOENT | Errno::NOTDIR),
    }
}

/// True when a process that opens `directory` now gets to the mount with this connection.
pub(super) fn leads_to(directory: &Path, connection: u32) -> bool {
    device_of(directory).is_ok_and(|device| device == (0, connection))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_an_error_that_passes_loses_no_mount() {
        let cases = [
            (Ok((0, 7)), false),
            (Ok((0, 8)), true),
            (Ok((8, 7)), true),
            (Err(Errno::NOENT), true),
            (Err(Errno::NOTDIR), true),
            (Err(Errno::NOMEM), false),
            (Err(Errno::INTR), false),
            (Err(Errno::MFILE), false),
        ];
        for (found, expected) in cases {
            assert_eq!(is_lost(found, 7), expected, "{found:?}");
        }
    }
}
