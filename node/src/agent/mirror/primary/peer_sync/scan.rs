//! Schedules the background scan, which finds writes that bypassed the mirror although the directory was covered and searched.

use std::time::Duration;

use fs_mirror::PrimaryGroup;
use fs_mirror::primary::verify::{Difference, Verification};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// The pause before each scan.
const PAUSE: Duration = Duration::from_secs(60);
/// The pause after a finding. A program that keeps writing must not keep the secondary in a resync.
const PAUSE_AFTER_FINDING: Duration = Duration::from_secs(3600);

/// `Paused` -> `Due` -> `Running` -> (`Found` ->) `Paused`
pub(super) enum Scan {
    Paused {
        until: Instant,
    },
    Due,
    /// It ends with its session at the latest.
    Running(JoinHandle<Option<Difference>>),
    Found(Difference),
}

impl Default for Scan {
    fn default() -> Scan {
        Scan::paused(PAUSE)
    }
}

impl Scan {
    fn paused(pause: Duration) -> Scan {
        Scan::Paused {
            until: Instant::now() + pause,
        }
    }

    /// Waits for the end of a pause or of a scan. Cancel safe.
    pub(super) async fn changed(&mut self) {
        *self = match self {
            Scan::Paused { until } => {
                sleep_until(*until).await;
                Scan::Due
            }
            Scan::Running(scan) => scan
                .await
                .ok()
                .flatten()
                .map_or_else(Scan::default, Scan::Found),
            Scan::Due | Scan::Found(_) => std::future::pending().await,
        }
    }

    /// Starts a scan that is due, or returns what the last one has found. To be called while the secondary is in sync.
    pub(super) fn step(&mut self, primary: &PrimaryGroup) -> Option<Difference> {
        match self {
            Scan::Paused { .. } | Scan::Running(_) => None,
            Scan::Due => {
                let verifiers = primary.verifiers();
                *self = Scan::Running(tokio::task::spawn_blocking(move || {
                    let found = Verification::default();
                    let outcome =
                        verifiers.and_then(|all| all.iter().try_for_each(|it| it.scan(&found)));
                    tracing::debug!(?outcome, counts = ?found.counts(), "background scan finished");
                    found.listed().into_iter().next()
                }));
                None
            }
            Scan::Found(difference) => {
                let difference = difference.clone();
                *self = Scan::paused(PAUSE_AFTER_FINDING);
                Some(difference)
            }
        }
    }
}
