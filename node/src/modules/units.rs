//! Starts, stops, freezes and kills the systemd units of a module. [`Guard`] keeps everybody else from starting them on the standby.

use std::path::Path;
use std::time::Duration;

use protect::guard::Guard;
use systemd::{Systemd, Unit, stop_order};
use tokio::time::timeout;

use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};

const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// How long fencing waits for systemd to mark killed units as stopped.
const SETTLE_DEADLINE: Duration = Duration::from_secs(2);

/// The units of one module. Without any, no method runs systemctl.
#[derive(Clone)]
pub(crate) struct Units {
    guard: Guard,
    systemd: Systemd,
    configured: module::Units,
    /// Also true if only an earlier configuration had units, whose drop-ins must go.
    is_used: bool,
}

impl Units {
    pub(crate) fn new(root: &Path, module: &str, configured: module::Units) -> Units {
        let is_used = !configured.is_empty() || protect::guard::blocked(root).contains_key(module);
        Units {
            guard: Guard::new(root, module),
            systemd: Systemd::of(root),
            configured,
            is_used,
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used
    }

    /// Installs the drop-ins of the present configuration.
    pub(crate) async fn install(&self) -> Result<(), String> {
        if !self.is_used {
            return Ok(());
        }
        let Units {
            guard, configured, ..
        } = self.clone();
        blocking(move || guard.install(&configured.names))
            .await
            .map_err(|it| it.why)
    }

    /// See [`Guard::extend`]. It runs in the background.
    pub(crate) fn extend(&self) {
        let Units {
            guard, configured, ..
        } = self.clone();
        tokio::task::spawn_blocking(move || {
            guard
                .extend(&configured.names)
                .inspect_err(|error| tracing::warn!(%error, "could not block the new units"))
        });
    }

    /// The agent calls this itself, so that a start that it has abandoned cannot grant the permit after fencing has revoked it.
    pub(crate) fn permit(&self) {
        if self.is_used
            && let Err(error) = self.guard.set_permitted(true)
        {
            tracing::error!(%error, "could not permit the units to start");
        }
    }

    /// Starts the units in order, each within its own `TimeoutStartSec=`.
    pub(crate) async fn start(&self) -> Result<(), String> {
        // A full or read-only /etc must not cost the service, as long as fencing knows the units.
        if let Err(why) = self.install().await
            && self.guard.units().is_empty()
        {
            return Err(why);
        }
        for unit in &self.configured.names {
            let failed = |why| {
                format!(
                    "{why}; see: {}",
                    module::shell_words(&["journalctl", "-u", unit])
                )
            };
            if let Err(why) = self.systemd.control(&["start"], &[unit]).await {
                // A server that shuts down starts nothing. That is no failure of the application, and the agent is about to end this start.
                if self.systemd.is_shutting_down().await {
                    std::future::pending::<()>().await;
                }
                return Err(failed(why.to_string()));
            }
            let shown = self
                .systemd
                .show(&[unit])
                .await
                .map_err(|it| it.to_string())?;
            if shown.iter().any(Unit::was_skipped) {
                return Err(failed(format!("a condition of {unit} is not met")));
            }
        }
        if !self.configured.is_empty()
            && let Err(why) = self.guard.hold().await
        {
            tracing::warn!(
                %why,
                "a shutdown will stop the units before the switchover starts"
            );
        }
        Ok(())
    }

    /// Stops the units in reverse order, and kills what is left after `limit` or `stoptimeout`.
    pub(crate) async fn stop(&self, limit: Option<Duration>) -> Result<(), String> {
        if !self.is_used {
            return Ok(());
        }
        revoke(&self.guard);
        let limit = self
            .configured
            .stop_timeout
            .min(limit.unwrap_or(Duration::MAX));
        let stopped = timeout(limit, self.stop_each()).await;
        let killed = self.kill(KILL_DEADLINE).await;
        self.settle().await;
        killed.map_err(|it| it.to_string())?;
        stopped.map_err(|_| format!("the units did not stop within {limit:?}, and were killed"))
    }

    /// Does nothing on the primary.
    pub(crate) async fn stop_each(&self) {
        for unit in stop_order(&self.guard.units()) {
            if self.guard.is_permitted() {
                return;
            }
            // This fails for a unit that is not installed.
            let _ = self.systemd.stop(&[unit]).await;
        }
    }

    /// Revokes the permit and kills all processes.
    pub(crate) async fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        let guard = self.guard.clone();
        if self.is_used {
            blocking(move || kill(&guard, deadline)).await
        } else {
            Ok(())
        }
    }

    /// After a kill: closes sockets, cancels timers, and resets the failed state and the start limit.
    pub(crate) async fn settle(&self) {
        let units = if self.is_used {
            self.guard.units()
        } else {
            Vec::new()
        };
        let both = async {
            let units = [&units[..], &[self.guard.hold_unit()]].concat();
            let _ = self.systemd.stop(&units).await;
            let _ = self.systemd.control(&["reset-failed"], &units).await;
        };
        if !units.is_empty() && timeout(SETTLE_DEADLINE, both).await.is_err() {
            tracing::warn!(?units, "systemd has not finished stopping the units");
        }
    }

    /// The module is stopped here. The units stay blocked, but the next daemon does not kill those that an operator unblocks.
    pub(crate) fn forget(&self) {
        if self.is_used
            && let Err(error) = self.guard.set_units(&[])
        {
            tracing::warn!(%error, "could not clear the list of units");
        }
    }
}

fn revoke(guard: &Guard) {
    if let Err(error) = guard.set_permitted(false).and(guard.set_frozen(false)) {
        tracing::error!(%error, "could not revoke the permit of the units");
    }
}

fn kill(guard: &Guard, deadline: Duration) -> Result<(), CgroupError> {
    revoke(guard);
    Cgroup::kill_units(&guard.units(), deadline)
}

/// Kills the units of all modules, which have outlived their daemon. Blocks.
pub(crate) fn kill_all(root: &Path, deadline: Duration) -> Result<(), CgroupError> {
    let guards = Guard::all(root);
    guards.iter().for_each(revoke);
    Cgroup::kill_units(
        &Vec::from_iter(guards.iter().flat_map(Guard::units)),
        deadline,
    )
}

/// Delays new starts, or ends the delay, and returns the cgroups to freeze or thaw. A service that starts meanwhile is caught by either.
pub(crate) fn prepare_freeze(guard: &Guard, is_frozen: bool) -> Result<Vec<Cgroup>, CgroupError> {
    let units = guard.units();
    if !units.is_empty()
        && let Err(error) = guard.set_frozen(is_frozen && guard.is_permitted())
    {
        tracing::warn!(%error, "could not delay or resume the start of units");
    }
    Cgroup::of_units(&units)
}
