//! The agent's reactions to the end of a script, or of the application itself.

use consensus::state::command::{ApplicationStarted, SetWanted};
use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Command, MirrorRecord, Wanted};
use futures_util::FutureExt;

use super::requests::{RestartRefused, answer};
use super::script_states::leading_state;
use super::scripts::ScriptEnd;
use super::{Agent, Local, PROPOSAL_DEADLINE, STEP_RETRY};
use crate::core::deaths::{DeathResponse, Limit};
use crate::core::given_up::Follows;
use crate::core::plan::Stage;

/// Starts that may fail before the module stops on this server.
const START_FAILURES_MAX: u32 = 3;
/// The words before the reason why a module was given up, and behind it.
const GIVEN_UP: &str = "stopped on this server: ";
const WAY_OUT: &str = "; mend that, then type: ";

impl Agent {
    pub(super) fn start_application(&mut self) -> anyhow::Result<()> {
        let state = leading_state(self.record().as_ref());
        self.installed.application.start(state);
        Ok(())
    }

    /// Ends a start script that is under way, because the module is to stop.
    pub(super) fn end_start(&mut self) {
        match &self.local {
            Local::Leading(_) => self.installed.application.stop(),
            Local::Following(_) | Local::Nothing => {
                self.installed.application.poststop();
            }
        }
        tracing::info!(module = %self.module, "the module is to stop: ending its start script");
    }

    pub(super) fn stop_application(&mut self) -> anyhow::Result<()> {
        self.installed.application.stop();
        Ok(())
    }

    pub(super) fn on_script_end(&mut self, end: ScriptEnd) {
        match end {
            ScriptEnd::Started => {
                self.start_failures = 0;
                self.say_of_application(None);
                if let Local::Leading(leading) = &mut self.local {
                    leading.set_stage(Stage::Serving);
                }
                self.tell_started();
                self.answer_restart(Ok(()));
            }
            ScriptEnd::StartFailed(why) => self.on_start_failed(&why),
            ScriptEnd::Stopped => {
                if let Local::Leading(leading) = &mut self.local {
                    leading.set_stage(Stage::Reachable);
                }
            }
            ScriptEnd::Changed => {}
            ScriptEnd::Died => self.on_death(),
            ScriptEnd::Elsewhere(said) => {
                tracing::info!(module = %self.module, "{said}");
                self.installed.application.note(&said);
            }
        }
    }

    /// Starts an application that has died again.
    fn on_death(&mut self) {
        let because = "the application has ended by itself";
        if self.count_failure(because, "it is started again") {
            self.installed.application.expect_life(true);
            self.installed.application.stop();
            self.pause(STEP_RETRY);
        }
    }

    /// `maxloop` and `loop_interval`.
    pub(super) fn limit(&self) -> Limit {
        Limit::of(&self.installed.configuration.service)
    }

    /// Counts a failure of the application, and says that `consequence` follows. After too many failures the module stops on this server
    /// instead, so that the other one can lead; then the answer is false.
    pub(super) fn count_failure(&mut self, because: &str, consequence: &str) -> bool {
        let limit = self.limit();
        let within = in_words(limit.within);
        let said = match self.deaths.on_death(limit) {
            DeathResponse::Restart { number: 0 } => format!("{because}: {consequence}"),
            DeathResponse::Restart { number } => format!(
                "{because}: {consequence}, failure {number} of {} within {within}",
                limit.restarts_max
            ),
            DeathResponse::Stop { deaths } => {
                let why = format!(
                    "{because}; that was failure {deaths} within {within}, more than maxloop=\"{}\" allows",
                    limit.restarts_max
                );
                self.answer_restart(Err(RestartRefused::Failed));
                self.installed.application.stop();
                self.give_up(&why);
                return false;
            }
        };
        tracing::error!(module = %self.module, "{said}");
        self.installed.application.note(&said);
        self.say_of_application(Some(said));
        true
    }

    /// Tries again a few times, then stops the module here, so that the other server can lead.
    fn on_start_failed(&mut self, why: &str) {
        self.start_failures += 1;
        tracing::error!(module = %self.module, failures = self.start_failures, "start_prim failed: {why}");
        self.say_of_application(Some(format!("start_prim failed: {why}")));
        self.answer_restart(Err(RestartRefused::Failed));
        self.installed.application.stop();
        self.pause(STEP_RETRY);
        if self.start_failures >= START_FAILURES_MAX {
            self.start_failures = 0;
            self.give_up(&format!(
                "start_prim failed {START_FAILURES_MAX} times in a row, the last time: {why}"
            ));
        }
    }

