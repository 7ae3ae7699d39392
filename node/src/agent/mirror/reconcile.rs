//! The agent looks at the situation, asks its planner for the next step, and does it.

use std::time::Duration;

use consensus::state::MirrorRecord;
use fs_mirror::tick::until_tick;
use tokio::time::Instant;

use super::{MirrorAgent, Role};
use crate::agent::SCRIPTS_LOOK;
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::failed_copy::Failures;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::Step;
use crate::core::mirror::planner::{AgentRequests, Next, View};
use crate::core::mirror::stop_order::StopLast;

/// The agent looks again after this time at the latest.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl MirrorAgent {
    /// The time, as the planner counts it.
    pub(crate) fn now(&self) -> Duration {
        self.born_at.elapsed()
    }

    /// Nothing but fencing is done before `pause` has passed.
    pub(crate) fn pause(&mut self, pause: Duration) {
        self.planner.pause(self.now(), pause);
    }

    pub(crate) fn view<'a>(
        &self,
        record: Option<&'a MirrorRecord>,
        failures: &'a Failures,
    ) -> View<'a> {
        let application = &self.installed.application;
        View {
            now: self.now(),
            record,
            standing: self.standing(),
            has_lease: self.member.lease_remaining().is_some(),
            lease_length: self.member.lease_length(),
            running: self.local.running(),
            scripts: application.scripts_under_way(),
            asked: AgentRequests {
                swap_at: self.swap.as_ref().map(|(epoch, _)| *epoch),
                is_leaving: self.leaving.is_some() || self.supervisor.reboot.is_wanted(),
                is_leave_overdue: self.is_leave_overdue,
                may_lead: self.may_lead(),
                keeps_role: self.keeps_role(),
                has_given_up: self.supervisor.given_up.is_unrecorded(),
            },
            failures,
            is_prepared: self.is_directory_checked && application.state() != ScriptState::Stop,
            has_lost_mount: match &self.local {
                Role::Primary(leading) => leading.has_lost_mount(),
                Role::Secondary(secondary) => secondary.has_lost_mount(),
                Role::Nothing => false,
            },
            has_tenure_ended: match &self.local {
                Role::Primary(leading) => leading.has_peer_sync_ended(),
                Role::Secondary(_) | Role::Nothing => false,
            },
        }
    }

    pub(crate) fn look(&mut self, view: &View<'_>) -> Goal {
        let (had_right, was_told) = (!self.planner.is_right_lost(), self.planner.stop_last());
        let goal = self.planner.look(view);
        self.prestart_look.follow(goal);
        if had_right && self.planner.is_right_lost() {
            tracing::warn!(module = %self.module, "no lease from a majority: nothing is served until it returns");
        }
        if was_told != StopLast::No && self.planner.stop_last() == StopLast::No {
            self.forget_stop_last();
        }
        goal
    }

    /// Does one thing; true when the situation should be looked at again at once.
    pub(super) async fn act(&mut self, view: &View<'_>, goal: Goal) -> bool {
        match self.planner.next(view, goal) {
            Next::Wait => self.tend_helpers(goal).await,
            Next::EndStart => {
                self.end_start();
                true
            }
            Next::Rest => {
                self.rest().await;
                false
            }
            Next::Prepare => {
                self.was_covered = false;
                if self.looks_before_prestart(view.record, goal).await {
                    return false;
                }
                self.run_state_scripts(view.record, goal) || self.is_directory_free(goal).await
            }
            Next::TakeOver { epoch } => self.propose_take_over(epoch).await,
            Next::LeaveCopy { epoch, failure } => self.leave_failed_disk(epoch, &failure).await,
            Next::AtOnce(step) => {
                self.is_directory_checked &= !view.has_lost_mount;
                tracing::info!(module = %self.module, ?goal, ?step, "next step, at once");
                self.perform(step).await
            }
            Next::InOrder(_) if self.run_state_scripts(view.record, goal) => true,
            Next::InOrder(Some(Step::StartApplication)) if self.reconfiguring.awaits_scripts() => {
                self.pause(SCRIPTS_LOOK);
                false
            }
            Next::InOrder(Some(Step::AddAddresses)) if !self.take_seat() => false,
            Next::InOrder(Some(step)) => {
                tracing::info!(module = %self.module, ?goal, ?step, "next step");
                self.perform(step).await
            }
            Next::InOrder(None) => {
                // The step that failed before is not needed any more.
                self.report.send_modify(|report| report.trouble = None);
                self.tend_helpers(goal).await
            }
        }
    }

    /// Answers the caller that asked this server to leave. False while a last script runs, or when nobody waits for the answer any more.
    pub(super) fn says_that_it_left(&mut self) -> bool {
        if !self.is_at_rest() {
            return false;
        }
        self.leaving
            .take()
            .is_some_and(|done| done.send(()).is_ok())
    }

    /// When to look again although no event came.
    pub(crate) fn wake_at(&self, view: &View<'_>) -> Instant {
        let now = Instant::now();
        let lease_ends = self.member.lease_remaining().map(|left| now + left);
        if view.has_lease && lease_ends.is_none() {
            // The lease has run out during this look.
            return now;
        }
        let early_ends = self.early.as_ref().map(|early| early.until);
        let of_planner = self.planner.wake_at(self.member.lease_length());
        of_planner
            .chain(self.installed.checks.look_again_at())
            .map(|at| self.born_at + at)
            .chain(lease_ends)
            .chain(early_ends)
            .filter(|at| *at > now)
            .fold(now + until_tick(LOOK_EVERY), Instant::min)
    }
}
