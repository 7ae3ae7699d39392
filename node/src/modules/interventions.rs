//! Observes the package manager and systemd for `crates/node-core/src/app/intervention.rs`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Flock, FlockType, fcntl_getlk};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::units::run;
use crate::core::app::intervention::{UnitState, patience};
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
    pub(crate) names: Vec<String>,
}

impl CheckedUnits {
    /// True after somebody was at work and has finished in time.
    pub(crate) async fn await_intervention(&self, started: Duration) -> bool {
        let (began, mut has_waited) = (Instant::now(), false);
        loop {
            let is_updating = is_updating_packages(&self.root);
            let units = timeout(QUERY_MAX, self.states()).await.unwrap_or_default();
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
        for name in &self.names {
            let _ = timeout(
                START_MAX,
                run(protect::systemd::Systemd::of(&self.root).command(&["start"], &[name])),
            )
            .await;
        }
    }

    /// Includes the parts of a unit such as Debian's `postgresql`, which only starts others.
    async fn states(&self) -> Vec<UnitState> {
        let own = self.show(&self.names).await;
        let groups = own
            .split("\n\n")
            .filter(|it| value(it, "SubState") == "exited");
        let parts = self
            .show(&Vec::from_iter(groups.flat_map(|it| {
                value(it, "ConsistsOf")
                    .split_whitespace()
                    .map(str::to_owned)
            })))
            .await;
        let blocks = own
            .split("\n\n")
            .chain(parts.split("\n\n"))
            .filter(|it| !it.is_empty());
        let number = |block, key| value(block, key).parse::<u64>().unwrap_or(0);
        blocks
            .map(|it| UnitState {
                active_state: value(it, "ActiveState").to_owned(),
                has_job: number(it, "Job") > 0,
                has_crashed: number(it, "NRestarts") > 0
                    || value(it, "SubState").starts_with("auto-restart"),
                active_since: Duration::from_micros(number(it, "ActiveEnterTimestampMonotonic")),
            })
            .collect()
    }

    async fn show(&self, names: &[String]) -> String {
        if names.is_empty() {
            return String::new();
        }
        let arguments = [
            "show",
            "--property=ActiveState,SubState,Job,NRestarts,ConsistsOf,ActiveEnterTimestampMonotonic",
        ];
        run(protect::systemd::Systemd::of(&self.root).command(&arguments, names))
            .await
            .unwrap_or_default()
    }
}

fn value<'a>(block: &'a str, key: &str) -> &'a str {
    block
        .lines()
        .find_map(|it| it.strip_prefix(key)?.strip_prefix('='))
        .unwrap_or_default()
}
