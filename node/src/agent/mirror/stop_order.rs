//! A secondary that stops after the primary, when the module is stopped everywhere.

use consensus::state::command::SetWanted;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::state::{Command, Wanted};
use tokio::sync::oneshot;

use super::MirrorAgent;
use crate::agent::PROPOSAL_DEADLINE;
use crate::core::mirror::planner::STEP_RETRY;
use crate::core::mirror::stop_order::StopLast;
use crate::core::troubles::past::STOPPED_LAST;
use crate::shell::durable_file::replace_durably;

/// How long the log may take to commit the stop of the primary.
const ON_RECORD_WITHIN: Duration = Duration::from_secs(30);

/// A file whose presence tells the next daemon that this server is to stop after its primary.
pub(crate) struct StopLastNote(PathBuf);

impl StopLastNote {
    pub(crate) fn of(module_dir: &Path) -> Self {
        Self(module_dir.join("stop-last"))
    }

    pub(crate) fn write(&self) -> std::io::Result<()> {
        replace_durably(&self.0, b"")
    }

    /// Reads the note of the daemon before this one.
    pub(crate) fn read(&self) -> StopLast {
        match self.0.exists() {
            true => told_at(Duration::ZERO),
            false => StopLast::No,
        }
    }

    fn remove(self) {
        match std::fs::remove_file(&self.0) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, "failed to remove {}", self.0.display());
            }
            Ok(()) | Err(_) => {}
        }
    }
}

fn told_at(now: Duration) -> StopLast {
    StopLast::Told {
        until: now + ON_RECORD_WITHIN,
    }
}

impl MirrorAgent {
    /// Notes that this server is to stop after its primary instead of taking over, or that it may take over after all.
    pub(crate) fn on_stop_last(&mut self, rests: bool, done: oneshot::Sender<()>) {
        if rests {
            self.planner.set_stop_last(told_at(self.now()));
        } else {
            self.planner.set_stop_last(StopLast::No);
            self.forget_stop_last();
        }
        if done.send(()).is_err() {
            tracing::debug!(module = %self.module, "nobody waits for the answer any more");
        }
    }

    pub(super) fn forget_stop_last(&self) {
        let note = StopLastNote::of(&self.member.paths.module(&self.module));
        // Remove it in the background, because the disk may hang.
        tokio::task::spawn_blocking(move || note.remove());
    }

    /// Proposes that the module is stopped here, too. Both copies are equal, and both stay in the in-sync set.
    pub(super) async fn rest(&mut self) {
        let command = Command::SetWanted(SetWanted {
            module: self.module.clone(),
            server: self.member.id(),
            wanted: Wanted::Stopped,
        });
        let proposal = self.member.proposal(command, STOPPED_LAST);
        let proposed = self.member.consensus.propose(proposal, PROPOSAL_DEADLINE);
        if let Err(error) = proposed.await {
            tracing::warn!(module = %self.module, %error, "could not record yet that the module is stopped on this server");
        }
        // Wait until this server has applied that.
        self.pause(STEP_RETRY);
    }
}
