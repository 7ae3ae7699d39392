//! The scripts that belong to the state of the module on this server, not to the application alone.

use std::time::Duration;

use consensus::state::MirrorRecord;

use super::Role;
use super::context::Context;
use super::copy::cover::Uncovered;
use super::copy::directories::Directories;
use super::copy::health::CopyHealth;
use super::installed::Installed;
use crate::agent::app::scripts::Application;
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::Stage;

/// A role change interrupts a repeated `prestart` of this age. It may hang, for example on the read-only directory of a secondary.
const PRESTART_GRACE: Duration = Duration::from_secs(5);

/// Runs the scripts for the module's state on this server; true when the next step must wait for them.
pub(super) fn run(
    cx: &Context,
    application: &mut Application,
    directories: &mut Directories,
    role: &Role,
    record: Option<&MirrorRecord>,
    goal: Goal,
) -> bool {
    let is_second = record
        .and_then(|record| record.primary)
        .is_some_and(|primary| primary != cx.me() && goal == Goal::Follow);
    match role {
        Role::Nothing => match goal {
            Goal::Follow | Goal::Lead { .. } => {
                application.state() == ScriptState::Stop && application.prestart()
            }
            Goal::Down => {
                directories.set_checked(false);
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
        Role::Primary(primary) => {
            if primary.stage() == Stage::Serving && matches!(goal, Goal::Lead { .. }) {
                application.change_beside(leading_state(record));
            }
            false
        }
    }
}

/// True while the next role must wait for a repeated `prestart`. Otherwise the script would be killed halfway, only to run again.
pub(super) fn awaits_prestart(application: &Application, role: &Role, goal: Goal) -> bool {
    let age = application.repeated_prestart_age();
    !role.is_primary()
        && matches!(goal, Goal::Follow | Goal::Lead { .. })
        && age.is_some_and(|age| age < PRESTART_GRACE)
}

/// Looks after the helpers while no step is due; true when `prestart` has begun again. `may_wait_for_them`: a `wait` rule keeps this primary
/// from mounting.
pub(super) async fn tend_helpers(
    application: &mut Application,
    directories: &mut Directories,
    role: &Role,
    goal: Goal,
    may_wait_for_them: bool,
) -> bool {
    let has_started = application.state() != ScriptState::Stop && !application.is_busy();
    if !has_started || !matches!(goal, Goal::Follow | Goal::Lead { .. }) {
        return false;
    }
    match role {
        Role::Primary(_) => false,
        Role::Secondary(_) => application.revive_helpers(),
        Role::Nothing if directories.is_checked() && may_wait_for_them => {
            directories.set_was_covered(false);
            // `prestart` is promised a directory that it can write to.
            if application.must_revive_helpers() {
                directories.uncover(Uncovered::ForScript).await;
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
pub(super) fn tell_replication(
    installed: &mut Installed,
    health: &CopyHealth,
    record: &MirrorRecord,
) {
    let has_role = installed.checks.moment().calls_for(module::When::Both);
    if !has_role || !installed.configuration.rfs.calls_scripts {
        return;
    }
    let [in_sync, out_of_sync, failed] = module::REPLICATION_SCRIPTS;
    let script = if health.is_degraded() || health.has_resync_failed(record) {
        failed
    } else if record.in_sync.len() >= 2 {
        in_sync
    } else {
        out_of_sync
    };
    installed.application.tell_replication(script);
}

/// The name that scripts get for the state of a primary.
pub(super) fn leading_state(record: Option<&MirrorRecord>) -> ScriptState {
    if record.is_some_and(|record| record.in_sync.len() >= 2) {
        ScriptState::Prim
    } else {
        ScriptState::Alone
    }
}
