//! `exclusive`: a server runs one application of a group at most.
//!
//! The cluster names a successor for every primary that is lost, and that successor may then have the only whole copy. So a server that
//! refuses keeps the role and mounts its copy, without addresses and without the application. It can then bring the other server up to
//! date, and hand the role to it.

use consensus::state::{MirrorRecord, ModuleName};
use tokio::sync::oneshot;

use super::MirrorAgent;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Running, Stage};
use crate::modules::exclusive_locks::Purpose;

impl MirrorAgent {
    pub(crate) fn group(&self) -> Option<Purpose> {
        self.installed
            .configuration
            .service
            .exclusive
            .clone()
            .map(Purpose::Group)
    }

    /// Holds the seat of the group for as long as the application may run here.
    pub(super) fn follow_group(&mut self) {
        let may_run = matches!(
            self.local.running(),
            Running::Leading(Stage::Reachable | Stage::Serving)
        );
        let group = self.group().filter(|_| may_run);
        if self.seat.as_ref().map(|seat| seat.purpose()) != group.as_ref() {
            self.seat =
                group.and_then(|group| self.member.exclusive_locks.share(group, &self.module));
        }
    }

    /// False when the application must not start, because another one of its group runs here.
    pub(super) fn take_seat(&mut self) -> bool {
        let Some(group) = self.group() else {
            return true;
        };
        self.seat = self.member.exclusive_locks.take(group, &self.module);
        if self.seat.is_none()
            && self.refused_at != self.planner.led_at()
            && let Some(other) = self.excluded_by()
        {
            self.refused_at = self.planner.led_at();
            let refusal = format!(
                "the application does not start, because {other} of the same exclusive group runs here"
            );
            tracing::warn!(module = %self.module, "{refusal}");
            self.installed
                .application
                .note(&format!("warning: {refusal}"));
        }
        self.seat.is_some()
    }

    /// The module that keeps this one from running here.
    pub(crate) fn excluded_by(&self) -> Option<ModuleName> {
        let group = self.group().filter(|_| self.seat.is_none())?;
        self.member.exclusive_locks.holder(&group)
    }

    /// Asks for a switchover as soon as the other server can run what this one refuses; true when it has asked.
    pub(super) fn pass_on_refused(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let Some((record, other)) = record.zip(self.excluded_by()) else {
            return false;
        };
        let is_due = matches!(goal, Goal::Lead { .. })
            && self.local.running() == Running::Leading(Stage::Mounted)
            && self.swap.is_none()
            && record.in_sync.len() >= 2
            && self
                .other
                .word()
                .is_some_and(|word| word.copy.is_ready && word.excluded_by.is_none());
        if is_due {
            let cause = format!("{other} of the same exclusive group runs here");
            self.supervisor.moves_because = Some((record.epoch, cause));
            self.swap = Some((record.epoch, oneshot::channel().0));
        }
        is_due
    }
}
