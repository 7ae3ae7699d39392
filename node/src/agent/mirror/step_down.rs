//! A primary on which the module cannot run for now lets the other server lead.

use std::sync::Arc;

use consensus::state::{Command, Epoch, ModuleName, StepDownReason};
use tokio::sync::watch;

use super::installed::NotReady;
use super::primary::pending_add::PendingAdd;
use crate::agent::PROPOSAL_DEADLINE;
use crate::agent::checks::remote::AskServer;
use crate::agent::report::{CopyReport, Report};
use crate::core::mirror::step_down::{StoppedRole, candidate, proposal, stop};
use crate::member::Member;
use crate::shell::blocking::blocking;

/// The way to the other server of a module.
pub(crate) struct StepDownCheck<'a> {
    pub(crate) member: &'a Arc<Member>,
    pub(crate) module: &'a ModuleName,
    pub(crate) ask: &'a AskServer,
}

impl StepDownCheck<'_> {
    /// Lets the other server lead if it can, because of a process that would write past the mirror.
    pub(super) async fn on_directory_in_use(&self, why: &str) {
        self.propose(StepDownReason::DiskFailed, None, why).await;
    }

    /// Reports why the module cannot run here, then lets the other server lead.
    pub(crate) async fn on_failure(&self, error: NotReady, report: &watch::Sender<Report>) {
        let lacks_copy = matches!(&error, NotReady::Copy(why) if why.lacks_copy());
        let is_of_copy = matches!(&error, NotReady::Copy(_));
        let reason = match &error {
            NotReady::Copy(_) | NotReady::State(_) => StepDownReason::DiskFailed,
            NotReady::Package(_)
            | NotReady::Unfinished(_)
            | NotReady::Address(_)
            | NotReady::Cgroup(_)
            | NotReady::Boot(_) => StepDownReason::ApplicationFailed,
        };
        let why = format!("{:#}", anyhow::Error::new(error));
        if report.borrow().trouble.as_ref() != Some(&why) {
            tracing::warn!(module = %self.module, "not ready on this server: {why}");
        }
        report.send_modify(|report| {
            report.copy = match lacks_copy {
                true => CopyReport::Missing,
                false => CopyReport::Unknown,
            };
            report.trouble = Some(why.clone());
            (report.is_closed, report.in_maintenance) = (false, false);
        });
        let used = self.used().await;
        let role = stop(&self.member.state(), self.module, self.member.id(), used)
            .filter(|_| is_of_copy && self.may_propose());
        report.send_modify(|report| report.keeps_role = role == Some(StoppedRole::Stays));
        match role {
            Some(StoppedRole::Ends(step_down)) => {
                self.submit(Command::StepDown(step_down), &why).await
            }
            Some(StoppedRole::Stays) => {}
            None => self.propose(reason, used, &why).await,
        }
    }

    fn may_propose(&self) -> bool {
        *self.member.start_is_applied().borrow() && !*self.member.is_excluded().borrow()
    }

    /// Steps down if the other server can lead at once. Proposes to count its copy again if that copy missed nothing.
    async fn propose(&self, reason: StepDownReason, used: Option<Epoch>, why: &str) {
        let (member, module, me) = (self.member, self.module, self.member.id());
        let state = member.state();
        let record = state.modules.get(module);
        let Some(peer) = record.and_then(|record| candidate(&state, record, me)) else {
            return;
        };
        if !self.may_propose() {
            return;
        }
        let Some(word) = (self.ask)(Arc::clone(member), module.clone(), peer).await else {
            return;
        };
        let Some(command) = proposal(&state, module, me, word.copy, reason, used) else {
            return;
        };
        let mut evidence = why.to_owned();
        if let Command::AddSecondary(addition) = &command {
            if let Err(error) = self.note_addition(addition.epoch).await {
                tracing::warn!(%module, %error, "could not mark the other copy as in sync again yet");
                return;
            }
            evidence = format!(
                "nothing was written since the copy of {} was marked out of date, and {} cannot be primary: {why}",
                member.name_of(peer),
                member.name()
            );
        }
        self.submit(command, &evidence).await;
    }

    async fn submit(&self, command: Command, evidence: &str) {
        let (member, module) = (self.member, self.module);
        let proposed = member.proposal(command, evidence);
        if let Err(error) = member.consensus.propose(proposed, PROPOSAL_DEADLINE).await {
            tracing::info!(%module, %error, "could not hand over the primary role yet, trying again");
        }
    }

    /// The newest epoch in which the copy took part, unless it was open since this machine started. Then it may have writes that the other
    /// server lost when it crashed. The state directory knows the epoch without the disk of the copy.
    async fn used(&self) -> Option<Epoch> {
        let configs = super::installed::copy_configs(
            self.member,
            self.member.state().modules.get(self.module)?,
        )
        .ok()?;
        let read = move || fs_mirror::CopyGroup::epoch_before_boot(&configs);
        let epoch = blocking(read).await.ok()??;
        Some(Epoch(epoch.0))
    }

    /// Notes the addition, because it may be committed without this server's knowledge while its disk comes back (R6).
    async fn note_addition(&self, epoch: Epoch) -> std::io::Result<()> {
        let module_dir = self.member.module_dir(self.module)?;
        blocking(move || PendingAdd::load(&module_dir)?.open(epoch)).await
    }
}
