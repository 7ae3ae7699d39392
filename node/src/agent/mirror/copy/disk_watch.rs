//! Notices a disk that hangs or rejects writes, below a copy or the state directory.
//!
//! A sync of the application may rightly take minutes, so the watch makes small ones of its own. It has a thread of its own, because the
//! tasks of the daemon may wait for the same disk. It also looks at the calls of the mounts, because one of them may hang alone.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use consensus::state::ModuleName;
use fs_mirror::{CopyGroup, Tuning};
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, fstat, openat};
use rustix::io::Errno;

use super::sync_errors::CopyTrouble;
use crate::agent::mirror::context::Context;
use crate::agent::mirror::installed::Installed;
use crate::core::replication::hung_calls::CallAges;
use crate::core::replication::hung_state;
use crate::member::Member;

/// A disk gets this time even when `locktimeout` is shorter.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
/// The longest pause between two probes.
const PROBE_EVERY: Duration = Duration::from_secs(10);
/// The wait is counted in steps, so that a pause of this process does not count against the disk.
const STEP: Duration = Duration::from_secs(1);

/// When the last successful probe of each device began. The modules share it, so that many of them cost no more probes than one.
static PROBED_AT: Mutex<BTreeMap<(u64, DiskUse), Instant>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DiskUse {
    Copy,
    State,
}

/// The disk below one directory.
struct WatchedDisk {
    used_for: DiskUse,
    /// The first probe finds it, because that may hang too.
    device: OnceLock<u64>,
}

struct DiskWatch {
    member: Arc<Member>,
    module: ModuleName,
    copy: Arc<CopyGroup>,
    tuning: Arc<Tuning>,
    trouble: CopyTrouble,
}

/// Watches until the result is dropped.
pub(super) fn start(cx: &Context, installed: &Installed, trouble: CopyTrouble) -> mpsc::Sender<()> {
    let watch = DiskWatch {
        member: Arc::clone(&cx.member),
        module: cx.module.clone(),
        copy: Arc::clone(&installed.copy),
        tuning: Arc::clone(&installed.tuning.of_copies),
        trouble,
    };
    let (alive, ended) = mpsc::channel();
    let thread = thread::Builder::new().name("disk-watch".into());
    if let Err(error) = thread.spawn(move || watch.run(&ended)) {
        tracing::warn!(module = %cx.module, %error, "could not start a thread: a disk that hangs goes unnoticed");
    }
    alive
}

impl DiskWatch {
    fn patience(&self) -> Duration {
        self.tuning.get().acknowledge_max.max(PATIENCE_MIN)
    }

    fn period(&self) -> Duration {
        PROBE_EVERY.min(self.patience() / 3)
    }

