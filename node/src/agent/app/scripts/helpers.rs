//! The processes that `prestart` leaves running. They outlive every role, and end after `poststop`.
//!
//! Nothing replicates what they write to a directory that no mount covers. So they are frozen then, and killed when one of them holds the
//! directory. They run without a mount only for those who may need them: `prestart`, `poststop`, and a `wait` rule that keeps the primary
//! from mounting. Fencing kills them, too. After a kill `prestart` runs again.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::runner::Runner;
use super::{Application, KILL_DEADLINE};
use crate::core::app::script_order::ScriptState;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::Cgroup;
use crate::shell::open_files::find_holder_among;

pub(super) const PRESTART: &str = "prestart";
/// How long helpers may take to freeze, and the search for their files to end. A takeover waits for both.
const HOLD_DEADLINE: Duration = Duration::from_secs(1);
const FROZEN_LOOK: Duration = Duration::from_millis(2);

/// What has become of the processes that `prestart` left running.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Helpers {
    /// It left none.
    #[default]
    None,
    Running,
    /// `prestart` must run again.
    Lost,
    /// `prestart` has run again and left none. It gets another chance with the next role.
    Missing,
}

impl Application {
    /// Freezes the helpers, because a mount is about to come or go.
    pub(crate) async fn hold_helpers(&mut self) {
        if self.state == ScriptState::Wait
            && let Some(revival) = self.beside.take()
        {
            // It could start a helper after the others are frozen.
            revival.abort();
            let _ = timeout(HOLD_DEADLINE, revival).await;
        }
        let runs = self.runner.helper_runs();
        let is_asked = runs.iter().all(|run| run.set_frozen(true).is_ok());
        let frozen = async {
            while !runs.iter().all(Cgroup::stands_still) {
                sleep(FROZEN_LOOK).await;
            }
        };
        if is_asked && timeout(HOLD_DEADLINE, frozen).await.is_ok() {
            self.evict_helpers().await;
        } else {
            self.end_helpers("it cannot be frozen").await;
        }
    }

    /// Lets frozen helpers go on.
    pub(crate) fn release_helpers(&self) {
        self.runner.release_helpers();
    }

    /// True when the helpers were killed, and `prestart` has not run since.
    pub(crate) fn must_revive_helpers(&self) -> bool {
        *self.runner.helpers.lock() == Helpers::Lost
    }

    /// Runs `prestart` beside the agent if the helpers were killed and no other script runs; true when it has begun.
    pub(crate) fn revive_helpers(&mut self) -> bool {
        let is_due = self.must_revive_helpers() && !self.is_busy() && !self.is_changing_beside();
        if is_due {
            // The agent may choose its next step before the task runs.
            self.runner.note_begin(PRESTART);
            let runner = self.runner.clone();
            self.beside = Some(tokio::spawn(async move { runner.prestart().await }));
        }
        is_due
    }

    /// How long a repeated `prestart` has been running in the background, if it is.
    pub(crate) fn repeated_prestart_age(&self) -> Option<Duration> {
        let (script, since) = self.runner.last_begun.lock().clone()?;
        (script == PRESTART && self.is_changing_beside()).then(|| since.elapsed())
    }

    /// Kills the helpers unless it is certain that none of them uses a replicated directory.
    pub(crate) async fn evict_helpers(&self) {
        let (runs, directories) = (self.runner.helper_runs(), self.directories.clone());
        if runs.is_empty() {
            return;
        }
        let search = blocking(move || {
            let members = runs
                .iter()
                .map(Cgroup::members)
                .collect::<Result<Vec<_>, _>>()?
                .concat();
            let holder = find_holder_among(&directories, &members, HOLD_DEADLINE)?;
            anyhow::Ok(
                holder.map(|holder| format!("{} uses {}", holder.name, holder.directory.display())),
            )
        });
        match timeout(HOLD_DEADLINE, search).await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(why))) => self.end_helpers(&why).await,
            Ok(Err(_)) | Err(_) => {
                self.end_helpers("it may use the replicated directory")
                    .await
            }
        }
    }

    async fn end_helpers(&self, why: &str) {
        self.note(&format!(
            "warning: what prestart left running is killed before the mount changes, because {why}; prestart runs again"
        ));
        self.renew_helpers();
        self.runner.kill_helpers().await;
    }

    /// Makes `prestart` run again, if it has left helpers.
    pub(crate) fn renew_helpers(&self) {
        let mut helpers = self.runner.helpers.lock();
        if *helpers == Helpers::Running {
            *helpers = Helpers::Lost;
        }
    }
}

impl Runner {
    /// Runs `prestart`, whose processes take the place of earlier helpers.
    pub(super) async fn prestart(&self) {
        self.kill_helpers().await;
        self.optional(PRESTART, ScriptState::Stop, ScriptState::Wait)
            .await;
        if !self.helper_runs().is_empty() {
            *self.helpers.lock() = Helpers::Running;
        } else if self.has_lost_helpers() {
            *self.helpers.lock() = Helpers::Missing;
        }
    }

    pub(super) fn has_lost_helpers(&self) -> bool {
        matches!(*self.helpers.lock(), Helpers::Lost | Helpers::Missing)
    }

    pub(super) fn release_helpers(&self) {
        for run in self.helper_runs() {
            if let Err(error) = run.set_frozen(false) {
                tracing::warn!(%error, "what prestart left running stays frozen");
            }
        }
    }

    fn helper_runs(&self) -> Vec<Cgroup> {
        let mut runs = self
            .scripts
            .cgroup()
            .children_of(PRESTART)
            .unwrap_or_default();
        runs.retain(|run| !run.is_empty().unwrap_or(false));
        runs
    }

    async fn kill_helpers(&self) {
        for run in self.helper_runs() {
            if let Err(error) = run.kill(KILL_DEADLINE).await {
                tracing::error!(%error, "processes that prestart left running could not be killed");
            }
        }
    }

    /// Kills all processes of the module but the helpers.
    pub(super) async fn kill_role(&self) {
        if let Err(error) = self
            .scripts
            .cgroup()
            .kill_except(PRESTART, KILL_DEADLINE)
            .await
        {
            tracing::error!(%error, "processes of the module could not be killed");
        }
    }
}
