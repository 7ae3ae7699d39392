//! Failures of this server's copy, and what the agent does about them (R11, R16).

use consensus::state::command::StepDown;
use consensus::state::{Command, Epoch, MirrorRecord, StepDownReason};

use crate::agent::mirror::{MirrorAgent, Role};
use crate::core::mirror::failed_copy::{Failures, is_compared_first, is_shared};
use crate::core::mirror::planner::STEP_RETRY;

impl MirrorAgent {
    /// A copy that is whole again has nothing of its own any more.
    pub(crate) fn end_setting_aside(&self, record: Option<&MirrorRecord>) {
        let me = self.member.id();
        if let Role::Secondary(secondary) = &self.local
            && record.is_some_and(|record| record.in_sync.contains(&me))
        {
            secondary.set_whole();
            self.copy_trouble.clear();
            // A force does not clear the doubt, because it trusts the copy as it is.
            if record.is_some_and(|record| is_shared(record, me) && record.primary != Some(me)) {
                self.installed.copy.set_whole();
            }
        }
    }

    /// Tells the secondary whether it may acknowledge on receipt (R16), and forgets failures of this copy when no other copy counts.
    pub(crate) fn tell_what_counts(&self, record: Option<&MirrorRecord>) {
        let me = self.member.id();
        if let Role::Secondary(secondary) = &self.local {
            let through = record.and_then(|record| record.acknowledges_on_receipt(me));
            secondary.acknowledge_on_receipt(through.map(|epoch| fs_mirror::Epoch(epoch.0)));
        }
        // No other copy is better. The disk stays doubted, so this copy leads only until another one counts.
        if record.is_none_or(|record| !is_shared(record, me) && !is_compared_first(record, me)) {
            self.copy_trouble.forget_failure();
            self.installed.copy.go_on_alone();
        }
    }

    /// Ends the session of a copy whose disk failed, so that its primary drops it from the in-sync set (R11). When the copy was being
    /// rewritten, the rewriting starts again.
    pub(crate) fn end_failed_session(&self, record: Option<&MirrorRecord>) {
        let me = self.member.id();
        let (Role::Secondary(secondary), Some(record)) = (&self.local, record) else {
            return;
        };
        let has_failed = if record.in_sync.contains(&me) {
            is_shared(record, me) && record.primary != Some(me) && self.failures().disk.is_some()
        } else {
            self.disk_failure.is_noted() || self.copy_trouble.stall().is_some()
        };
        if has_failed {
            secondary.end_session();
        }
    }

    /// Tells operators when the secondary begins to hold writers up, and when that ends.
    pub(crate) fn report_slow_peer(&self) {
        let is_slow = matches!(&self.local, Role::Primary(leading) if leading.is_peer_slow());
        if self.report.borrow().is_peer_slow == is_slow {
            return;
        }
        self.report
            .send_modify(|report| report.is_peer_slow = is_slow);
        let module = &self.module;
        if is_slow {
            tracing::warn!(%module, "the secondary is slow, and writers wait for it: see to its disk and its link, or type `skcli module stop -m {module} --server NAME` with its name");
        } else {
            tracing::info!(%module, "writers do not wait for a slow secondary any more");
        }
    }

    /// Called when a session begins to compare the whole copy: failures of earlier sessions do not matter any more, and a new one ends this
    /// session.
    pub(crate) fn forget_failures(&self) {
        self.disk_failure.forget();
        self.copy_trouble.forget_failure();
    }

    pub(crate) fn failures(&self) -> Failures {
        Failures {
            disk: self
                .disk_failure
                .text()
                .or(self.copy_trouble.stall())
                .or_else(|| {
                    let is_doubted = self.installed.copy.is_doubted();
                    is_doubted.then(|| "an earlier write or sync failed".to_owned())
                }),
            not_applied: self.copy_trouble.failure(),
        }
    }

    /// Why this server, which the record names primary, must not lead with its copy while another one counts (R11).
    pub(crate) fn against_leading(&self, record: Option<&MirrorRecord>) -> Option<String> {
        let me = self.member.id();
        let record = record.filter(|record| record.primary == Some(me))?;
        self.failures().against_leading(record, me)
    }

    /// Gives up the role after a disk failure, because no retry makes a failed write or sync good. Another copy that counts leads once its
    /// server is up. Nothing is mounted here until the log has committed that.
    pub(crate) async fn leave_failed_disk(&mut self, epoch: Epoch, failure: &str) -> bool {
        let left = match &self.local {
            Role::Secondary(_) => self.stop_following().await,
            Role::Primary(_) | Role::Nothing => self.fence().await,
        };
        if let Err(error) = left {
            tracing::error!(module = %self.module, error = format!("{error:#}"), "could not stop using the copy in order after its disk failed");
        }
        let command = Command::StepDown(StepDown {
            module: self.module.clone(),
            epoch,
            server: self.member.id(),
            reason: StepDownReason::DiskFailed,
        });
        if let Err(error) = self.propose(command, failure).await {
            tracing::error!(module = %self.module, error = format!("{error:#}"), "could not step down yet, trying again");
            self.pause(STEP_RETRY);
            return false;
        }
        true
    }
}
