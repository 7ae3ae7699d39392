//! Learns from the kernel when the last process of a cgroup has ended, so that nobody has to poll.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _};
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use super::{Cgroup, CgroupError, failed, is_gone};

/// A process that a script left behind only to read its output ends within this time after the script.
const READERS_END: Duration = Duration::from_secs(1);

/// This process has removed a cgroup. The kernel delays notifications by up to 10 ms, and discards those of a cgroup that is removed
/// meanwhile.
pub(super) static REMOVED: Notify = Notify::const_new();

/// Watches a cgroup that has processes.
#[derive(Debug)]
pub struct Watch {
    events: AsyncFd<File>,
}

impl Watch {
    /// Returns when no process is left in the cgroup or below it, also when the cgroup itself is gone.
    pub async fn emptied(&self) {
        loop {
            let removed = REMOVED.notified();
            if !is_populated(self.events.get_ref()) {
                return;
            }
            // A change after the check above wakes this.
            let ready = tokio::select! {
                ready = self.events.ready(Interest::PRIORITY) => ready,
                () = removed => continue,
            };
            match ready {
                Ok(mut changed) => changed.clear_ready(),
                Err(error) => {
                    tracing::warn!(%error, "could not watch the application: its exit would go unnoticed");
                    return std::future::pending().await;
                }
            }
        }
    }
}

/// An unreadable cgroup has been removed, so it was empty.
fn is_populated(events: &File) -> bool {
    let mut text = [0; 256];
    match events.read_at(&mut text, 0) {
        Ok(length) => text[..length]
            .split(|byte| *byte == b'\n')
            .any(|line| line == b"populated 1"),
        Err(error) => !is_gone(&error),
    }
}

impl Cgroup {
    /// Returns when no process is left here or below.
    pub async fn emptied(&self) -> io::Result<()> {
        match File::open(self.path.join("cgroup.events")).and_then(register) {
            Ok(events) => Watch { events }.emptied().await,
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Watches this cgroup. `None` when it has no process, or only processes that read the output of a script that has ended.
    ///
    /// # Errors
    /// `Io`.
    pub async fn watch(&self) -> Result<Option<Watch>, CgroupError> {
        let path = self.path.join("cgroup.events");
        let events = match File::open(&path) {
            Ok(events) => events,
            Err(error) if is_gone(&error) => return Ok(None),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        let watch = Watch {
            events: register(events).map_err(failed("watch", &path))?,
        };
        // `exec > >(tee LOG)` leaves tee behind for a moment; that is not an application that has died.
        // The kernel closes the files of a process after it has freed its memory, so the second check finds processes that ended during the
        // first.
        let is_no_application = |process| reads_pipe(process) || is_ending(process);
        let has_readers_only = self.members()?.into_iter().all(is_no_application);
        let has_ended = has_readers_only
            && tokio::time::timeout(READERS_END, watch.emptied())
                .await
                .is_ok();
        let is_left = !has_ended && is_populated(watch.events.get_ref());
        Ok(is_left.then_some(watch))
    }
}

#[expect(unsafe_code, reason = "tokio has no safe way to register a file")]
pub fn register(events: File) -> io::Result<AsyncFd<File>> {
    // SAFETY: a `File` keeps its one descriptor open until it is dropped, and nothing here exchanges it.
    let registered = unsafe { AsyncFd::register_with_interest(events, Interest::PRIORITY) };
    registered.map_err(|error| error.into_parts().1)
}

/// True when the process has no memory any more.
fn is_ending(process: i32) -> bool {
    fs::read_link(format!("/proc/{process}/exe")).is_err()
}

/// Also true without an input, because `cat` and `tee` close theirs before they exit.
fn reads_pipe(process: i32) -> bool {
    match fs::metadata(format!("/proc/{process}/fd/0")) {
        Ok(input) => input.file_type().is_fifo(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
