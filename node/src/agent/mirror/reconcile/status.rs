//! What the agent of a mirror tells operators.

use std::sync::Arc;
use std::time::SystemTime;

use consensus::state::{MirrorRecord, Wanted};
use tokio::time::Instant;

use super::MirrorAgent;
use crate::agent::CopyReport;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Running, Stage};
use crate::core::mirror::right::Right;

impl MirrorAgent {
    /// Writes the report, and puts the warning of the last verification into the log of the module.
    pub(super) fn publish(&self, record: Option<&MirrorRecord>, goal: Goal) {
        let (cx, installed, primary) = (&self.cx, &self.installed, self.role.primary());
        let peer_counts = record.is_some_and(|record| record.in_sync.len() > 1);
        let progress = primary.and_then(|primary| primary.progress(peer_counts));
        let address_trouble = primary.and_then(|primary| primary.address_trouble());
        let stats = primary.map(|primary| primary.stats()).unwrap_or_default();
        let commands = primary.map(|primary| &primary.peer_commands);
        let right_is_lost = self.planner.is_right_lost();
        let waits_for_majority = record.is_some_and(|record| {
            record.primary == Some(cx.me())
                && (right_is_lost || cx.standing().right(record) == Right::None)
        });
        let addition_open = record.is_some_and(|record| cx.standing().may_have_added(record));
        let (copy_trouble, failures) = (self.health.trouble(), self.health.failures());
        let wanted = record.map_or(Wanted::Stopped, |record| record.wanted_on(cx.me()));
        let slow_start = installed.application.slow_start(Instant::now().into_std());
        let is_bystander = self.is_bystander();
        let next_sync = installed.tuning.sync_at().and_then(|schedule| {
            let waits = self.role.secondary().is_some_and(|it| !it.has_session());
            waits.then(|| schedule.next_text(SystemTime::now()))
        });
        let diverged_since = record.and_then(|it| it.diverged.get(&cx.me()).copied());
        let is_start_due = self.role.running() == Running::Leading(Stage::Reachable)
            && matches!(goal, Goal::Lead { .. })
            && !installed.application.is_busy();
        let start_waits = is_start_due
            .then(|| installed.supervisor.why_start_waits())
            .flatten();
        let backup_source = self
            .role
            .secondary()
            .filter(|_| peer_counts)
            .and_then(|it| it.backup_source());
        let is_paused = self.role.secondary().is_some_and(|it| it.is_paused());
        let checks = &installed.checks;
        checks.note_replication(&stats);
        cx.report.send_modify(|report| {
            report.look(self.role.running(), wanted);
            if !self.regrouping.is_starting() {
                report.directories = Some(installed.recorded_directories.clone());
            }
            report.is_script_running = installed.application.is_busy();
            report.has_left_nothing = installed.application.has_left_nothing();
            report.has_stop_failed = installed.application.has_stop_failed();
            report.failed_scripts = installed.application.failed_scripts();
            report.is_leaving = matches!(goal, Goal::HandOver { .. } | Goal::Fence);
            report.right_is_lost = right_is_lost;
            report.waits_for_majority = waits_for_majority;
            report.addition_open = addition_open;
            report.copy_trouble = copy_trouble;
            report.slow_start = slow_start;
            report.waits = checks.waits_noticeably();
            report.is_bystander = is_bystander;
            report.is_held = self.is_held(record);
            report.excluded_by = self.exclusive.excluded_by(cx, installed.service());
            checks.publish(report, cx.now());
            report.disk_probe = self.health.disk_probe();
            report.failures = failures;
            report.service = Some(installed.service().clone());
            report.diverged_since = diverged_since;
            report.is_closed = self.closing.is_closed();
            match report.is_closed {
                true => report.copies = std::sync::Weak::new(),
                false => describe_copy(&installed.copy, report),
            }
            report.in_maintenance = installed.supervisor.shows_maintenance();
            report.start_waits = start_waits;
            report.backup_source = backup_source;
            report.is_paused_for_backup = is_paused;
            report.resync = progress;
            report.stats = stats;
            report.tuning = Some(installed.tuning.of_copies.get());
            report.next_sync = next_sync;
            report.peer_commands = commands.cloned();
            report.address_trouble = address_trouble.or_else(|| installed.stray_vips.trouble());
            report.epoch = record.map(|record| record.epoch);
            report.at = Instant::now();
        });
        if let Some(warning) = commands.and_then(|commands| commands.verifications.take_warning()) {
            installed.application.note(&warning);
        }
    }

    /// Tells operators when the secondary begins to hold writers up, and when that ends.
    pub(super) fn report_slow_peer(&self) {
        let is_slow = self.role.primary().is_some_and(|it| it.is_peer_slow());
        if self.cx.report.borrow().is_peer_slow == is_slow {
            return;
        }
        self.cx
            .report
            .send_modify(|report| report.is_peer_slow = is_slow);
        let module = &self.cx.module;
        if is_slow {
            tracing::warn!(%module, "the secondary is slow, and writers wait for it: check its disk and its link, or type `skcli module stop {module} --server NAME` with its name");
        } else {
            tracing::info!(%module, "writers do not wait for a slow secondary any more");
        }
    }
}

pub(super) fn describe_copy(copy: &Arc<fs_mirror::CopyGroup>, report: &mut crate::agent::Report) {
    report.copies = Arc::downgrade(copy);
    report.aside = Some(copy.aside());
    report.copy = if copy.was_equal() {
        CopyReport::Equal
    } else {
        CopyReport::Open
    };
}
