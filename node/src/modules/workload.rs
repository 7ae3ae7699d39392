//! The parts of an application that another manager runs, as systemd runs units. Each kind implements [`Workload`], and [`Workloads`]
//! stops, freezes and kills all kinds in the same way.

mod containers;
pub(crate) mod departure;
mod fallback;
mod guest;
pub(crate) mod tunnel;
pub(crate) mod units;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protect::compose::guard::ContainerGuard;
use protect::guard::Guard;
use protect::guest::guard::GuestGuard;
use protect::system::System;
use tokio::time::timeout;

use self::containers::Containers;
use self::fallback::Fallback;
use self::guest::Machine;
use self::units::Units;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};

const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// How long fencing waits for a manager to mark killed parts as stopped.
const RESET_DEADLINE: Duration = Duration::from_secs(2);

/// The parts of one kind in one module. The methods that are not `async` serve fencing, and must wait for neither a disk nor the manager.
#[tonic::async_trait]
pub(crate) trait Workload: Send + Sync {
    /// The control groups of the parts that run, including those of an earlier configuration or daemon.
    fn discover(&self) -> Result<Vec<Cgroup>, CgroupError>;
    /// Makes the manager refuse to start the parts without the permit, also after a reboot.
    async fn guard(&self, guarding: Guarding) -> Result<(), String>;
    fn fence(&self, fence: Fence) -> std::io::Result<()>;
    /// Guards the parts, and starts them in order. Returns lines for the module's log.
    async fn start(&self) -> Result<Vec<String>, String>;
    /// After maintenance, starts the parts that an operator has stopped and that no checker would restart.
    async fn resume(&self) -> Result<(), String> {
        Ok(())
    }
    /// Kills the processes, and waits until `deadline` for their end.
    fn kill(&self, deadline: Duration) -> Result<(), CgroupError>;
    /// Stops them in reverse order, unless they have the permit.
    async fn stop(&self);
    /// Makes the manager ready to start killed parts again.
    async fn reset(&self);
}

#[derive(Clone, Copy)]
pub(crate) enum Guarding {
    /// Parts that the configuration no longer has are released.
    Exactly,
    /// For a stopped module: adds the new parts, if any are guarded.
    InAddition,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fence {
    /// The agent does this itself, so that a start that it has abandoned cannot grant the permit after fencing has revoked it.
    Permit,
    /// Whether a permitted start waits, because the application is frozen.
    Delay(bool),
    Revoke,
    /// The module is stopped here. The parts stay guarded, but the next daemon does not kill those that an operator releases.
    Forget,
}

#[derive(Clone, Default)]
pub(crate) struct Workloads {
    all: Vec<Arc<dyn Workload>>,
    stop_timeout: Duration,
    fallback: Option<Fallback>,
    /// The root directory of the daemon, and the module.
    place: Option<(PathBuf, String)>,
    /// The command that shows their output.
    pub(crate) log_command: Option<String>,
}

impl Workloads {
    /// Includes a kind that only an earlier configuration had, whose guards must go.
    pub(crate) fn new(
        root: &Path,
        module: &str,
        configuration: Option<&module::Configuration>,
    ) -> Workloads {
        let mut units = configuration.map(|it| it.units.clone()).unwrap_or_default();
        let system = configuration.and_then(|known| System::of(module, known));
        units.names.extend(system.as_ref().map(System::unit));
        let options = Vec::from_iter(units.names.iter().flat_map(|it| ["-u", it.as_str()]));
        let log_command =
            (!options.is_empty()).then(|| format!("journalctl {}", module::shell_words(&options)));
        let mut all = Vec::<Arc<dyn Workload>>::new();
        if !units.is_empty() || protect::guard::blocked(root).contains_key(module) {
            let mut units = Units::new(root, module, units.names);
            units.host_name = configuration.and_then(|it| it.host_name_of_units());
            units.system = system;
            all.push(Arc::new(units));
        }
        let containers = Containers::new(root, module, configuration);
        if containers.is_used() {
            all.push(Arc::new(containers));
        }
        let fallback = configuration
            .filter(|_| !all.is_empty())
            .and_then(|it| Fallback::of(root, module, it));
        let machine = Machine::new(root, module, configuration);
        let stop_timeout = units.stop_timeout.max(machine.stop_limit());
        if machine.is_used() {
            all.push(Arc::new(machine));
        }
        Workloads {
            all,
            stop_timeout,
            fallback,
            place: Some((root.to_owned(), module.to_owned())),
            log_command,
        }
    }

