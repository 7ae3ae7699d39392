//! The words of `<rfs>` that take effect while a module runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fs_mirror::{CacheMode, Tuning, TuningValues};
use module::{AckMode, Configuration, Schedule};
use tokio::sync::watch;

/// The agent sets it; the copies and the tasks of a tenure read it.
#[derive(Clone, Default)]
pub(crate) struct MirrorTuning {
    pub(crate) of_copies: Arc<Tuning>,
    lan: Arc<AtomicUsize>,
    pub(super) schedules: watch::Sender<Schedules>,
}

/// The cron expressions of `<rfs>`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Schedules {
    pub(super) verify_at: Option<Schedule>,
    pub(super) sync_at: Option<Schedule>,
}

impl MirrorTuning {
    /// Puts the values of this configuration in force.
    pub(crate) fn set(&self, configuration: &Configuration) {
        let (asked, default) = (&configuration.rfs.tuning, TuningValues::default());
        let kib_per_second = asked.reintegration_kib_per_second;
        self.of_copies.set(TuningValues {
            resync_bytes_per_second: kib_per_second.map(|kib| u64::from(kib) * 1024),
            logs_resynced_files: asked.logs_reintegrated_files,
            cache: match (asked.gathers_writes, asked.queues_changes) {
                (true, _) => CacheMode::WriteBack,
                (false, true) if configuration.has_machine_state() => CacheMode::WriteBehindDisks,
                (false, true) => CacheMode::WriteBehind,
                (false, false) => CacheMode::WriteThrough,
            },
            allows_whiteouts: configuration.has_overlays(),
            syncs_on_receipt: configuration.rfs.ack == AckMode::Semisync,
            workers: asked.threads.unwrap_or(default.workers),
            acknowledge_max: asked.lock_timeout.unwrap_or(default.acknowledge_max),
            acknowledge_resync_max: asked
                .reintegration_timeout
                .unwrap_or(default.acknowledge_resync_max),
            send_max: asked.send_timeout,
            keeps_journal: !asked.compares_everything,
            zone_bytes: asked.zone_bytes.unwrap_or(default.zone_bytes),
            block_bytes: asked.block_bytes.unwrap_or(default.block_bytes),
            bytes_between_syncs: asked.bytes_between_syncs,
            ..default
        });
        self.schedules.send_replace(Schedules {
            verify_at: asked.verify_at.clone(),
            sync_at: asked.sync_at.clone(),
        });
        self.lan
            .store(asked.lan(&configuration.heart), Ordering::Relaxed);
    }

    /// The schedule of `syncat`.
    pub(crate) fn sync_at(&self) -> Option<Schedule> {
        self.schedules.borrow().sync_at.clone()
    }

    /// The LAN that is dialled first.
    pub(crate) fn lan(&self) -> usize {
        self.lan.load(Ordering::Relaxed)
    }
}
