//! Observes the package manager and systemd for `crates/node-core/src/app/intervention.rs`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Flock, FlockType, fcntl_getlk};
use systemd::Systemd;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::workload::units::Units;
use crate::core::app::intervention::patience;
use crate::shell::blocking::blocking;

const LOCKS: [&str; 4] = [
    "var/lib/dpkg/lock-frontend",
    "var/lib/dpkg/lock",
    "var/lib/rpm/.rpm.lock",
    "usr/lib/sysimage/rpm/.rpm.lock",
];
/// dpkg calls its hook before it takes its lock.
pub(crate) const LOCKED_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_MAX: Duration = Duration::from_secs(5);
const START_MAX: Duration = Duration::from_secs(600);

/// True while apt, dpkg or rpm holds its lock. The lock is only queried.
pub(crate) fn is_updating_packages(root: &Path) -> bool {
    let mut files = LOCKS.iter().filter_map(|it| File::open(root.join(it)).ok());
    files.any(|it| {
        matches!(
            fcntl_getlk(it, &Flock::from(FlockType::ReadLock)),
            Ok(Some(_))
        )
    })
}

/// Waits for the package manager to release its lock. Call it from dpkg's hook, which runs before the lock is taken.
/// Returns false immediately if another call is already waiting.
pub(crate) async fn package_update_ended(root: &Path) -> bool {
    static WAITER: Semaphore = Semaphore::const_new(1);
    let Ok(_only) = WAITER.try_acquire() else {
        return false;
    };
    loop {
        sleep(POLL_INTERVAL).await;
        let root = root.to_owned();
        if !blocking(move || is_updating_packages(&root)).await {
            return true;
        }
    }
}

/// The clock of systemd's timestamps.
pub(crate) fn monotonic() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic)
        .try_into()
        .unwrap_or_default()
}

/// The units that the checkers of an application expect to be active.
pub(crate) struct CheckedUnits {
    pub(crate) root: PathBuf,
    pub(crate) module: String,
    pub(crate) names: Vec<String>,
}

impl CheckedUnits {
    /// True after somebody was at work and has finished in time.
    pub(crate) async fn await_intervention(&self, started: Duration) -> bool {
        let (began, mut has_waited) = (Instant::now(), false);
        let checked = Units::new(&self.root, &self.module, self.names.clone());
        loop {
            let is_updating = is_updating_packages(&self.root);
            let units = timeout(QUERY_MAX, checked.probe())
                .await
                .unwrap_or_default();
            match patience(&units, is_updating, started, monotonic()) {
                None => return has_waited,
                Some(limit) if began.elapsed() >= limit => return false,
                Some(_) => has_waited = true,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts those that were left stopped. The checkers judge the result.
    pub(crate) async fn start(&self) {
        let systemd = Systemd::of(&self.root).within(START_MAX);
        for name in &self.names {
            let _ = systemd.control(&["start"], &[name]).await;
        }
    }
}
