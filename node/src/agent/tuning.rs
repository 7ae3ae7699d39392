//! The words of `<rfs>` that take effect while a module runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fs_mirror::{Tuning, TuningValues};
use module::Configuration;

/// The agent sets it; the copies and the tasks of a tenure read it.
#[derive(Clone, Default)]
pub(super) struct MirrorTuning {
    pub(super) of_copies: Arc<Tuning>,
    lan: Arc<AtomicUsize>,
}

impl MirrorTuning {
    /// Puts the values of this configuration in force.
    pub(super) fn set(&self, configuration: &Configuration) {
        let (asked, default) = (&configuration.rfs.tuning, TuningValues::default());
        let kib_per_second = asked.reintegration_kib_per_second;
        self.of_copies.set(TuningValues {
            resync_bytes_per_second: kib_per_second.map(|kib| u64::from(kib) * 1024),
            logs_resynced_files: asked.logs_reintegrated_files,
            workers: asked.threads.unwrap_or(default.workers),
            acknowledge_max: asked.lock_timeout.unwrap_or(default.acknowledge_max),
            acknowledge_resync_max: asked
                .reintegration_timeout
                .unwrap_or(default.acknowledge_resync_max),
            send_max: asked.send_timeout,
        });
        self.lan
            .store(asked.lan(&configuration.heart), Ordering::Relaxed);
    }

    /// The LAN that is dialled first.
    pub(super) fn lan(&self) -> usize {
        self.lan.load(Ordering::Relaxed)
    }
}
