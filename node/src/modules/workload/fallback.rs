//! Decides when units and containers start with the last settings that have worked (`protect::fallback`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use module::{Configuration, Matching};
use parking_lot::Mutex;
use protect::coverage::Coverage;
use protect::fallback::{Revert, TRIAL};
use protect::files::Update;
use protect::standby::Adjust;
use tokio::time::Instant;

use crate::shell::task;

#[derive(Clone)]
pub(super) struct Fallback {
    root: PathBuf,
    module: String,
    matching: Matching,
    trial: Arc<Mutex<Trial>>,
    futile: Arc<Mutex<Futile>>,
}

/// systemd calls a simple service started before it has read its settings, so a checker may find the failure only later.
#[derive(Default)]
struct Trial {
    started_at: Option<Instant>,
    failed_at: Option<Instant>,
    /// Restores the newer settings, if this start has the earlier ones.
    undo: Option<Update>,
}

/// The earlier settings have failed too. Each further attempt saves files and may disturb an edit, so they become rarer.
#[derive(Default)]
struct Futile {
    attempts: u32,
    /// The failed starts that pass before the next one.
    skips: u32,
}

impl Fallback {
    pub(super) fn of(root: &Path, module: &str, configuration: &Configuration) -> Option<Fallback> {
        configuration.matching.follows.then(|| Fallback {
            root: root.to_owned(),
            module: module.to_owned(),
            matching: Coverage::of(configuration).matching,
            trial: Arc::default(),
            futile: Arc::default(),
        })
    }

    /// If the previous start has just failed, changes to the other settings. Returns whether these are the earlier ones.
    pub(super) async fn begin_start(&self) -> bool {
        let failed_at = self.trial.lock().failed_at.take();
        // The pause before a restart may take as long as a trial.
        if failed_at.is_some_and(|it| it.elapsed() < 2 * TRIAL) {
            return !self.undo().await && self.revert().await;
        }
        // The previous start has worked.
        if std::mem::take(&mut *self.trial.lock()).started_at.is_some() {
            *self.futile.lock() = Futile::default();
        }
        false
    }

    pub(super) fn note_started(&self) {
        self.trial.lock().started_at = Some(Instant::now());
    }

    pub(super) fn note_failure(&self) {
        let mut trial = self.trial.lock();
        if trial
            .started_at
            .take_if(|it| it.elapsed() < TRIAL)
            .is_some()
        {
            trial.failed_at = Some(Instant::now());
        }
    }

    /// If the earlier settings have failed too, the newer ones were not the cause, and return. False if this start had the newer ones.
    pub(super) async fn undo(&self) -> bool {
        let Some(update) = self.trial.lock().undo.take() else {
            return false;
        };
        {
            let mut futile = self.futile.lock();
            futile.attempts += 1;
            futile.skips = 4_u32.saturating_pow(futile.attempts);
        }
        let adjust = Adjust {
            module: self.module.clone(),
            update,
            backup: task::backup_directory(),
            ..Adjust::default()
        };
        if let Err(error) = task::run(&self.root, adjust).await {
            tracing::warn!(module = self.module, %error, "could not restore the newer settings");
        }
        true
    }

    /// Returns whether the settings have changed.
    pub(super) async fn revert(&self) -> bool {
        if let futile @ Futile { skips: 1.., .. } = &mut *self.futile.lock() {
            futile.skips -= 1;
            return false;
        }
        let revert = Revert {
            module: self.module.clone(),
            matching: self.matching.clone(),
            backup: task::backup_directory(),
        };
        match task::run(&self.root, revert).await {
            Ok(Some(undo)) => {
                tracing::warn!(
                    module = self.module,
                    "the application did not start; trying the last settings with which it did"
                );
                self.trial.lock().undo = Some(undo);
                return true;
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(module = self.module, %error, "could not restore the last working settings")
            }
        }
        false
    }
}
