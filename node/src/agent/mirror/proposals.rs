//! The agent's proposals: hand the role to another server, take it, or give it up.

use consensus::state::command::{DropSecondary, StepDown, Switchover, TakeOver};
use std::sync::Arc;

use consensus::state::{Command, Epoch, MirrorRecord, Proposal, ServerId, StepDownReason};
use fs_mirror::DrainError;

use super::MirrorAgent;
use crate::agent::{PROPOSAL_DEADLINE, blocking};
use crate::core::mirror::failback::{GIVEN_AWAY, MOVED_BY_FAILURE};
use crate::core::mirror::hand_over::{HandOver, hand_over};
use crate::core::mirror::planner::MayLead;
use crate::core::mirror::planner::STEP_RETRY;

impl MirrorAgent {
    pub(super) async fn propose_hand_over(
        &mut self,
        epoch: Epoch,
        to: Option<ServerId>,
    ) -> anyhow::Result<()> {
        let Some(record) = self.record_to_end(epoch).await? else {
            return Ok(());
        };
        // The disk failed since the last look. The next look leaves this copy.
        if self.against_leading(Some(&record)).is_some() {
            return Ok(());
        }
        if self.gives_back(&record) {
            return self.give_back(&record).await;
        }
        let (module, me) = (self.module.clone(), self.member.id());
        let command = match hand_over(&record, me, to, self.planner.ending(epoch)) {
            HandOver::Drop { secondary } => return self.propose_drop(&record, secondary).await,
            HandOver::SwitchOver { to } => Command::Switchover(Switchover {
                module,
                epoch,
                from: me,
                to,
            }),
            HandOver::StepDown => Command::StepDown(StepDown {
                module,
                epoch,
                server: me,
                reason: if self.supervisor.given_up.is_given_up() {
                    StepDownReason::ApplicationFailed
                } else {
                    StepDownReason::Stopped
                },
            }),
        };
        self.commit(self.explained(command, epoch)).await
    }

    /// The proposal that ends `epoch`, in the name of the person who has asked for that, if one has.
    fn explained(&self, command: Command, epoch: Epoch) -> Proposal {
        let ending = self.planner.ending(epoch);
        let ended = if !ending.is_confirmed && !ending.is_clean {
            "nothing of the module runs here any more".to_owned()
        } else {
            self.hand_over.ended()
        };
        let evidence = match self.cause_of_move(epoch) {
            Some(cause) => format!("{cause}; {ended}"),
            None => ended,
        };
        match self.hand_over.person(epoch) {
            Some(asker) => self.member.proposal_by(
                command,
                &asker.author,
                &format!("{evidence}{}", asker.postscript),
            ),
            None => self.member.proposal(command, &evidence),
        }
    }

    /// Why the role of `epoch` leaves this server; `None`: it was planned.
    fn cause_of_move(&self, epoch: Epoch) -> Option<String> {
        if let Some(rule) = self.installed.checks.waits()
            && self.may_lead() == MayLead::No
        {
            return Some(format!("{GIVEN_AWAY}{rule}"));
        }
        if self.supervisor.reboot.is_wanted() {
            return Some(format!("{GIVEN_AWAY}automatic_reboot"));
        }
        if let Some(why) = self.supervisor.why_given_up() {
            return Some(format!("{MOVED_BY_FAILURE}{why}"));
        }
        let (at, cause) = self.supervisor.moves_because.as_ref()?;
        (*at == epoch).then(|| cause.clone())
    }

    /// The record that is about to end; `None` when it has ended already. The secondary may have acknowledged under a newer record that
    /// this server has not applied (R16). So this server asks a majority, unless it knows that the copies are equal.
    async fn record_to_end(&self, epoch: Epoch) -> anyhow::Result<Option<MirrorRecord>> {
        let Some(record) = self.record().filter(|record| record.epoch == epoch) else {
            return Ok(None);
        };
        if self.planner.ending(epoch).is_confirmed || record.in_sync.len() < 2 {
            return Ok(Some(record));
        }
        let state = self.member.consensus.read_index(PROPOSAL_DEADLINE).await?;
        let newest = state.modules.get(&self.module);
        Ok(newest.filter(|newest| newest.epoch == epoch).cloned())
    }

    /// Gives a role back that this server has not begun to play. Both copies stay whole: this one has everything on its disk from here on,
    /// and the former primary has what it had when it was lost.
    async fn give_back(&mut self, record: &MirrorRecord) -> anyhow::Result<()> {
        if !self.sync_copy(record).await? {
            return Ok(());
        }
        let command = Command::StepDown(StepDown {
            module: self.module.clone(),
            epoch: record.epoch,
            server: self.member.id(),
            reason: StepDownReason::Stopped,
        });
        let evidence = "failover is off, and another server led last";
        self.propose(command, evidence).await
    }

    /// Syncs this copy, then proposes to drop the other one, so that this copy alone counts (R16). The peer sync normally does that, but
    /// it has ended with the tenure.
    async fn propose_drop(
        &mut self,
        record: &MirrorRecord,
        server: ServerId,
    ) -> anyhow::Result<()> {
        if !self.sync_copy(record).await? {
            return Ok(());
        }
        let command = Command::DropSecondary(DropSecondary {
            module: self.module.clone(),
            epoch: record.epoch,
            primary: self.member.id(),
            server,
        });
        let evidence = "nothing runs here any more, and the secondary did not confirm that it has applied everything";
        self.propose(command, evidence).await
    }

    /// Puts everything that this copy has on its disk; false when the copy cannot be trusted.
    async fn sync_copy(&mut self, record: &MirrorRecord) -> anyhow::Result<bool> {
        let copy = Arc::clone(&self.installed.copy);
        let synced = blocking(move || copy.sync().map_err(DrainError::Sync)).await?;
        if let Err(error) = synced {
            self.disk_failure.note(error.to_string());
            return Err(error.into());
        }
        // A sync of the former tenure may have reported its failure late.
        Ok(self.against_leading(Some(record)).is_none())
    }

    pub(super) async fn propose_take_over(&mut self, epoch: Epoch) -> bool {
        let command = Command::TakeOver(TakeOver {
            module: self.module.clone(),
            epoch,
            server: self.member.id(),
        });
        match self
            .propose(command, "started, in sync, and there is no primary")
            .await
        {
            Ok(()) => true,
            Err(error) => {
                tracing::info!(module = %self.module, error = format!("{error:#}"), "could not become primary");
                self.pause(STEP_RETRY);
                false
            }
        }
    }

    /// Commits the command, then waits until this server has applied it, because the next look must not see the old record.
    pub(crate) async fn propose(&self, command: Command, evidence: &str) -> anyhow::Result<()> {
        self.commit(self.member.proposal(command, evidence)).await
    }

    async fn commit(&self, proposal: Proposal) -> anyhow::Result<()> {
        let mut applied = self.member.consensus.watch();
        let epoch = self.record().map(|record| record.epoch);
        self.member
            .consensus
            .propose(proposal, PROPOSAL_DEADLINE)
            .await?;
        let moved = applied.wait_for(|applied| {
            applied
                .state
                .modules
                .get(&self.module)
                .map(|record| record.epoch)
                != epoch
        });
        tokio::time::timeout(PROPOSAL_DEADLINE, moved).await??;
        Ok(())
    }
}
