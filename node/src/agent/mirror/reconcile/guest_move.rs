//! Moves the memory of a guest before its module stops on the primary, and receives it on the standby.
//!
//! A switchover reaches the planner only once the guest has left, so the module serves meanwhile, and a failed move changes nothing.

use std::sync::Arc;

use consensus::state::{Epoch, MirrorRecord, Wanted};
use evidence::Cause;
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use tokio::task::JoinSet;

use super::MirrorAgent;
use crate::agent::SwapRefused;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Running, Stage};
use crate::core::mirror::planner::{MayLead, ScriptActivity};
use crate::core::mirror::stop_order::StopLast;
use crate::modules::workload::departure::Departure;

#[derive(Default)]
pub(super) enum GuestMove {
    #[default]
    Idle,
    Running {
        task: JoinSet<Result<(), String>>,
        is_forced: bool,
    },
    Failed {
        why: String,
        is_forced: bool,
    },
    /// The guest has left, or is to be shut down.
    Over,
}

impl GuestMove {
    /// Returns when a running move ends. Cancel safe.
    pub(super) async fn ended(&mut self) {
        let GuestMove::Running { task, is_forced } = self else {
            return std::future::pending().await;
        };
        *self = match task.join_next().await {
            Some(Ok(Err(why))) => GuestMove::Failed {
                why,
                is_forced: *is_forced,
            },
            _ => GuestMove::Over,
        };
    }
}

impl MirrorAgent {
    fn guest_guard(&self) -> GuestGuard {
        GuestGuard::new(self.cx.member.paths.root(), self.cx.module.as_str())
    }

    fn is_guest_served(&self) -> bool {
        self.role.running() == Running::Leading(Stage::Serving)
            && self.installed.application.is_running()
    }

    /// A guest that has failed must boot.
    fn should_move_guest(&self, epoch: Epoch) -> bool {
        let supervisor = &self.installed.supervisor;
        self.installed.configuration.guest.is_some()
            && !matches!(self.guest_move, GuestMove::Over)
            && !matches!(self.switchover.cause(epoch), Some(Cause::Failure(_)))
            && !supervisor.given_up.is_given_up()
            && !supervisor.reboot.is_wanted()
    }

    /// A start is awaited too, because it may be resuming the guest.
    pub(super) fn guest_delays_switchover(&self, epoch: Epoch) -> bool {
        self.should_move_guest(epoch)
            && (self.is_guest_served()
                || self.installed.application.scripts_under_way() == ScriptActivity::Starting
                || self.has_arriving_guest())
    }

    /// Call it before an orderly stop of the application.
    pub(super) fn guest_delays_stop(&mut self, record: Option<&MirrorRecord>) -> bool {
        if let (GuestMove::Idle, Some(record)) = (&self.guest_move, record)
            && self.should_move_guest(record.epoch)
            && self.is_guest_served()
        {
            self.begin_guest_move(record, true);
        }
        matches!(self.guest_move, GuestMove::Running { .. })
    }

    pub(super) fn follow_guest_move(&mut self, record: Option<&MirrorRecord>) {
        let Some(record) = record.filter(|_| self.is_guest_served()) else {
            self.guest_move = GuestMove::Idle;
            return;
        };
        let is_asked = self.switchover.epoch() == Some(record.epoch);
        match &self.guest_move {
            GuestMove::Idle if is_asked && self.should_move_guest(record.epoch) => {
                self.begin_guest_move(record, false)
            }
            GuestMove::Running {
                is_forced: false, ..
            } if !is_asked => {
                self.switchover.refuse(SwapRefused::GuestStays(
                    "the standby is no longer in sync".to_owned(),
                ));
                // Otherwise the move ends by its deadline.
                let _ = self.guest_guard().set(Flag::Cancel, Some(""));
            }
            GuestMove::Failed {
                why,
                is_forced: true,
            } => {
                self.installed.application.note(&format!(
                    "warning: the guest could not be moved, and shuts down: {why}"
                ));
                self.guest_move = GuestMove::Over;
            }
            GuestMove::Failed {
                why,
                is_forced: false,
            } => {
                let refusal = SwapRefused::GuestStays(why.clone());
                self.installed
                    .application
                    .note(&format!("warning: {refusal}"));
                self.switchover.refuse(refusal);
                self.guest_move = GuestMove::Idle;
            }
            GuestMove::Idle | GuestMove::Running { .. } | GuestMove::Over => {}
        }
    }

    fn begin_guest_move(&mut self, record: &MirrorRecord, is_forced: bool) {
        let (member, module, configuration) = (
            &self.cx.member,
            &self.cx.module,
            &self.installed.configuration,
        );
        let Some((guest, settings)) =
            Guest::of(module.as_str(), configuration).zip(configuration.guest.clone())
        else {
            return;
        };
        let successor = record.peer_of(member.id()).filter(|it| {
            !is_forced
                || configuration.service.failover
                    && record.in_sync.contains(it)
                    && record.wanted_on(*it) == Wanted::Started
                    && !member.consensus.is_draining(*it)
        });
        let mut task = JoinSet::new();
        task.spawn(
            Departure {
                member: Arc::clone(member),
                module: module.clone(),
                guest,
                settings,
                epoch: record.epoch,
                successor,
                is_forced,
            }
            .run(),
        );
        self.guest_move = GuestMove::Running { task, is_forced };
    }

    /// Restarts the application if the role stays here although the guest has left. True if it has begun that.
    pub(super) fn restart_departed_guest(&mut self, goal: Goal) -> bool {
        let is_due = matches!(
            (&self.guest_move, goal),
            (GuestMove::Over, Goal::Lead { .. })
        ) && self.is_guest_served();
        if is_due {
            self.installed.application.stop();
        }
        is_due
    }

    pub(super) fn expect_guest(&self) -> Result<(), String> {
        let would_lead = !self.shutdown.is_asked()
            && self.planner.stop_last() == StopLast::No
            && self.may_lead() != MayLead::No;
        let secondary = self
            .role
            .secondary()
            .filter(|it| would_lead && it.has_session())
            .ok_or("it is not ready to take over")?;
        tokio::task::block_in_place(|| secondary.expect_promotion()).map_err(|it| it.to_string())
    }

    pub(super) fn has_arriving_guest(&self) -> bool {
        self.installed.configuration.guest.is_some() && self.guest_guard().has(Flag::Arriving)
    }

    /// Call it when a mount ends on which such a guest may have its disks open.
    pub(super) fn kill_arriving_guest(&self) {
        if self.has_arriving_guest() {
            self.guest_guard().signal(rustix::process::Signal::KILL);
        }
    }
}
