//! What the agent of a mirror and all its parts share, and none of them changes.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Command, MirrorRecord, ModuleName, Proposal, ServerId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::installed::Installed;
use super::primary::pending_add::PendingAdd;
use crate::agent::{PROPOSAL_DEADLINE, Report};
use crate::core::mirror::right::DaemonFacts;
use crate::member::Member;

/// One installation of a module on this member.
pub(crate) struct Context {
    pub(super) member: Arc<Member>,
    pub(super) module: ModuleName,
    pub(super) report: watch::Sender<Report>,
    installation: u64,
    addition: Arc<PendingAdd>,
    born_at: Instant,
}

impl Context {
    pub(super) fn new(
        member: &Arc<Member>,
        module: &ModuleName,
        installed: &Installed,
        report: &watch::Sender<Report>,
    ) -> Context {
        Context {
            member: Arc::clone(member),
            module: module.clone(),
            report: report.clone(),
            installation: installed.installation,
            addition: Arc::clone(&installed.addition),
            born_at: Instant::now(),
        }
    }

    pub(super) fn me(&self) -> ServerId {
        self.member.id()
    }

    /// The time, as the pure cores count it.
    pub(super) fn now(&self) -> Duration {
        self.born_at.elapsed()
    }

    /// The moment of such a time.
    pub(super) fn instant(&self, time: Duration) -> Instant {
        self.born_at + time
    }

    /// The applied record; `None` when the module is gone, or when a later installation has the same name.
    pub(super) fn record(&self) -> Option<MirrorRecord> {
        let state = self.member.state();
        let record = state.modules.get(&self.module)?;
        (record.installation == self.installation).then(|| record.clone())
    }

    pub(super) fn standing(&self) -> DaemonFacts {
        DaemonFacts {
            me: self.me(),
            is_fresh: *self.member.start_is_applied().borrow(),
            addition_open: self.addition.epoch(),
            is_out: *self.member.is_excluded().borrow(),
        }
    }

    /// Shows why the last step failed, or that nothing is wrong.
    pub(super) fn set_trouble(&self, trouble: Option<String>) {
        self.report.send_modify(|report| report.trouble = trouble);
    }

    /// Commits the command, then waits until this server has applied it, because the next look must not see the old record.
    pub(super) async fn propose(&self, command: Command, evidence: &str) -> anyhow::Result<()> {
        self.commit(self.member.proposal(command, evidence)).await
    }

    /// The same for a proposal that has its author.
    pub(super) async fn commit(&self, proposal: Proposal) -> anyhow::Result<()> {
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
