//! Leaves the application alone during maintenance, a package update or a manual restart, and takes it back afterwards.

use std::time::Duration;

use checkers::Reason;
use module::Action;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Supervision, Supervisor};
use crate::agent::app::scripts::ScriptEnd;
use crate::core::app::intervention::PACKAGES_MAX;
use crate::core::cluster::maintenance;
use crate::member::unix_ms;
use crate::modules::interventions::{CheckedUnits, is_updating_packages, monotonic};

/// The first failure within this time after maintenance means that the application was left stopped.
const GRACE: Duration = Duration::from_secs(120);

/// Something that calls for a remedy.
pub(super) enum Failure {
    Death,
    Rule(Action, Reason),
}

#[derive(Default)]
pub(super) struct Suspension {
    phase: Phase,
    /// The end of the application was not acted on yet.
    has_died: bool,
    /// When Sidekick last started it, by [`monotonic`].
    started: Duration,
    grace_until: Option<Instant>,
    start_failed_at: Option<Instant>,
    /// The remedy that is being taken does not count for `maxloop`.
    pub(super) is_excused: bool,
}

#[derive(Default)]
enum Phase {
    #[default]
    Supervising,
    Maintenance,
    /// The task returns true if somebody was at work. Otherwise the failure stands. The end of maintenance has none.
    Waiting(JoinSet<bool>, Option<Failure>),
}

impl Supervisor {
    pub(crate) fn is_in_maintenance(&self) -> bool {
        maintenance::of_module(&self.member.state(), &self.module, unix_ms()).is_some()
    }

    /// Why the application must not be started now. `skcli module restart` overrides that.
    pub(crate) fn why_start_waits(&self) -> Option<String> {
        let has_failed = self
            .suspension
            .start_failed_at
            .is_some_and(|at| at.elapsed() < PACKAGES_MAX);
        if self.restart.is_some() {
            None
        } else if matches!(self.suspension.phase, Phase::Maintenance) {
            Some(format!(
                "the application is not started during maintenance: skcli module maintenance off {}",
                self.module
            ))
        } else if self.retries.recovery.is_paused(monotonic()) {
            Some("waits for its next start".to_owned())
        } else {
            (has_failed && is_updating_packages(self.member.paths.root()))
                .then(|| "the next start waits for the package manager".to_owned())
        }
    }

    /// True while a failure of the application is known, and not acted on.
    pub(crate) fn tolerates_failure(
        &self,
        checks: &crate::agent::checks::runner::CheckRunner,
    ) -> bool {
        self.suspension.has_died
            || !matches!(self.suspension.phase, Phase::Supervising) && checks.any_rule_holds()
    }

    /// Stays true after the maintenance until the application is supervised again.
    pub(crate) fn shows_maintenance(&self) -> bool {
        match self.suspension.phase {
            Phase::Maintenance | Phase::Waiting(_, None) => true,
            Phase::Supervising | Phase::Waiting(_, Some(_)) => false,
        }
    }
}

impl Supervision<'_> {
    /// Call it on each turn, before the checkers run.
    pub(crate) fn follow_maintenance(&mut self, now: Duration) {
        let is_on = self.kept.is_in_maintenance();
        let is_running = self.application.is_running();
        if !is_running {
            self.kept.suspension.has_died = false;
        }
        match self.kept.suspension.phase {
            _ if is_on => self.kept.suspension.phase = Phase::Maintenance,
            _ if !is_running => self.kept.suspension.phase = Phase::Supervising,
            Phase::Maintenance => self.wait(None),
            Phase::Supervising | Phase::Waiting(..) => {}
        }
        self.checks.suspend(self.kept.shows_maintenance(), now);
    }

    /// True if the agent must ignore `end` for now.
    pub(crate) fn defers(&mut self, end: &ScriptEnd) -> bool {
        let is_supervising = matches!(self.kept.suspension.phase, Phase::Supervising)
            && !self.kept.is_in_maintenance();
        match end {
            ScriptEnd::Started => {
                let suspension = &mut self.kept.suspension;
                (
                    suspension.started,
                    suspension.start_failed_at,
                    suspension.grace_until,
                ) = (monotonic(), None, None);
            }
            ScriptEnd::StartFailed(_) => {
                _ = self
                    .kept
                    .suspension
                    .start_failed_at
                    .get_or_insert_with(Instant::now)
            }
            // An application that dies while it starts has not been serving.
            ScriptEnd::Died if self.checks.is_serving() => {
                self.kept.suspension.has_died =
                    !is_supervising || self.inquire(Failure::Death).is_none();
                return self.kept.suspension.has_died;
            }
            ScriptEnd::Died | ScriptEnd::Stopped | ScriptEnd::Changed | ScriptEnd::Elsewhere(_) => {
            }
        }
        false
    }

    /// The failure to act on now.
    pub(super) fn next_failure(&mut self, now: Duration) -> Option<Failure> {
        let suspension = &mut self.kept.suspension;
        let (task, failure) = match &mut suspension.phase {
            Phase::Maintenance => return None,
            Phase::Supervising => {
                return self
                    .due_rule(now)
                    .and_then(|it| self.inquire(it))
                    .map(|it| self.after_grace(it));
            }
            Phase::Waiting(task, failure) => (task, failure),
        };
        let (was_at_work, failure) = (task.try_join_next()?.unwrap_or(false), failure.take());
        suspension.phase = Phase::Supervising;
        if std::mem::take(&mut suspension.has_died) {
            suspension.is_excused = was_at_work;
            return Some(Failure::Death);
        }
        if !was_at_work {
            return failure
                .filter(|_| !self.checks.is_off())
                .map(|it| self.after_grace(it));
        }
        suspension.started = monotonic();
        match failure {
            None => suspension.grace_until = Some(Instant::now() + GRACE),
            Some(_) => self.application.note(
                "a check failed during a package update or a manual restart, and is not counted",
            ),
        }
        self.checks.recheck(now);
        None
    }

    fn after_grace(&mut self, failure: Failure) -> Failure {
        let suspension = &mut self.kept.suspension;
        match failure {
            Failure::Rule(Action::Restart | Action::StopStart | Action::Stop, reason)
                if suspension
                    .grace_until
                    .take()
                    .is_some_and(|it| Instant::now() < it) =>
            {
                suspension.is_excused = true;
                Failure::Rule(Action::Restart, reason)
            }
            Failure::Rule(..) | Failure::Death => failure,
        }
    }

    /// Returns `failure` if nobody can be at work. Otherwise begins to find that out.
    fn inquire(&mut self, failure: Failure) -> Option<Failure> {
        let may_be_explained =
            !self.checks.units().is_empty() || is_updating_packages(self.kept.member.paths.root());
        if !may_be_explained || !self.application.is_running() {
            return Some(failure);
        }
        self.wait(Some(failure));
        None
    }

    fn wait(&mut self, failure: Option<Failure>) {
        let units = CheckedUnits {
            root: self.kept.member.paths.root().to_owned(),
            names: self.checks.units(),
            module: self.kept.module.to_string(),
        };
        let (started, is_known, mut task) = (
            self.kept.suspension.started,
            failure.is_none(),
            JoinSet::new(),
        );
        let workloads = self.application.workloads().clone();
        task.spawn(async move {
            let was_at_work = is_known || units.await_intervention(started).await;
            if was_at_work {
                units.start().await;
            }
            if is_known {
                workloads.resume().await;
            }
            was_at_work
        });
        self.kept.suspension.phase = Phase::Waiting(task, failure);
    }
}
