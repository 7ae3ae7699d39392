//! The third voter of a pair, which is no process. It answers the Raft of the server that holds its vote, and agrees to everything that is
//! on the disk of that server (R20). So it needs no state of its own.

use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::timeout;

use super::log::LogMarks;
use super::types::Vote;
use crate::liveness_shell::Liveness;
use crate::position::LogPosition;

/// How long a call waits for the take, and for the disk. So the entries of a leader that takes the vote are committed at once.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The third voter does not answer.
#[derive(Debug, Error)]
#[error("this server does not hold the third vote")]
pub(crate) struct Silent;

/// Answers for the third voter.
#[derive(Clone)]
pub(crate) struct ThirdVoter {
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) log: Arc<LogMarks>,
}

impl ThirdVoter {
    pub(crate) fn check_held(&self) -> Result<(), Silent> {
        let is_held = self.liveness.with_keeper(|keeper| keeper.uses_vote());
        is_held.then_some(()).ok_or(Silent)
    }

    /// Agrees to `vote` and the entries up to `end`. openraft sends both before they are on its own disk; with the other server they could
    /// be committed, and then be lost here.
    pub(crate) async fn agree(&self, vote: Vote, end: LogPosition) -> Result<(), Silent> {
        self.check_held()?;
        let mut durable = self.log.durable.subscribe();
        let on_disk = durable.wait_for(|durable| {
            durable.end >= end
                && durable
                    .vote
                    .is_some_and(|own| own.leader_id == vote.leader_id)
        });
        let is_on_disk = matches!(timeout(WAIT_MAX, on_disk).await, Ok(Ok(_)));
        self.check_held()?;
        is_on_disk.then_some(()).ok_or(Silent)
    }

    /// Returns when the vote is held, or after a while.
    pub(crate) async fn await_take(&self) {
        let mut kept = self.liveness.kept.subscribe();
        let taken = async { while self.check_held().is_err() && kept.changed().await.is_ok() {} };
        // The caller checks the vote, however the wait has ended.
        let _ = timeout(WAIT_MAX, taken).await;
    }
}
