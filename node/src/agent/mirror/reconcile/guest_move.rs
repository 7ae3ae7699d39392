//! Moves the memory of a guest before its module stops on the primary, and receives it on the standby.
//!
//! A switchover reaches the planner only once the guest has left, so the module serves meanwhile, and a failed move changes nothing.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Epoch, MirrorRecord, Wanted};
use evidence::Cause;
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::MirrorAgent;
use crate::agent::SwapRefused;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Running, Stage};
use crate::core::mirror::planner::{MayLead, ScriptActivity};
use crate::core::mirror::stop_order::StopLast;
use crate::modules::workload::departure::Departure;

/// A daemon that stops waits 300 s for its modules. A guest that has not left by this time can still shut down.
const MOVE_AT_SHUTDOWN_MAX: Duration = Duration::from_secs(170);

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
        match (&self.guest_move, record) {
            (GuestMove::Idle, Some(record))
                if self.should_move_guest(record.epoch) && self.is_guest_served() =>
            {
                self.begin_guest_move(record, true)
            }
            // It begins again, with the deadline of a shutdown.
            (
                GuestMove::Running {
                    is_forced: false, ..
                },
                _,
            ) if self.shutdown.is_asked() => self.cancel_guest_move(),
            (GuestMove::Failed { why, .. }, _) => self.installed.application.note(&format!(
                "warning: the guest could not be moved, and shuts down: {why}"
            )),
            _ => {}
        }
        self.is_guest_moving()
    }

    pub(super) fn is_guest_moving(&self) -> bool {
        matches!(self.guest_move, GuestMove::Running { .. })
    }

    fn cancel_guest_move(&self) {
        // Otherwise the move ends by its deadline.
        let _ = self.guest_guard().set(Flag::Cancel, Some(""));
    }

    pub(super) fn follow_guest_move(&mut self, record: Option<&MirrorRecord>) {
        // The migration then fails, and the primary keeps the guest.
        if self.role.secondary().is_some() && self.has_arriving_guest() && !self.would_run_guest() {
            self.kill_arriving_guest();
        }
        let Some(record) = record.filter(|_| self.is_guest_served()) else {
            self.guest_move = GuestMove::Idle;
            return;
        };
        let is_asked = self.switchover.epoch() == Some(record.epoch);
        match &self.guest_move {
            // A change of `move` or `movetimeout` applies to the switchover that follows it.
            GuestMove::Idle
                if is_asked
                    && !self.installed.awaits_scripts()
                    && self.should_move_guest(record.epoch) =>
            {
                self.begin_guest_move(record, false)
            }
            GuestMove::Running {
                is_forced: false, ..
            } if !is_asked => {
                self.switchover.refuse(SwapRefused::GuestStays(
                    "the standby is no longer in sync".to_owned(),
                ));
                self.cancel_guest_move();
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
            GuestMove::Idle
            | GuestMove::Running { .. }
            | GuestMove::Failed { .. }
            | GuestMove::Over => {}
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
        let deadline = Instant::now()
            + settings.move_timeout.min(if self.shutdown.is_asked() {
                MOVE_AT_SHUTDOWN_MAX
            } else {
                Duration::MAX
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
                deadline,
            }
            .run(),
        );
        self.guest_move = GuestMove::Running { task, is_forced };
    }

    /// Reacts if the role stays here after all. True if it restarts the application, whose guest has left.
    pub(super) fn keep_guest(&mut self, goal: Goal) -> bool {
        match self.guest_move {
            _ if !matches!(goal, Goal::Lead { .. }) || !self.is_guest_served() => {}
            GuestMove::Running {
                is_forced: true, ..
            } => self.cancel_guest_move(),
            GuestMove::Failed { .. } => self.guest_move = GuestMove::Idle,
            GuestMove::Over => {
                self.installed.application.stop();
                return true;
            }
            GuestMove::Idle | GuestMove::Running { .. } => {}
        }
        false
    }

    fn would_run_guest(&self) -> bool {
        let record = self.cx.record();
        !self.shutdown.is_asked()
            && self.planner.stop_last() == StopLast::No
            && self.may_lead() != MayLead::No
            && self
                .exclusive
                .excluded_by(&self.cx, self.installed.service())
                .is_none()
            && !self.is_held(record.as_ref())
    }

    pub(super) fn expect_guest(&self) -> Result<(), String> {
        let secondary = self
            .role
            .secondary()
            .filter(|it| self.would_run_guest() && it.has_session())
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
