//! A secondary that stops after the primary, when the module is stopped everywhere.

use std::path::Path;
use std::time::Duration;

use consensus::state::command::SetWanted;
use consensus::state::{Command, Wanted};
use evidence::Cause;
use store::StateFile;
use tokio::sync::oneshot;

use super::context::Context;
use crate::agent::PROPOSAL_DEADLINE;
use crate::core::mirror::planner::Planner;
use crate::core::mirror::stop_order::StopLast;

/// How long the log may take to commit the stop of the primary.
const ON_RECORD_WITHIN: Duration = Duration::from_secs(30);

/// A file whose presence tells the next daemon that this server is to stop after its primary.
pub(crate) struct StopLastNote(StateFile);

impl StopLastNote {
    pub(crate) fn of(module_dir: &Path) -> Self {
        Self(StateFile::new(module_dir.join("stop-last")))
    }

    pub(crate) fn write(&self) -> std::io::Result<()> {
        self.0.write("")
    }

    /// Reads the note of the daemon before this one. If that fails, the server keeps running.
    pub(crate) fn read(&self) -> StopLast {
        match self.0.exists().unwrap_or(false) {
            true => told_at(Duration::ZERO),
            false => StopLast::No,
        }
    }

    fn remove(self) {
        if let Err(error) = self.0.remove() {
            tracing::warn!(%error, "failed to remove {}", self.0.path().display());
        }
    }
}

fn told_at(now: Duration) -> StopLast {
    StopLast::Told {
        until: now + ON_RECORD_WITHIN,
    }
}

/// Notes that this server is to stop after its primary instead of taking over, or that it may take over after all.
pub(super) fn on_request(
    cx: &Context,
    planner: &mut Planner,
    rests: bool,
    done: oneshot::Sender<()>,
) {
    if rests {
        planner.set_stop_last(told_at(cx.now()));
    } else {
        planner.set_stop_last(StopLast::No);
        remove_note(cx);
    }
    if done.send(()).is_err() {
        tracing::debug!(module = %cx.module, "the caller no longer waits for the response");
    }
}

/// Removes the note in the background, because the disk may hang.
pub(super) fn remove_note(cx: &Context) {
    let note = StopLastNote::of(&cx.member.paths.module(&cx.module));
    tokio::task::spawn_blocking(move || note.remove());
}

/// Proposes that the module is stopped here, too. Both copies are equal, and both stay in the in-sync set.
pub(super) async fn propose_stop(cx: &Context) {
    let command = Command::SetWanted(SetWanted {
        module: cx.module.clone(),
        server: cx.me(),
        wanted: Wanted::Stopped,
    });
    let proposal = cx.member.proposal(command, &Cause::StoppedLast.to_string());
    if let Err(error) = cx
        .member
        .consensus
        .propose(proposal, PROPOSAL_DEADLINE)
        .await
    {
        tracing::warn!(module = %cx.module, %error, "could not record yet that the module is stopped on this server");
    }
}
