//! Stops an application that has lost its right to run: on a fenced server, or after its daemon was killed.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::ModuleName;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::life::Life;
use super::runner::Runner;
use super::started::StartedMark;
use super::{Application, KILL_DEADLINE, ScriptEnd, Work};
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::is_promotion_due;
use crate::core::mirror::planner::ScriptActivity;
use crate::member::Member;
use crate::modules::workload::Fence;
use crate::shell::cgroup::CgroupError;
use crate::shell::scripts::{Run, ScriptError, ScriptOutcome};

/// How long a stop script may run when this server has already lost the right to serve.
const FENCED_STOP_DEADLINE: Duration = Duration::from_secs(3);
/// How long that stop script may take in all, including its start on a disk that may hang and its end by force.
const FENCED_STOP_MAX: Duration = Duration::from_secs(5);
/// The arguments of that stop script.
const FENCED_STOP_ARGUMENTS: [&str; 4] = ["force", "PRIM", "STOP", "stop"];
/// The limit of a later run. The next role waits for that, and Docker allows a container 10 s to stop.
const REPEATED_STOP_DEADLINE: Duration = Duration::from_secs(15);
/// The limit of that run for a unit, a container or a virtual machine, while it delays only the resync. systemd allows a unit 90 s.
const MANAGED_STOP_DEADLINE: Duration = Duration::from_secs(120);
/// How often such a run checks whether it delays a promotion.
const PROMOTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns true while the service is down until this server becomes primary.
pub(super) type PromotionCheck = Arc<dyn Fn() -> bool + Send + Sync>;

pub(super) fn promotion_check(member: Arc<Member>, module: ModuleName) -> PromotionCheck {
    Arc::new(move || {
        let (state, has_lease) = (member.state(), member.lease_remaining().is_some());
        let record = state.modules.get(&module);
        record.is_some_and(|record| is_promotion_due(record, member.id(), has_lease))
    })
}

/// Judges a run of `stop_prim force`.
fn has_succeeded(run: Result<Run, ScriptError>) -> bool {
    match run {
        Ok(run) => run.outcome.is_success(),
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(error, "stop_prim force");
            false
        }
    }
}

impl Application {
    /// Kills processes that an earlier daemon left running. They serve nobody, because their mount is dead. The stop script then stops
    /// what runs outside the cgroup. In a mirror without files that may still serve, so the script gets the module's own time limit.
    ///
    /// # Errors
    /// A process survives.
    pub(crate) async fn end_leftovers(&self) -> Result<(), CgroupError> {
        let killed = self.kill_rest(KILL_DEADLINE).await;
        self.runner.workloads.reset().await;
        if killed.is_ok() {
            self.runner.workloads.fence(Fence::Forget);
        }
        if !self.is_stop_due() {
            return killed;
        }
        let limit = match self.directories.is_empty() {
            true => Duration::MAX,
            // A shutdown cannot interrupt this run. The start of the module repeats it, with more time.
            false => REPEATED_STOP_DEADLINE,
        };
        self.runner.force_stop(&self.mark, limit).await;
        self.kill_rest(KILL_DEADLINE).await
    }

    /// True when [`Application::end_leftovers`] will run the stop script, which may take minutes.
    pub(crate) fn is_stop_due(&self) -> bool {
        self.mark.is_set()
    }

    /// True when the application should not run on this server, but may, because its stop script has failed.
    pub(crate) fn has_stop_failed(&self) -> bool {
        !matches!(self.state, ScriptState::Alone | ScriptState::Prim)
            && self.scripts_under_way() != ScriptActivity::Stopping
            && self.mark.is_set()
    }

    /// Ends the application now, whatever scripts run. Then the stop script gets a moment, for processes outside the cgroup.
    /// True if [`Application::repeat_stop`] is due.
    pub(crate) async fn kill(&mut self) -> bool {
        self.abandon();
        self.state = ScriptState::Wait;
        self.renew_helpers();
        self.runner.kill_application().await;
        // `kill_rest` waits for the processes, and reports those that survive.
        let _ = self.runner.workloads.kill(Duration::ZERO).await;
        self.runner.workloads.reset().await;
        let Some(user) = &self.runner.user else {
            self.mark.clear();
            return false;
        };
        let run = self.stop_fenced().await;
        let has_timed_out =
            matches!(&run, Some(Ok(run)) if matches!(run.outcome, ScriptOutcome::TimedOut));
        if has_timed_out && user.force_stop_timeout > FENCED_STOP_DEADLINE {
            return true;
        }
        self.runner
            .record_stop(&self.mark, run.is_some_and(has_succeeded));
        false
    }

