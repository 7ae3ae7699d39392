//! Stops an application that has lost its right to run: on a fenced server, or after its daemon was killed.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use super::life::Life;
use super::runner::Runner;
use super::{Application, KILL_DEADLINE, ScriptEnd, Work};
use crate::core::app::script_order::ScriptState;
use crate::shell::cgroup::CgroupError;
use crate::shell::scripts::{Run, ScriptError, ScriptOutcome};

/// How long a stop script may run when this server has already lost the right to serve.
const FENCED_STOP_DEADLINE: Duration = Duration::from_secs(3);
/// How long that stop script may take in all, including its start on a disk that may hang and its end by force.
const FENCED_STOP_MAX: Duration = Duration::from_secs(5);
/// The arguments of that stop script.
const FENCED_STOP_ARGUMENTS: [&str; 4] = ["force", "PRIM", "STOP", "stop"];
/// The limit of its second run. The next role waits for that, and Docker allows a container 10 s to stop.
const REPEATED_STOP_DEADLINE: Duration = Duration::from_secs(15);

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
    /// Kills processes that an earlier daemon left running. They serve nobody, because their mount is dead. In a mirror without
    /// files the stop script then ends what runs outside the cgroup, within the module's own time limit.
    ///
    /// # Errors
    /// A process survives.
    pub(crate) async fn end_leftovers(&self) -> Result<(), CgroupError> {
        let killed = self.kill_rest(KILL_DEADLINE).await;
        self.runner.units.settle().await;
        if killed.is_ok() {
            self.runner.units.forget();
        }
        if !self.is_stop_due() {
            return killed;
        }
        let mut has_stopped = true;
        if let Some(user) = &self.runner.user {
            let (scripts, limit) = (&self.runner.scripts, user.force_stop_timeout);
            let run = scripts
                .run("stop_prim", &FENCED_STOP_ARGUMENTS, limit)
                .await;
            has_stopped = has_succeeded(run);
        }
        self.settle_mark(has_stopped);
        self.kill_rest(KILL_DEADLINE).await
    }

    /// True when [`Application::end_leftovers`] will run the stop script, which may take minutes.
    pub(crate) fn is_stop_due(&self) -> bool {
        self.mark.is_set()
    }

    /// After `stop_prim force`. Unless that has succeeded, the mark stays for the next daemon.
    fn settle_mark(&self, has_stopped: bool) {
        if has_stopped {
            self.mark.clear();
        } else if self.mark.is_set() {
            self.runner.report_failed_stop();
        }
    }

    /// Ends the application now, whatever scripts run. Then the stop script gets a moment, for processes outside the cgroup.
    /// True if the script timed out, so that [`Application::repeat_stop`] is due.
    pub(crate) async fn kill(&mut self) -> bool {
        self.abandon();
        self.state = ScriptState::Wait;
        self.renew_helpers();
        self.runner.kill_application().await;
        // `kill_rest` waits for the processes, and reports those that survive.
        let _ = self.runner.units.kill(Duration::ZERO).await;
        self.runner.units.settle().await;
        if self.runner.user.is_none() {
            self.mark.clear();
            return false;
        }
        let run = self.stop_fenced().await;
        let has_timed_out =
            matches!(&run, Some(Ok(run)) if matches!(run.outcome, ScriptOutcome::TimedOut));
        if !has_timed_out {
            self.settle_mark(run.is_some_and(has_succeeded));
        }
        has_timed_out
    }

    /// Runs the stop script again after the fencing, which cannot wait for a slow container engine. This must precede the next mount, in
    /// which the script could read the PID files of the other server.
    pub(crate) fn repeat_stop(&mut self) {
        let user = self.runner.user.as_ref();
        let limit = user
            .map_or(Duration::ZERO, |user| user.force_stop_timeout)
            .min(REPEATED_STOP_DEADLINE);
        if limit <= FENCED_STOP_DEADLINE {
            // The first run had all the time that the module allows.
            self.runner.report_failed_stop();
            return;
        }

        let (runner, mark) = (self.runner.clone(), self.mark.clone());
        runner.note("warning: stop_prim force timed out during fencing; running it again");
        self.begin(Work::Stop, async move {
            let run = runner
                .scripts
                .run("stop_prim", &FENCED_STOP_ARGUMENTS, limit);
            if has_succeeded(run.await) {
                mark.clear();
            } else {
                runner.report_failed_stop();
            }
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
                tracing::warn!("stop_prim force neither starts nor ends: killing what is left")
            }
        }
        None
    }

    /// Kills the remaining processes, without the stop script, and waits for their end.
    pub(crate) async fn kill_rest(&self, deadline: Duration) -> Result<(), CgroupError> {
        let (scripts, units) = tokio::join!(
            self.runner.scripts.cgroup().kill(deadline),
            self.runner.units.kill(deadline)
        );
        scripts.and(units)
    }
}

impl Runner {
    fn report_failed_stop(&self) {
        let message = "stop_prim force failed or timed out: a unit or a container of the application may still run on this server; stop it manually";
        tracing::error!(module = %self.scripts.module(), "{message}");
        self.note(&format!("error: {message}"));
    }
}
