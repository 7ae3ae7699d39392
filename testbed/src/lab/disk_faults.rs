//! Errors and delays for the calls that one daemon makes below one directory.
//!
//! A seccomp filter hands the calls to this process, which lets each go on, fails it, or holds it back. So the real file system stays
//! below, and no device hangs that the machine might wait for. Unlike a call in a real driver, a held one can be killed.

mod seccomp;

use super::Lab;
use anyhow::Context as _;
use parking_lot::Mutex;
use seccomp::{Call, Listener};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const READS: &[i64] = &[libc::SYS_pread64, libc::SYS_preadv, libc::SYS_preadv2];
const WRITES: &[i64] = &[
    libc::SYS_write,
    libc::SYS_pwrite64,
    libc::SYS_pwritev,
    libc::SYS_pwritev2,
    libc::SYS_fallocate,
];
const SYNCS: &[i64] = &[libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_syncfs];
const NAMES: &[i64] = &[libc::SYS_mkdirat, libc::SYS_linkat, libc::SYS_renameat2];
/// These only hang, with all others.
const OTHER_CHANGES: &[i64] = &[
    libc::SYS_ftruncate,
    libc::SYS_sync_file_range,
    libc::SYS_utimensat,
    libc::SYS_fchownat,
    libc::SYS_unlinkat,
];

/// Held calls go on within this time after their fault has ended.
const TICK: Duration = Duration::from_millis(20);

/// What is wrong with a disk.
#[derive(Debug, Clone, Copy)]
pub enum DiskFault {
    /// Every read fails with EIO.
    Reads,
    /// Every write fails with this errno.
    Writes(i32),
    /// Every new directory, hard link and rename fails with this errno.
    Names(i32),
    /// Only the sync with this number fails, with EIO. The first has number 1.
    Sync(u32),
    /// Every write takes so much longer.
    Slow(Duration),
    /// Every sync takes so much longer.
    SlowSyncs(Duration),
    /// No read returns, as at a bad sector. The probes of the daemon pass.
    HungReads,
    /// No call returns.
    Frozen,
}

/// The fault layer below one run of a daemon.
pub struct DiskFaults {
    /// `None`: the fault applies to every filtered process.
    daemon: Option<u32>,
    injection: Arc<Mutex<Option<Injection>>>,
}

struct Injection {
    fault: DiskFault,
    below: PathBuf,
    syncs: u32,
    hits: u32,
    daemon: Option<u32>,
}

impl DiskFaults {
    /// Starts the daemon of a server, so far without a fault.
    ///
    /// # Errors
    /// The kernel is older than 5.19, or the daemon does not start.
    pub fn start_daemon(lab: &mut Lab, server: &str) -> anyhow::Result<DiskFaults> {
        let calls = [READS, WRITES, SYNCS, NAMES, OTHER_CHANGES].concat();
        DiskFaults::start_filtered(lab, server, &calls)
    }

    /// As `start_daemon`, but a fault meets only syncs, and all other calls keep their speed.
    ///
    /// # Errors
    /// As `start_daemon`.
    pub fn start_daemon_for_syncs(lab: &mut Lab, server: &str) -> anyhow::Result<DiskFaults> {
        DiskFaults::start_filtered(lab, server, SYNCS)
    }