    /// Whatever `modules` may run here, regardless of their configuration.
    pub(crate) fn for_fencing(root: &Path, modules: &[String]) -> Workloads {
        let kinds = |it: &String| -> [Arc<dyn Workload>; 3] {
            [
                Arc::new(Units::new(root, it, Vec::new())),
                Arc::new(Machine::new(root, it, None)),
                Arc::new(Containers::new(root, it, None)),
            ]
        };
        Workloads {
            all: modules.iter().flat_map(kinds).collect(),
            ..Workloads::default()
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        !self.all.is_empty()
    }

    pub(crate) fn discover(&self) -> Result<Vec<Cgroup>, CgroupError> {
        let found: Result<Vec<_>, _> = self.all.iter().map(|it| it.discover()).collect();
        Ok(found?.concat())
    }

    pub(crate) async fn guard(&self, guarding: Guarding) -> Result<(), String> {
        let guarded = Vec::from_iter(self.all.iter().map(|it| it.guard(guarding)));
        join_all(guarded).await.into_iter().collect()
    }

    pub(crate) fn fence(&self, fence: Fence) {
        for error in self.all.iter().filter_map(|it| it.fence(fence).err()) {
            tracing::error!(?fence, %error, "could not change the permit of the application");
        }
    }

    pub(crate) async fn start(&self) -> Result<Vec<String>, String> {
        // The application must not read half of a set of copied files.
        if let Some((root, module)) = &self.place {
            crate::shell::task::recover_copies(root, Some(module)).await;
        }
        match &self.fallback {
            Some(fallback) => Box::pin(fallback.start(self)).await,
            None => self.start_each().await,
        }
    }

    async fn start_each(&self) -> Result<Vec<String>, String> {
        let mut log = Vec::new();
        for workload in &self.all {
            log.extend(workload.start().await?);
        }
        Ok(log)
    }

    /// The status reports what stays stopped.
    pub(crate) async fn resume(&self) {
        for workload in &self.all {
            if let Err(why) = workload.resume().await {
                tracing::warn!(why, "could not start the application after its maintenance");
            }
        }
    }

    /// Stops everything, and kills what is left after `limit` or `stoptimeout`.
    pub(crate) async fn stop(&self, limit: Option<Duration>) -> Result<(), String> {
        self.fence(Fence::Revoke);
        let limit = self.stop_timeout.min(limit.unwrap_or(Duration::MAX));
        let stopped = timeout(limit, self.stop_each()).await;
        let killed = self.kill(KILL_DEADLINE).await;
        self.reset().await;
        if let Some(fallback) = &self.fallback {
            fallback.conclude(false).await;
        }
        killed.map_err(|it| it.to_string())?;
        stopped.map_err(|_| format!("the units did not stop within {limit:?}, and were killed"))
    }

    /// Does nothing on the primary.
    pub(crate) async fn stop_each(&self) {
        for workload in self.all.iter().rev() {
            workload.stop().await;
        }
    }

    /// Revokes the permit and kills all processes.
    pub(crate) async fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        if !self.is_used() {
            return Ok(());
        }
        let all = self.clone();
        blocking(move || all.kill_blocking(deadline)).await
    }

    fn kill_blocking(&self, deadline: Duration) -> Result<(), CgroupError> {
        self.fence(Fence::Revoke);
        // One that survives must not delay the end of the others.
        let (began, survivors) = (
            std::time::Instant::now(),
            Vec::from_iter(
                self.all
                    .iter()
                    .filter(|it| it.kill(Duration::ZERO).is_err()),
            ),
        );
        survivors
            .iter()
            .try_for_each(|it| it.kill(deadline.saturating_sub(began.elapsed())))
    }

    /// Call it after a kill.
    pub(crate) async fn reset(&self) {
        for workload in &self.all {
            if timeout(RESET_DEADLINE, workload.reset()).await.is_err() {
                tracing::warn!("the service manager has not finished stopping the application");
            }
        }
    }
}

/// Kills the workloads of all modules, which have outlived their daemon. Blocks.
pub(crate) fn kill_all(root: &Path, deadline: Duration) -> Result<(), CgroupError> {
    Workloads::for_fencing(
        root,
        &[
            Guard::modules(root),
            GuestGuard::modules(root),
            ContainerGuard::modules(root),
        ]
        .concat(),
    )
    .kill_blocking(deadline)
}