    fn run(&self, ended: &mpsc::Receiver<()>) {
        let (state, state_disk) = (self.member.paths.state(), WatchedDisk::new(DiskUse::State));
        let mut copies: Vec<(&fs_mirror::Copy, _)> = Vec::new();
        for copy in self.copy.copies() {
            copies.push((copy, WatchedDisk::new(DiskUse::Copy)));
        }
        // Modules that start together would all probe before the first one has its answer.
        let mut pause = self.period().mul_f64(rand::random());
        let mut ages = Vec::from_iter(copies.iter().map(|_| CallAges::default()));
        let (mut has_hung_call, mut has_failed) = (false, false);
        // A copy is synced before it becomes a standby, which stands in for the first probe.
        self.trouble.note_probe(None);
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            has_hung_call = self.report_call(self.overdue_call(&mut ages, pause), has_hung_call);
            pause = self.period();
            // All or none, because a disk that is left out would go unwatched while another one hangs.
            let is_due =
                state_disk.is_due(pause) || copies.iter().any(|(_, disk)| disk.is_due(pause));
            if !(has_failed || is_due && self.is_in_use()) {
                self.trouble.note_probe(None);
                continue;
            }
            // Side by side, because one disk may hold both, and only the end of the daemon helps then.
            thread::scope(|scope| {
                let _tried_again_later = thread::Builder::new().spawn_scoped(scope, || {
                    let failure = self.probe_copies(&copies);
                    has_failed = failure.is_some();
                    match &failure {
                        // A full disk still serves reads and overwrites, so it moves no role.
                        Some((text, Some(Errno::ROFS | Errno::IO))) => {
                            self.trouble.note_stall(text)
                        }
                        _ if has_hung_call => {}
                        _ => self.trouble.end_stall(),
                    }
                    self.trouble.note_probe(failure.map(|(text, _)| text));
                });
                let probe =
                    || drop(File::open(&state).and_then(|state| state_disk.probe(state.as_fd())));
                self.wait_for(&state, probe, |_| self.end_daemon());
            });
        }
    }

    /// Asks the record, because the agent may hang.
    fn is_in_use(&self) -> bool {
        let (state, me) = (self.member.state(), self.member.id());
        let record = state.modules.get(&self.module);
        record.is_some_and(|record| hung_state::is_in_use(record, me))
    }

    /// Returns the first failure.
    fn probe_copies(
        &self,
        copies: &[(&fs_mirror::Copy, WatchedDisk)],
    ) -> Option<(String, Option<Errno>)> {
        let mut failure = None;
        for (copy, disk) in copies {
            let (note, mut result) = (|stall: &str| self.trouble.note_stall(stall), Ok(()));
            self.wait_for(copy.directory(), || result = disk.probe(copy.root()), note);
            if let Err(error) = result {
                let text = format!(
                    "a test write in {} failed: {error}",
                    copy.directory().display()
                );
                failure.get_or_insert((text, Errno::from_io_error(&error)));
            }
        }
        failure
    }

    /// Says which call of a mount has outlived its deadline.
    fn overdue_call(&self, ages: &mut [CallAges], pause: Duration) -> Option<String> {
        let mut overdue = None;
        for (copy, ages) in self.copy.copies().iter().zip(ages) {
            let calls = copy.calls_under_way();
            if let Some((operation, deadline)) = ages.look(&calls, pause, self.patience()) {
                let directory = copy.directory().display();
                overdue = Some(format!(
                    "one {operation} below {directory} hangs for more than {deadline:?}"
                ));
            }
        }
        overdue
    }

    /// True while a call hangs.
    fn report_call(&self, overdue: Option<String>, had_hung: bool) -> bool {
        let module = &self.module;
        if let Some(stall) = &overdue {
            self.trouble.note_stall(stall);
            if !had_hung {
                tracing::error!(%module, "{stall}: check that disk");
            }
        } else if had_hung {
            self.trouble.end_stall();
            tracing::info!(%module, "the disk has completed the call that hung");
        }
        overdue.is_some()
    }

    /// Returns when the probe does. Calls `on_overdue` at each step after the patience has ended.
    fn wait_for(&self, directory: &Path, probe: impl FnOnce() + Send, on_overdue: impl Fn(&str)) {
        let (module, directory, patience) = (&self.module, directory.display(), self.patience());
        let (under_way, done) = mpsc::channel::<()>();
        let (mut waited, mut stall) = (Duration::ZERO, None);
        thread::scope(|scope| {
            let _tried_again_later = thread::Builder::new().spawn_scoped(scope, move || {
                probe();
                drop(under_way);
            });
            while done.recv_timeout(STEP) == Err(RecvTimeoutError::Timeout) {
                waited += STEP;
                if waited >= patience {
                    on_overdue(stall.get_or_insert_with(|| {
                        let stall =
                            format!("a write below {directory} hangs for more than {patience:?}");
                        tracing::error!(%module, "{stall}: check that disk");
                        stall
                    }));
                }
            }
        });
        if stall.is_some() {
            tracing::info!(%module, ?waited, "the disk below {directory} responds again");
        }
    }

    /// No orderly step works without the state directory. The only copy in sync waits for its disk, because nobody can take over.
    fn end_daemon(&self) {
        if hung_state::ends_daemon(&self.member.state(), self.member.id()) {
            crate::daemon::end_without_log(&self.member.paths, "the disk hangs");
        }
    }
}

impl WatchedDisk {
    fn new(used_for: DiskUse) -> WatchedDisk {
        let device = OnceLock::new();
        WatchedDisk { used_for, device }
    }

    fn is_due(&self, period: Duration) -> bool {
        let probed_at = |device: &u64| PROBED_AT.lock().get(&(*device, self.used_for)).copied();
        let last = self.device.get().and_then(probed_at);
        last.is_none_or(|at| at.elapsed() >= period)
    }

    /// An error is an answer as well, but spares no other module its probe.
    fn probe(&self, directory: BorrowedFd<'_>) -> std::io::Result<()> {
        let began = Instant::now();
        sync_byte(directory)?;
        let stat = fstat(directory)?;
        let device = *self.device.get_or_init(|| stat.st_dev);
        PROBED_AT.lock().insert((device, self.used_for), began);
        Ok(())
    }
}

/// Syncs one byte in a file without a name, which changes no directory.
fn sync_byte(directory: BorrowedFd<'_>) -> std::io::Result<()> {
    let open =
        |flags| openat(directory, c".", flags | OFlags::CLOEXEC, Mode::empty()).map(File::from);
    match open(OFlags::TMPFILE | OFlags::WRONLY) {
        Ok(mut file) => file.write_all(&[1]).and_then(|()| file.sync_data()),
        Err(error) => {
            // This still finds a disk that hangs.
            let synced = open(OFlags::DIRECTORY)?.sync_all();
            if error == Errno::OPNOTSUPP {
                synced
            } else {
                Err(error.into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_counts_for_other_modules_on_that_disk_for_one_period() {
        const PERIOD: Duration = Duration::from_secs(600);
        let directory = tempfile::tempdir().unwrap();
        let directory = File::open(directory.path()).unwrap();
        let of_other = |used_for| WatchedDisk {
            used_for,
            device: fstat(&directory).unwrap().st_dev.into(),
        };
        assert!(of_other(DiskUse::Copy).is_due(PERIOD));
        WatchedDisk::new(DiskUse::Copy)
            .probe(directory.as_fd())
            .unwrap();
        assert!(!of_other(DiskUse::Copy).is_due(PERIOD));
        assert!(of_other(DiskUse::Copy).is_due(Duration::ZERO));
        assert!(of_other(DiskUse::State).is_due(PERIOD));
    }
}