    /// Stops the module on this server, for a reason that stays until an operator starts it again.
    pub(super) fn give_up(&mut self, why: &str) {
        self.given_up.begin();
        let said = format!(
            "{GIVEN_UP}{why}{WAY_OUT}skcli module start -m {} --server {}",
            self.module,
            self.member.name()
        );
        tracing::error!(module = %self.module, "{said}");
        self.installed.application.note(&said);
        self.deaths.give_up(&said);
        self.say_of_application(Some(said));
    }

    /// Follows what operators want here. A module that was given up stays so, with its reason, until somebody starts it again.
    pub(super) fn watch_wanted(&mut self, record: Option<&MirrorRecord>) {
        let ended = self.stop_proposed.take_if(|task| task.is_finished());
        if ended
            .and_then(FutureExt::now_or_never)
            .is_some_and(|end| end.unwrap_or(false))
        {
            self.given_up.on_recorded();
            self.deaths.note_recorded();
        }
        let wanted = record.map(|record| record.wanted_on(self.member.id()));
        let is_first = !std::mem::replace(&mut self.has_seen_record, wanted.is_some());
        match self.given_up.look(wanted) {
            Follows::Nothing => {}
            Follows::Propose => self.propose_stop(),
            Follows::Noted => self.deaths.note_recorded(),
            Follows::StartedAgain => {
                self.deaths.forget();
                self.installed.application.expect_life(false);
                self.say_of_application(None);
            }
        }
        if is_first && self.given_up.is_given_up() {
            self.say_of_application(self.deaths.given_up().map(str::to_owned));
        }
    }

    /// Proposes to stop the module here, unless that is under way. Without a majority the next look proposes it again.
    fn propose_stop(&mut self) {
        if self.stop_proposed.is_some() {
            return;
        }
        let member = Arc::clone(&self.member);
        let command = Command::SetWanted(SetWanted {
            module: self.module.clone(),
            server: member.id(),
            wanted: Wanted::Stopped,
        });
        let said = self.deaths.given_up().unwrap_or_default();
        let why = said.strip_prefix(GIVEN_UP).unwrap_or(said);
        let why = why.split(WAY_OUT).next().unwrap_or(why);
        let proposal = member.proposal(command, why);
        self.stop_proposed = Some(tokio::spawn(async move {
            let consensus = &member.consensus;
            let proposed =
                consensus.propose_and_apply(proposal, PROPOSAL_DEADLINE, PROPOSAL_DEADLINE);
            match proposed.await {
                Ok((_, applied)) => applied.is_some(),
                Err(error) => {
                    tracing::info!(%error, "the cluster does not know yet that the module is stopped here");
                    false
                }
            }
        }));
    }

    pub(super) fn say_of_application(&self, trouble: Option<String>) {
        self.report
            .send_modify(|report| report.application_trouble = trouble);
    }

    /// Records when the application started, so that the history shows what a change of roles cost; nothing depends on it.
    fn tell_started(&mut self) {
        let Some(since) = self.becoming_since.take() else {
            return;
        };
        let (Some(epoch), member) = (self.brain.led_at(), Arc::clone(&self.member)) else {
            return;
        };
        let command = Command::ApplicationStarted(ApplicationStarted {
            module: self.module.clone(),
            epoch,
            server: member.id(),
            after_ms: u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX),
        });
        let proposal = member.proposal(command, "start_prim has ended well");
        tokio::spawn(async move {
            if let Err(error) = member.consensus.propose(proposal, PROPOSAL_DEADLINE).await {
                tracing::debug!(%error, "the start of the application is not on record");
            }
        });
    }

    pub(super) fn answer_restart(&mut self, result: Result<(), RestartRefused>) {
        if let Some(done) = self.restart.take() {
            answer(done, result);
        }
    }
}

/// The time in the largest unit that fits it.
fn in_words(time: Duration) -> String {
    match time.as_secs() {
        seconds if seconds.is_multiple_of(3600) => format!("{} h", seconds / 3600),
        seconds if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        seconds => format!("{seconds} s"),
    }
}
