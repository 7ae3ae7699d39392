//! `exclusive`: a server runs one application of a group at most.
//!
//! The cluster names a successor for every primary that is lost, and that successor may then have the only whole copy. So a server that
//! refuses keeps the role and mounts its copy, without addresses and without the application. It can then bring the other server up to
//! date, and hand the role to it.

use consensus::state::{Epoch, ModuleName};
use module::Service;

use super::context::Context;
use super::installed::Installed;
use crate::core::mirror::plan::{Running, Stage};
use crate::modules::exclusive_locks::{ExclusiveGuard, Purpose};

/// The place of one module in its group.
#[derive(Default)]
pub(super) struct ExclusiveGroup {
    lock: Option<ExclusiveGuard>,
    /// The last tenure in which another module had the lock.
    refused_at: Option<Epoch>,
}

impl ExclusiveGroup {
    /// Holds the lock of the group for as long as the application may run here.
    pub(super) fn follow(&mut self, cx: &Context, service: &Service, running: Running) {
        let may_run = matches!(running, Running::Leading(Stage::Reachable | Stage::Serving));
        let group = group_of(service).filter(|_| may_run);
        if self.lock.as_ref().map(|lock| lock.purpose()) != group.as_ref() {
            self.lock = group.and_then(|group| cx.member.exclusive_locks.share(group, &cx.module));
        }
    }

    /// False when the application must not start in this `tenure`, because another one of its group runs here.
    pub(super) fn lock(
        &mut self,
        cx: &Context,
        installed: &Installed,
        tenure: Option<Epoch>,
    ) -> bool {
        let Some(group) = group_of(installed.service()) else {
            return true;
        };
        self.lock = cx.member.exclusive_locks.take(group, &cx.module);
        if self.refused_at != tenure
            && let Some(other) = self.excluded_by(cx, installed.service())
        {
            self.refused_at = tenure;
            let refusal = format!(
                "the application does not start, because {other} of the same exclusive group runs here"
            );
            tracing::warn!(module = %cx.module, "{refusal}");
            installed.application.note(&format!("warning: {refusal}"));
        }
        self.lock.is_some()
    }

    /// The module that keeps this one from running here.
    pub(super) fn excluded_by(&self, cx: &Context, service: &Service) -> Option<ModuleName> {
        let group = group_of(service).filter(|_| self.lock.is_none())?;
        cx.member.exclusive_locks.holder(&group)
    }
}

fn group_of(service: &Service) -> Option<Purpose> {
    service.exclusive.clone().map(Purpose::Group)
}
