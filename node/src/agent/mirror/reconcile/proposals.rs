//! The agent's proposals: hand the role to another server, take it, or give it up.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::command::{
    ApplicationStarted, DropSecondary, StepDown, Switchover, TakeOver,
};
use consensus::state::{Command, Epoch, MirrorRecord, ServerId, StepDownReason, Wanted};
use evidence::Cause;

use super::MirrorAgent;
use crate::agent::PROPOSAL_DEADLINE;
use crate::core::mirror::hand_over::{HandOver, hand_over};
use crate::core::mirror::planner::{MayLead, STEP_RETRY};

/// Outlasts an election with the widest lease, because applications start just when the cluster has lost a member or has booted.
const TELLING_DEADLINE: Duration = Duration::from_secs(30);

impl MirrorAgent {
    pub(super) async fn propose_hand_over(
        &self,
        epoch: Epoch,
        to: Option<ServerId>,
    ) -> anyhow::Result<()> {
        let Some(record) = self.record_to_end(epoch).await? else {
            return Ok(());
        };
        // The disk failed since the last look. The next look leaves this copy.
        if self.health.must_not_lead(&record) {
            return Ok(());
        }
        let (cx, me, ending) = (&self.cx, self.cx.me(), self.planner.ending(epoch));
        if self.is_bystander() && record.wanted_on(me) == Wanted::Started {
            return self.give_back(&record).await;
        }
        let command = match hand_over(&record, me, to, ending) {
            HandOver::Drop { secondary } => return self.propose_drop(&record, secondary).await,
            HandOver::SwitchOver { to } => Command::Switchover(Switchover {
                module: cx.module.clone(),
                epoch,
                from: me,
                to,
            }),
            HandOver::StepDown if self.installed.supervisor.given_up.is_given_up() => {
                self.step_down(epoch, StepDownReason::ApplicationFailed)
            }
            HandOver::StepDown => self.step_down(epoch, StepDownReason::Stopped),
        };
        let cause = self.cause_of_move(epoch);
        let proposal = self.switchover.proposal(cx, command, epoch, ending, cause);
        cx.commit(proposal).await
    }

    fn step_down(&self, epoch: Epoch, reason: StepDownReason) -> Command {
        Command::StepDown(StepDown {
            module: self.cx.module.clone(),
            epoch,
            server: self.cx.me(),
            reason,
        })
    }

    /// Why the role of `epoch` leaves this server; `None`: it was planned.
    fn cause_of_move(&self, epoch: Epoch) -> Option<Cause> {
        if let Some(rule) = self.installed.checks.waits()
            && self.may_lead() == MayLead::No
        {
            return Some(Cause::Rule(rule));
        }
        if self.installed.supervisor.reboot.is_wanted() {
            return Some(Cause::Rule("automatic_reboot".to_owned()));
        }
        if let Some(why) = self.installed.supervisor.why_given_up() {
            return Some(Cause::Failure(why.to_owned()));
        }
        self.switchover.cause(epoch)
    }

    /// The record that is about to end; `None` when it has ended already. The secondary may have acknowledged under a newer record that
    /// this server has not applied (R16). So this server asks a majority, unless it knows that the copies are equal.
    async fn record_to_end(&self, epoch: Epoch) -> anyhow::Result<Option<MirrorRecord>> {
        let Some(record) = self.cx.record().filter(|record| record.epoch == epoch) else {
            return Ok(None);
        };
        if self.planner.ending(epoch).is_confirmed || record.in_sync.len() < 2 {
            return Ok(Some(record));
        }
        let state = self
            .cx
            .member
            .consensus
            .read_index(PROPOSAL_DEADLINE)
            .await?;
        let newest = state.modules.get(&self.cx.module);
        Ok(newest.filter(|newest| newest.epoch == epoch).cloned())
    }

    /// Gives a role back that this server has not begun to play. Both copies stay whole: this one has everything on its disk from here on,
    /// and the former primary has what it had when it was lost.
    async fn give_back(&self, record: &MirrorRecord) -> anyhow::Result<()> {
        if !self.health.sync(record).await? {
            return Ok(());
        }
        let command = self.step_down(record.epoch, StepDownReason::Stopped);
        let evidence = "failover is off, and another server was primary last";
        self.cx.propose(command, evidence).await
    }

    /// Syncs this copy, then proposes to drop the other one, so that this copy alone counts (R16). The peer sync normally does that, but
    /// it has ended with the tenure.
    async fn propose_drop(&self, record: &MirrorRecord, server: ServerId) -> anyhow::Result<()> {
        if !self.health.sync(record).await? {
            return Ok(());
        }
        let command = Command::DropSecondary(DropSecondary {
            module: self.cx.module.clone(),
            epoch: record.epoch,
            primary: self.cx.me(),
            server,
        });
        let evidence = "nothing runs here any more, and the secondary did not confirm that it has applied everything";
        self.cx.propose(command, evidence).await
    }

    pub(super) async fn propose_take_over(&mut self, epoch: Epoch) -> bool {
        let command = Command::TakeOver(TakeOver {
            module: self.cx.module.clone(),
            epoch,
            server: self.cx.me(),
        });
        let mut evidence = "started, in sync, and there is no primary".to_owned();
        if let Some(warning) = self.start_warning.as_ref().filter(|it| it.epoch == epoch) {
            evidence = format!("{evidence}; {}", warning.text);
        }
        if let Err(error) = self.cx.propose(command, &evidence).await {
            tracing::info!(module = %self.cx.module, error = format!("{error:#}"), "could not become primary");
            self.pause(STEP_RETRY);
            return false;
        }
        true
    }

    pub(super) async fn propose_disk_failed(&mut self, epoch: Epoch, failure: &str) -> bool {
        let command = self.step_down(epoch, StepDownReason::DiskFailed);
        if let Err(error) = self.cx.propose(command, failure).await {
            tracing::error!(module = %self.cx.module, error = format!("{error:#}"), "could not step down yet, trying again");
            self.pause(STEP_RETRY);
            return false;
        }
        true
    }

    /// Records when the application started. The history then shows what a change of roles cost, and the next module may go home.
    pub(super) fn tell_started(&mut self) {
        let Some(since) = self.promotion_began.take() else {
            return;
        };
        let (Some(epoch), member) = (self.planner.led_at(), Arc::clone(&self.cx.member)) else {
            return;
        };
        let command = Command::ApplicationStarted(ApplicationStarted {
            module: self.cx.module.clone(),
            epoch,
            server: member.id(),
            after_ms: u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX),
        });
        let proposal = member.proposal(command, "start_prim succeeded");
        tokio::spawn(async move {
            if let Err(error) = member.consensus.propose(proposal, TELLING_DEADLINE).await {
                tracing::info!(%error, "could not record the start of the application");
            }
        });
    }
}
