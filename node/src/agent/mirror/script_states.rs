//! The scripts that belong to the state of the module on this server, not to the application alone.

use consensus::state::MirrorRecord;

use super::{MirrorAgent, Role};
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Stage, Step};
use crate::core::mirror::planner::MayLead;

impl MirrorAgent {
    /// Runs the scripts for the module's state on this server; true when the next step must wait for them.
    pub(super) fn run_state_scripts(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        if self.is_leave_overdue {
            return false;
        }
        let me = self.member.id();
        let application = &mut self.installed.application;
        let is_second = record
            .and_then(|record| record.primary)
            .is_some_and(|primary| primary != me && goal == Goal::Follow);
        match &self.local {
            Role::Nothing => match goal {
                Goal::Follow | Goal::Lead { .. } => {
                    application.state() == ScriptState::Stop && application.prestart()
                }
                Goal::Down => {
                    self.is_directory_checked = false;
                    application.poststop()
                }
                Goal::HandOver { .. } | Goal::Fence => false,
            },
            Role::Secondary(_) if is_second => {
                application.change_beside(ScriptState::Second);
                false
            }
            Role::Secondary(_) => {
                let is_urgent = goal != Goal::Down;
                application.state() == ScriptState::Second && application.leave_second(is_urgent)
            }
            Role::Primary(leading) => {
                if leading.stage() == Stage::Serving && matches!(goal, Goal::Lead { .. }) {
                    application.change_beside(leading_state(record));
                }
                false
            }
        }
    }

    /// Keeps helpers and asked scripts away from the bare directory, from a step that changes the mount until one covers it again.
    pub(super) async fn hold_helpers_for(&mut self, step: Step) {
        if changes_mount(step) {
            self.end_asked_scripts().await;
            self.installed.application.hold_helpers().await;
        }
    }

    /// Lets the helpers go on if `step` has covered the directory. A script that was asked meanwhile may hold the bare one.
    pub(super) async fn release_helpers_after(&self, step: Step) {
        if changes_mount(step) && !matches!(self.local, Role::Nothing) {
            self.end_asked_scripts().await;
            self.installed.application.release_helpers();
        }
    }

    /// True while a `wait` rule keeps this primary from mounting. Whatever the rule names may depend on a helper.
    pub(super) fn may_wait_for_helpers(&self, goal: Goal) -> bool {
        matches!(goal, Goal::Lead { .. }) && self.may_lead() == MayLead::Undecided
    }

    /// Looks after the helpers while no step is due; true when `prestart` has begun again.
    pub(super) async fn tend_helpers(&mut self, goal: Goal) -> bool {
        let are_needed = self.is_directory_checked && self.may_wait_for_helpers(goal);
        let application = &mut self.installed.application;
        let has_started = application.state() != ScriptState::Stop && !application.is_busy();
        if !has_started || !matches!(goal, Goal::Follow | Goal::Lead { .. }) {
            return false;
        }
        match self.local {
            Role::Primary(_) => false,
            Role::Secondary(_) => application.revive_helpers(),
            Role::Nothing if are_needed => {
                self.was_covered = false;
                // `prestart` is promised a directory that it can write to.
                if application.must_revive_helpers() {
                    self.cover.take_off().await;
                }
                application.release_helpers();
                application.revive_helpers()
            }
            Role::Nothing => {
                application.hold_helpers().await;
                false
            }
        }
    }

    /// Runs the script of `<rfs scripts="on">` that is due, once the start scripts of a role have ended.
    pub(crate) fn tell_replication(&mut self, record: &MirrorRecord) {
        let has_role = self.installed.checks.moment().calls_for(module::When::Both);
        if !has_role || !self.installed.configuration.rfs.calls_scripts {
            return;
        }
        let [in_sync, out_of_sync, failed] = module::REPLICATION_SCRIPTS;
        let script = if self.is_degraded() || self.has_resync_failed(record) {
            failed
        } else if record.in_sync.len() >= 2 {
            in_sync
        } else {
            out_of_sync
        };
        self.installed.application.tell_replication(script);
    }

    /// True when the last script of a module that has stopped here has run; otherwise starts it.
    pub(crate) fn is_at_rest(&mut self) -> bool {
        if self.is_leave_overdue {
            return true;
        }
        !self.installed.application.poststop()
    }
}

fn changes_mount(step: Step) -> bool {
    matches!(
        step,
        Step::StartFollowing
            | Step::StopFollowing
            | Step::MountPrimary { .. }
            | Step::DrainAndUnmount
    )
}

/// The name that scripts get for the state of a primary.
pub(crate) fn leading_state(record: Option<&MirrorRecord>) -> ScriptState {
    if record.is_some_and(|record| record.in_sync.len() >= 2) {
        ScriptState::Prim
    } else {
        ScriptState::Alone
    }
}
