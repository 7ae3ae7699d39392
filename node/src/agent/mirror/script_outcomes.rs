//! The agent's reactions to the end of a script, or of the application itself.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::Command;
use consensus::state::command::ApplicationStarted;

use super::script_states::leading_state;
use super::{MirrorAgent, Role};
use crate::agent::app::scripts::ScriptEnd;
use crate::agent::app::supervisor::Supervision;
use crate::core::mirror::plan::Stage;
use crate::core::mirror::planner::STEP_RETRY;

/// Outlasts an election with the widest lease, because applications start just when the cluster has lost a member or has booted.
const TELLING_DEADLINE: Duration = Duration::from_secs(30);

impl MirrorAgent {
    pub(super) fn start_application(&mut self) -> anyhow::Result<()> {
        self.hand_over.stop_began = None;
        let state = leading_state(self.record().as_ref());
        self.installed.application.start(state);
        Ok(())
    }

    /// Ends a start script that is under way, because the module is to stop.
    pub(super) fn end_start(&mut self) {
        match &self.local {
            Role::Primary(_) => self.installed.application.stop(),
            Role::Secondary(_) | Role::Nothing => {
                self.installed.application.poststop();
            }
        }
        tracing::info!(module = %self.module, "the module is to stop: ending its start script");
    }

    pub(super) fn stop_application(&mut self) -> anyhow::Result<()> {
        self.hand_over
            .stop_began
            .get_or_insert_with(tokio::time::Instant::now);
        self.installed.application.stop();
        Ok(())
    }

    pub(crate) fn supervision(&mut self) -> Supervision<'_> {
        Supervision {
            kept: &mut self.supervisor,
            application: &mut self.installed.application,
            checks: &mut self.installed.checks,
            service: &self.installed.configuration.service,
        }
    }

    pub(crate) fn on_script_end(&mut self, end: ScriptEnd) {
        if self.supervision().on_script_end(&end) {
            self.pause(STEP_RETRY);
        }
        let stage = match end {
            ScriptEnd::Started => {
                self.tell_started();
                Stage::Serving
            }
            ScriptEnd::Stopped => Stage::Reachable,
            ScriptEnd::StartFailed(_)
            | ScriptEnd::Changed
            | ScriptEnd::Died
            | ScriptEnd::Elsewhere(_) => return,
        };
        if let Role::Primary(leading) = &mut self.local {
            leading.set_stage(stage);
        }
    }

    /// Records when the application started. The history then shows what a change of roles cost, and the next module may go home.
    fn tell_started(&mut self) {
        let Some(since) = self.becoming_since.take() else {
            return;
        };
        let (Some(epoch), member) = (self.planner.led_at(), Arc::clone(&self.member)) else {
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
            if let Err(error) = member.consensus.propose(proposal, TELLING_DEADLINE).await {
                tracing::info!(%error, "the start of the application is not on record");
            }
        });
    }
}
