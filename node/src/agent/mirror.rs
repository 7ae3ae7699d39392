//! The agent of a mirror module: compares what should run here with what runs, and does the one next step.
//!
//! [`reconcile`] has the agent, its loop and its steps. Every other module is a part of it, which owns the state of one subject and does
//! not know the agent: it gets the [`context`], and whatever else it needs, as arguments.

mod context;
mod copy;
mod exclusive;
mod failback;
mod fencing;
pub(super) mod installed;
mod last_primary;
pub(super) mod primary;
mod reconcile;
mod resources;
mod script_states;
mod shutdown;
mod step_down;
pub(super) mod stop_order;
mod stray_vips;
mod switchover;
mod wait_rules;

use std::sync::Arc;

use consensus::state::ModuleName;
use fs_mirror::SecondaryGroup;
use tokio::sync::{mpsc, watch};

use super::retry::until_ready;
use super::{AskServer, Report, Request};
use crate::core::mirror::plan::Running;
use crate::member::Member;
use copy::boot_start;
pub use copy::boot_start::{CheckStart, StartWarning};
use copy::path_changed::PathChanged;
use installed::Installed;
use primary::role::PrimaryRole;
use reconcile::MirrorAgent;
use step_down::StepDownCheck;

/// Prepares the module and runs its agent; again whenever the path of the copy leads elsewhere.
pub(super) async fn run(
    member: Arc<Member>,
    module: ModuleName,
    ask: AskServer,
    check_start: CheckStart,
    requests: mpsc::Receiver<Request>,
    report: watch::Sender<Report>,
) {
    let mut kept = PathChanged {
        requests,
        report,
        led_at: None,
    };
    loop {
        let attempt = || async {
            let prepared = Installed::prepare(&member, &module, &ask, &kept.report).await;
            if !matches!(prepared, Ok(Some(_))) {
                copy::cover::on_not_ready(&member, &module, prepared.as_ref().err()).await;
            }
            let Err(error) = prepared else {
                return prepared.map_err(drop);
            };
            let way = StepDownCheck {
                member: &member,
                module: &module,
                ask: &ask,
            };
            way.on_failure(error, &kept.report).await;
            Err(())
        };
        let Some(installed) = until_ready(&mut kept.requests, attempt, drop).await else {
            return;
        };
        let checked =
            boot_start::await_check(&member, &module, &check_start, &installed, &mut kept);
        let Some(warning) = checked.await else {
            return;
        };
        kept.report
            .send_modify(|report| (report.trouble, report.keeps_role) = (None, false));
        tracing::info!(module = %module, directories = ?installed.directories(), "module ready on this server");
        let agent =
            MirrorAgent::new(&member, &module, &ask, installed, &kept).with_warning(warning);
        match agent.run(kept.requests).await {
            Some(changed) => kept = changed,
            None => return,
        }
    }
}

/// The part that this server plays for the module.
pub(crate) enum Role {
    Nothing,
    Secondary(SecondaryGroup),
    Primary(PrimaryRole),
}

impl Role {
    fn running(&self) -> Running {
        match self {
            Role::Nothing => Running::Nothing,
            Role::Secondary(_) => Running::Following,
            Role::Primary(primary) => Running::Leading(primary.stage()),
        }
    }

    fn primary(&self) -> Option<&PrimaryRole> {
        match self {
            Role::Primary(primary) => Some(primary),
            Role::Secondary(_) | Role::Nothing => None,
        }
    }

    fn secondary(&self) -> Option<&SecondaryGroup> {
        match self {
            Role::Secondary(secondary) => Some(secondary),
            Role::Primary(_) | Role::Nothing => None,
        }
    }

    fn is_primary(&self) -> bool {
        matches!(self, Role::Primary(_))
    }

    fn is_mounted(&self) -> bool {
        !matches!(self, Role::Nothing)
    }
}