    /// Filters the syncs of all processes that `start` starts. `start` may inject a fault itself.
    ///
    /// # Errors
    /// The kernel is older than 5.19, or `start` fails.
    pub fn for_syncs_of<T: Send>(
        start: impl FnOnce(&DiskFaults) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<(DiskFaults, T)> {
        DiskFaults::filter(SYNCS, start)
    }

    fn start_filtered(lab: &mut Lab, server: &str, calls: &[i64]) -> anyhow::Result<DiskFaults> {
        let (mut faults, ()) = DiskFaults::filter(calls, |_| lab.start_daemon(server))?;
        faults.daemon = Some(lab.server(server)?.daemon_pid().context("no daemon")?);
        Ok(faults)
    }

    fn filter<T: Send>(
        calls: &[i64],
        start: impl FnOnce(&DiskFaults) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<(DiskFaults, T)> {
        let injection = Arc::default();
        let (shared, (hand_over, handed)) = (Arc::clone(&injection), std::sync::mpsc::channel());
        thread::spawn(move || handed.recv().map(|listener| serve(&listener, &shared)));
        let faults = DiskFaults {
            daemon: None,
            injection,
        };
        // A filter stays with its thread, and with all that this thread starts.
        let started = thread::scope(|scope| {
            let starting = scope.spawn(|| {
                hand_over
                    .send(Listener::filter_thread(calls).context("install a seccomp filter")?)?;
                start(&faults)
            });
            starting.join().expect("a start does not panic")
        })?;
        Ok((faults, started))
    }

    /// Begins the fault. `below` is a path as the server sees it.
    pub fn inject(&self, fault: DiskFault, below: PathBuf) {
        *self.injection.lock() = Some(Injection {
            daemon: self.daemon,
            fault,
            below,
            syncs: 0,
            hits: 0,
        });
    }

    /// The calls that the fault has met.
    pub fn hits(&self) -> u32 {
        self.injection
            .lock()
            .as_ref()
            .map_or(0, |injection| injection.hits)
    }

    /// Ends the fault; held calls go on.
    pub fn heal(&self) {
        *self.injection.lock() = None;
    }
}

impl Drop for DiskFaults {
    fn drop(&mut self) {
        self.heal();
    }
}

enum Treatment {
    Fail(i32),
    Hold(Duration),
}

impl Injection {
    fn treat(&mut self, call: &Call) -> Option<Treatment> {
        let path = call
            .path_in(self.daemon)
            .filter(|path| path.starts_with(&self.below))?;
        let is = |kind: &[i64]| kind.contains(&call.number());
        let treatment = match self.fault {
            DiskFault::Reads => is(READS).then_some(Treatment::Fail(libc::EIO)),
            DiskFault::Writes(errno) => is(WRITES).then_some(Treatment::Fail(errno)),
            DiskFault::Names(errno) => is(NAMES).then_some(Treatment::Fail(errno)),
            // The daemon's probe of the disk must not use up the only failure.
            DiskFault::Sync(number)
                if is(SYNCS) && !path.to_string_lossy().ends_with("(deleted)") =>
            {
                self.syncs += 1;
                (self.syncs == number).then_some(Treatment::Fail(libc::EIO))
            }
            DiskFault::Sync(_) => None,
            DiskFault::Slow(delay) => is(WRITES).then_some(Treatment::Hold(delay)),
            DiskFault::SlowSyncs(delay) => is(SYNCS).then_some(Treatment::Hold(delay)),
            DiskFault::HungReads => is(READS).then_some(Treatment::Hold(Duration::MAX)),
            DiskFault::Frozen => Some(Treatment::Hold(Duration::MAX)),
        };
        treatment.inspect(|_| self.hits += 1)
    }
}

/// Answers calls until no filtered process is left. Each thread has at most one held.
fn serve(listener: &Listener, injection: &Mutex<Option<Injection>>) {
    let mut held: Vec<(Call, Instant, Duration)> = Vec::new();
    let mut patience = TICK;
    while let Ok(call) = listener.next(patience) {
        let mut injection = injection.lock();
        if let Some(call) = call {
            match injection
                .as_mut()
                .and_then(|injection| injection.treat(&call))
            {
                None => listener.answer(&call, None),
                Some(Treatment::Fail(errno)) => listener.answer(&call, Some(errno)),
                Some(Treatment::Hold(delay)) => held.push((call, Instant::now(), delay)),
            }
        }
        for (call, ..) in held.extract_if(.., |(_, since, delay)| {
            injection.is_none() || since.elapsed() >= *delay
        }) {
            listener.answer(&call, None);
        }
        patience = held
            .iter()
            .map(|(_, since, delay)| delay.saturating_sub(since.elapsed()))
            .fold(TICK, Duration::min);
    }
}
