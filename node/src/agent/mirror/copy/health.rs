//! Failures of this server's copy, and what follows from them (R11, R16).

use std::sync::{Arc, mpsc};

use consensus::state::{MirrorRecord, ModuleName, ServerId};
use fs_mirror::{CopyGroup, DrainError, SecondaryEvent, SecondaryGroup};

use super::disk_failure::DiskFailure;
use super::disk_watch;
use super::sync_errors::CopyTrouble;
use crate::agent::mirror::context::Context;
use crate::agent::mirror::installed::Installed;
use crate::core::mirror::failed_copy::{Failures, is_compared_first, is_shared};
use crate::shell::blocking::blocking;

/// Whether this copy can be trusted, and be brought up to date.
pub(crate) struct CopyHealth {
    me: ServerId,
    copy: Arc<CopyGroup>,
    /// Why this copy cannot be trusted any more (R11), until it is compared with another one. The copy keeps its own note of this for the
    /// next daemon.
    disk_failure: DiskFailure,
    /// Why this copy cannot be brought up to date.
    trouble: CopyTrouble,
    disk_watch: Option<mpsc::Sender<()>>,
}

impl CopyHealth {
    pub(crate) fn new(me: ServerId, copy: &Arc<CopyGroup>) -> CopyHealth {
        CopyHealth {
            me,
            copy: Arc::clone(copy),
            disk_failure: DiskFailure::default(),
            trouble: CopyTrouble::default(),
            disk_watch: None,
        }
    }

    /// Where a primary notes the failure of its disk.
    pub(crate) fn disk_failure(&self) -> &DiskFailure {
        &self.disk_failure
    }

    /// Looks for disks that hang below the present copy of `installed`, and releases the former one.
    pub(crate) fn watch_disks(&mut self, cx: &Context, installed: &Installed) {
        self.copy = Arc::clone(&installed.copy);
        self.disk_watch = Some(disk_watch::start(cx, installed, self.trouble.clone()));
    }

    /// Takes the events of a secondary, in its threads.
    pub(crate) fn listener(
        &self,
        module: ModuleName,
    ) -> impl Fn(SecondaryEvent) + Send + Sync + use<> {
        let (trouble, disk_failure) = (self.trouble.clone(), self.disk_failure.clone());
        move |event: SecondaryEvent| match event {
            SecondaryEvent::SessionEnded { session, cause } => {
                tracing::info!(%module, session, ?cause, "the primary's stream ended");
                trouble.note(&cause);
            }
            SecondaryEvent::LocalDiskFailed { operation, errno } => {
                if disk_failure.note(format!("{operation} failed with errno {errno}")) {
                    tracing::error!(%module, operation, errno, "the disk of this copy failed");
                }
            }
            SecondaryEvent::MountLost => disk_failure.wake_agent(),
        }
    }

    /// Follows what the record says of this copy. A failure ends a session only after the record has had its say on that failure.
    pub(crate) fn follow(&self, secondary: Option<&SecondaryGroup>, record: Option<&MirrorRecord>) {
        let me = self.me;
        if let Some(secondary) = secondary {
            if let Some(record) = record.filter(|record| record.in_sync.contains(&me)) {
                self.end_setting_aside(secondary, record);
            }
            // Only the record allows that (R16).
            let through = record.and_then(|record| record.acknowledges_on_receipt(me));
            secondary.acknowledge_on_receipt(through.map(|epoch| fs_mirror::Epoch(epoch.0)));
        }
        // No other copy is better. The disk stays doubted, so this copy leads only until another one counts.
        if record.is_none_or(|record| !is_shared(record, me) && !is_compared_first(record, me)) {
            self.trouble.forget_failure();
            self.copy.go_on_alone();
        }
        if let Some((secondary, record)) = secondary.zip(record)
            && self.must_end_session(record)
        {
            secondary.end_session();
        }
    }

    /// A copy that is whole again has nothing of its own any more.
    fn end_setting_aside(&self, secondary: &SecondaryGroup, record: &MirrorRecord) {
        secondary.set_whole();
        self.trouble.clear();
        // A force does not clear the doubt, because it trusts the copy as it is.
        if self.is_secondary_in_sync(record) {
            self.copy.set_whole();
        }
    }

    /// The session of a copy whose disk failed ends, so that its primary drops it from the in-sync set (R11). When the copy was being
    /// rewritten, the rewriting starts again.
    fn must_end_session(&self, record: &MirrorRecord) -> bool {
        if record.in_sync.contains(&self.me) {
            self.is_secondary_in_sync(record) && self.failures().disk.is_some()
        } else {
            self.disk_failure.is_noted() || self.trouble.stall().is_some()
        }
    }

    fn is_secondary_in_sync(&self, record: &MirrorRecord) -> bool {
        is_shared(record, self.me) && record.primary != Some(self.me)
    }

    /// True while it is too early for another session.
    pub(super) fn refuses_sessions(&self) -> bool {
        self.trouble.is_fresh()
    }

    /// See [`CopyGroup::save_diverged`]. If the other copy was modified, the journals of this one cannot show that it has nothing to lose.
    pub(super) fn save_diverged(&self, since: fs_mirror::Epoch, is_peer_modified: bool) -> bool {
        if is_peer_modified
            && let Err(error) = tokio::task::block_in_place(|| self.copy.give_up_journals())
        {
            self.note_refused(&format!("could not remove the journal: {error}"));
            return false;
        }
        self.copy.save_diverged(since)
    }

    /// A session did not begin, for a reason of this server.
    pub(super) fn note_refused(&self, why: &str) {
        self.trouble.note_refused(why);
    }

    /// Called when a session begins to compare the whole copy: failures of earlier sessions do not matter any more, and a new one ends this
    /// session.
    pub(super) fn forget_failures(&self) {
        self.disk_failure.forget();
        self.trouble.forget_failure();
    }

    pub(crate) fn failures(&self) -> Failures {
        let disk = self.disk_failure.text().or(self.trouble.stall());
        let doubt = || "an earlier write or sync failed".to_owned();
        Failures {
            disk: disk.or_else(|| self.copy.is_doubted().then(doubt)),
            not_applied: self.trouble.failure(),
        }
    }

    /// Why this copy cannot be brought up to date, for operators.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.text()
    }

    pub(crate) fn disk_probe(&self) -> Option<(tokio::time::Instant, Option<String>)> {
        self.trouble.probe()
    }

    pub(crate) fn is_degraded(&self) -> bool {
        let failures = self.failures();
        failures.disk.is_some() || failures.not_applied.is_some()
    }

    pub(crate) fn has_resync_failed(&self, record: &MirrorRecord) -> bool {
        !record.in_sync.contains(&self.me) && self.trouble().is_some()
    }

    /// True when this server, which the record names primary, must not lead with its copy while another one counts (R11).
    pub(crate) fn must_not_lead(&self, record: &MirrorRecord) -> bool {
        record.primary == Some(self.me)
            && self.failures().against_leading(record, self.me).is_some()
    }

    /// Puts everything that this copy has on its disk; false when the copy cannot be trusted.
    pub(crate) async fn sync(&self, record: &MirrorRecord) -> anyhow::Result<bool> {
        let copy = Arc::clone(&self.copy);
        if let Err(error) = blocking(move || copy.sync().map_err(DrainError::Sync)).await {
            self.disk_failure.note(error.to_string());
            return Err(error.into());
        }
        // A sync of the former tenure may have reported its failure late.
        Ok(!self.must_not_lead(record))
    }
}
