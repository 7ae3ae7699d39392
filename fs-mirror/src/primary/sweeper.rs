//! The thread that tidies up behind the requests of a primary.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::THREAD_ABORTS_WITHIN;
use super::replicator::Replicator;
use crate::Copy;
use crate::fs::Fs;
use crate::fs::shipping::Shipping;
use crate::mount::fuse::Answer;
use crate::mount::mapped::MappedPages;

/// How often modification times of files that stay open are shipped.
const TIMES_SWEPT_EVERY: Duration = Duration::from_secs(1);

/// Ships the times and mapped pages of files that stay open, unbinds files that nobody uses, and has old marks saved, now and then.
pub(super) struct Sweeper {
    wakeup: Arc<(Mutex<bool>, Condvar)>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Sweeper {
    pub(super) fn start(
        fs: Arc<Fs<Answer>>,
        copy: Arc<Copy>,
        replicator: Arc<Replicator<Answer>>,
    ) -> io::Result<Sweeper> {
        let wakeup = Arc::new((Mutex::new(false), Condvar::new()));
        let waiting = Arc::clone(&wakeup);
        let thread = std::thread::Builder::new()
            .name("mirror-times".into())
            .spawn(move || {
                let mut mapped = MappedPages::new(copy.mount_point());
                let (is_stopped, changed) = &*waiting;
                let mut stopped = is_stopped.lock();
                while !*stopped {
                    changed.wait_for(&mut stopped, crate::tick::until_tick(TIMES_SWEPT_EVERY));
                    parking_lot::MutexGuard::unlocked(&mut stopped, || {
                        if fs.may_have_mapped_changes() {
                            mapped.write_back();
                        }
                        copy.save_marks_if_due(Instant::now(), replicator.session() == 0);
                        fs.sweep_times();
                        fs.limit_bindings();
                    });
                }
            })?;
        Ok(Sweeper {
            wakeup,
            thread: Mutex::new(Some(thread)),
        })
    }

    pub(super) fn stop(&self, patience: Duration) {
        *self.wakeup.0.lock() = true;
        self.wakeup.1.notify_all();
        if let Some(thread) = self.thread.lock().take() {
            join_within(thread, patience);
        }
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        self.stop(THREAD_ABORTS_WITHIN);
    }
}

/// Waits for the end of `thread`, and leaves it behind after `patience`.
pub(super) fn join_within(thread: JoinHandle<()>, patience: Duration) {
    let deadline = Instant::now() + patience;
    while !thread.is_finished() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    if !thread.is_finished() {
        let name = thread.thread().name();
        tracing::info!(name, "a thread of the former primary has not exited yet");
    } else if thread.join().is_err() {
        tracing::error!("a thread of the primary panicked");
    }
}