    /// Runs the stop script again after the fencing, which cannot wait for a slow container engine. This must precede the next mount, in
    /// which the script could read the PID files of the other server.
    pub(crate) fn repeat_stop(&mut self) {
        let (runner, mark) = (self.runner.clone(), self.mark.clone());
        runner.note("warning: stop_prim force timed out during fencing; running it again");
        self.begin(Work::Stop, async move {
            runner.stop_before_role(&mark).await;
            runner.kill().await;
            (ScriptEnd::Changed, Life::Unwatched)
        });
    }

    /// Runs the stop script on a thread of its own, because a disk that hangs may keep the script from starting. The agent then leaves the
    /// thread behind and takes the next steps. The result is `None` in that case.
    async fn stop_fenced(&self) -> Option<Result<Run, ScriptError>> {
        let (scripts, runtime) = (Arc::clone(&self.runner.scripts), Handle::current());
        let forced = tokio::task::spawn_blocking(move || {
            runtime.block_on(scripts.run("stop_prim", &FENCED_STOP_ARGUMENTS, FENCED_STOP_DEADLINE))
        });
        match tokio::time::timeout(FENCED_STOP_MAX, forced).await {
            Ok(Ok(run)) => return Some(run),
            Ok(Err(error)) => tracing::error!(%error, "stop_prim force"),
            Err(_elapsed) => {
                tracing::warn!(
                    "stop_prim force could not start or did not finish: killing the remaining processes"
                )
            }
        }
        None
    }

    /// Kills the remaining processes, without the stop script, and waits for their end.
    pub(crate) async fn kill_rest(&self, deadline: Duration) -> Result<(), CgroupError> {
        let (scripts, units) = tokio::join!(
            self.runner.scripts.cgroup().kill(deadline),
            self.runner.workloads.kill(deadline)
        );
        scripts.and(units)
    }
}

impl Runner {
    /// Runs `stop_prim force` while the next role waits for it.
    pub(super) async fn stop_before_role(&self, mark: &StartedMark) {
        if !self.uses_manager {
            return self.force_stop(mark, REPEATED_STOP_DEADLINE).await;
        }
        tokio::select! {
            () = self.force_stop(mark, MANAGED_STOP_DEADLINE) => {}
            () = self.promotion_overdue() => {
                self.kill().await;
                self.record_stop(mark, false);
            }
        }
    }

    /// Returns when a promotion is due, but not before [`REPEATED_STOP_DEADLINE`]. Two checks in a row must agree, because a server that
    /// reconnects can get its lease before it learns of the failover.
    async fn promotion_overdue(&self) {
        sleep(REPEATED_STOP_DEADLINE - PROMOTION_CHECK_INTERVAL).await;
        loop {
            let was_due = (self.is_promotion_due)();
            sleep(PROMOTION_CHECK_INTERVAL).await;
            if was_due && (self.is_promotion_due)() {
                return;
            }
        }
    }

    /// Runs `stop_prim force` for `forcestoptimeout`, but no longer than `limit`.
    async fn force_stop(&self, mark: &StartedMark, limit: Duration) {
        let Some(user) = &self.user else {
            return mark.clear();
        };
        let limit = limit.min(user.force_stop_timeout);
        let run = self.scripts.run("stop_prim", &FENCED_STOP_ARGUMENTS, limit);
        self.record_stop(mark, has_succeeded(run.await));
    }

    /// Only a stop that has succeeded clears the mark.
    pub(super) fn record_stop(&self, mark: &StartedMark, has_stopped: bool) {
        if has_stopped {
            mark.clear();
        } else if mark.is_set() {
            let message = "stop_prim force failed or timed out: a unit or a container of the application may still run on this server; stop it manually";
            tracing::error!(module = %self.scripts.module(), "{message}");
            self.note(&format!("error: {message}"));
        }
    }
}
