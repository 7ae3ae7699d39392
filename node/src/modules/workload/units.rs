//! systemd units as a [`Workload`]. [`Guard`] keeps everybody else from starting them on the standby.

use std::path::{Path, PathBuf};
use std::time::Duration;

use protect::guard::Guard;
use protect::host_name::SetHostName;
use protect::system::System;
use protect::system::runtime::{AwaitBoot, InstallSystem, disconnection};
use systemd::{Systemd, Unit, stop_order};

use super::{Fence, Guarding, Workload};
use crate::core::app::intervention::UnitState;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};
use crate::shell::task;

#[derive(Clone)]
pub(crate) struct Units {
    guard: Guard,
    systemd: Systemd,
    root: PathBuf,
    module: String,
    pub(super) host_name: Option<String>,
    /// The system container that one of them runs.
    pub(super) system: Option<System>,
    /// In start order.
    names: Vec<String>,
}

impl Units {
    pub(crate) fn new(root: &Path, module: &str, names: Vec<String>) -> Units {
        Units {
            guard: Guard::new(root, module),
            systemd: Systemd::of(root),
            root: root.to_owned(),
            module: module.to_owned(),
            host_name: None,
            system: None,
            names,
        }
    }

    /// Each unit gets its own `TimeoutStartSec=`.
    async fn start_each(&self) -> Result<(), String> {
        // A full or read-only /etc must not cost the service, as long as fencing knows the units.
        if let Err(why) = self.guard(Guarding::Exactly).await
            && self.guard.units().is_empty()
        {
            return Err(why);
        }
        let Units {
            root,
            module,
            host_name: name,
            ..
        } = self.clone();
        blocking(move || SetHostName { module, name }.run(&root))
            .await
            .map_err(|it| it.why)?;
        for unit in &self.names {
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
        Ok(())
    }
}

#[tonic::async_trait]
impl Workload for Units {
    fn discover(&self) -> Result<Vec<Cgroup>, CgroupError> {
        Cgroup::of_units(&self.guard.units())
    }

    async fn guard(&self, guarding: Guarding) -> Result<(), String> {
        let Units { guard, names, .. } = self.clone();
        let guarded = blocking(move || match guarding {
            Guarding::Exactly => guard.install(&names),
            Guarding::InAddition => guard.extend(&names),
        });
        guarded.await.map_err(|it| it.why)
    }

    fn fence(&self, fence: Fence) -> std::io::Result<()> {
        let guard = &self.guard;
        match fence {
            Fence::Permit => guard.set_permitted(true),
            Fence::Delay(is_delayed) => guard.set_frozen(is_delayed && guard.is_permitted()),
            Fence::Revoke => guard.set_permitted(false).and(guard.set_frozen(false)),
            Fence::Forget => guard.set_units(&[]),
        }
    }

    fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        Cgroup::kill_managed(|| self.discover(), deadline)
    }

    async fn start(&self) -> Result<Vec<String>, String> {
        if let Some(system) = &self.system {
            task::run_attached(&self.root, InstallSystem(system.clone())).await?;
        }
        self.start_each().await?;
        if !self.names.is_empty()
            && let Err(why) = self.guard.hold().await
        {
            tracing::warn!(
                %why,
                "a shutdown will stop the units before the switchover starts"
            );
        }
        if let Some(system) = &self.system {
            task::run_attached(&self.root, AwaitBoot(system.clone())).await?;
        }
        Ok(Vec::new())
    }

    async fn stop(&self) {
        for unit in stop_order(&self.guard.units()) {
            if self.guard.is_permitted() {
                return;
            }
            // This fails for a unit that is not installed.
            let _ = self.systemd.stop(&[unit]).await;
        }
    }

    /// Closes sockets, cancels timers, and resets the failed state and the start limit.
    async fn reset(&self) {
        let mut units = self.guard.units();
        if !units.is_empty() {
            // A kill also ends the stop command of a system, which removes its network.
            if let Some(program) = disconnection(&self.module) {
                let _ = program.output().await;
            }
            units.push(self.guard.hold_unit());
            let _ = self.systemd.stop(&units).await;
            let _ = self.systemd.control(&["reset-failed"], &units).await;
        }
    }
}

impl Units {
    /// What systemd is doing with each unit. Includes the parts of a unit such as Debian's `postgresql`. If systemd fails, nothing excuses the failed check.
    pub(crate) async fn probe(&self) -> Vec<UnitState> {
        let systemd = &self.systemd;
        let mut units = systemd.show(&self.names).await.unwrap_or_default();
        let parts = Vec::from_iter(
            units
                .iter()
                .filter(|it| it.is_active())
                .flat_map(Unit::parts),
        );
        units.extend(systemd.show(&parts).await.unwrap_or_default());
        let state = |unit: &Unit| UnitState {
            active_state: unit.state().to_owned(),
            has_job: unit.number("Job") > 0,
            has_crashed: unit.number("NRestarts") > 0
                || unit.get("SubState").starts_with("auto-restart"),
            active_since: Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic")),
        };
        units.iter().map(state).collect()
    }
}
