//! What the agent of a farm or light module does about requests, rules, and the end of a script.

use tokio::sync::oneshot;

use super::super::requests::{Request, RestartRefused, answer};
use super::FarmAgent;
use crate::agent::app::scripts::ScriptEnd;
use crate::agent::app::supervisor::{Remedy, Supervision};
use crate::agent::retry::refuse;
use crate::core::farm::plan::AppState;
use crate::core::mirror::planner::STEP_RETRY;

const RESTARTS: &str = "the application is started again";

impl FarmAgent {
    pub(super) fn supervision(&mut self) -> Supervision<'_> {
        Supervision {
            kept: &mut self.supervisor,
            application: &mut self.application,
            checks: &mut self.checks,
            service: &self.configuration.service,
        }
    }

    pub(super) fn on_request(&mut self, request: Request) {
        match request {
            Request::Restart { done, asker } => self.on_restart(done, asker.script()),
            Request::Leave { done } => self.leaving = Some(done),
            Request::LeaveAtOnce { done } => {
                tracing::warn!(module = %self.module, "the application did not stop in time: stopping it by force");
                self.leaving = Some(done);
                self.app_state = AppState::Down;
                self.application.leave_at_once();
            }
            Request::Traffic { is_open } => self.is_opened = is_open,
            Request::SwitchCheckers { is_off } => {
                self.checks.switch(is_off, self.born_at.elapsed())
            }
            Request::CountFailures { counting, done } => {
                answer(done, self.supervision().count(counting))
            }
            Request::Note { text } => self.application.note(&text),
            Request::Swap { .. }
            | Request::StopLast { .. }
            | Request::Session { .. }
            | Request::OpenCopy { .. }
            | Request::ExpectGuest { .. }
            | Request::PackageUpdate { .. } => drop(refuse(request)),
        }
    }

    fn on_restart(
        &mut self,
        done: oneshot::Sender<Result<(), RestartRefused>>,
        script: Option<String>,
    ) {
        if self.report.borrow().start_waits.is_some() {
            self.supervisor.restart = Some(done);
            self.supervision().counts(script, RESTARTS);
            return;
        }
        if self.app_state != AppState::Running || self.application.is_busy() {
            self.supervision().resume(script.is_some());
            return answer(done, Err(RestartRefused::NotServing));
        }
        self.supervisor.restart = Some(done);
        self.supervision().counts(script, RESTARTS);
        self.app_state = AppState::MustStop;
    }

    pub(super) fn on_script_end(&mut self, end: &ScriptEnd) {
        if self.supervision().defers(end) {
            return;
        }
        if self.supervision().on_script_end(end) {
            self.plan.pause(self.born_at.elapsed(), STEP_RETRY);
        }
        match end {
            ScriptEnd::Started => self.app_state = AppState::Running,
            ScriptEnd::Stopped | ScriptEnd::Died | ScriptEnd::StartFailed(_) => {
                self.app_state = AppState::Down;
                self.is_opened = false;
            }
            ScriptEnd::Changed | ScriptEnd::Elsewhere(_) => {}
        }
    }

    /// Does what the first rule says that is due; true when the situation should be looked at again at once.
    pub(super) fn follow_rules(&mut self) -> bool {
        let now = self.born_at.elapsed();
        let Some((remedy, because)) = self.supervision().follow_rule(now) else {
            return false;
        };
        match remedy {
            Remedy::Done => {}
            Remedy::Swap => return false,
            Remedy::Restart => {
                self.supervision().count_failure(&because, RESTARTS);
                self.app_state = AppState::MustStop;
            }
            Remedy::StopStart => {
                self.supervision()
                    .count_failure(&because, "the module stops and starts again");
                self.stops_first = true;
            }
        }
        true
    }

    /// Asks for the reboot that a rule wants; true when the module starts again instead.
    pub(super) fn reboot_once_stopped(&mut self) -> bool {
        self.supervisor.reboot.is_wanted() && self.is_at_rest() && self.supervision().reboot()
    }
}
