//! Runs the script `update`, one run after the other.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::runner::Runner;
use crate::core::script_order::ScriptState;

/// At most one run is under way, and one waits. Both end when this is dropped.
#[derive(Default)]
pub(super) struct Updates {
    pub(super) tasks: JoinSet<()>,
    turn: Arc<tokio::sync::Mutex<()>>,
    waiting: Arc<Mutex<Option<(Runner, ScriptState)>>>,
}

impl Updates {
    /// Runs `update` after the run that is under way, in the place of one that waits.
    pub(super) fn push(&mut self, runner: Runner, state: ScriptState) {
        while self.tasks.try_join_next().is_some() {}
        if self.waiting.lock().replace((runner, state)).is_some() {
            return;
        }
        let (turn, waiting) = (Arc::clone(&self.turn), Arc::clone(&self.waiting));
        self.tasks.spawn(async move {
            let _turn = turn.lock().await;
            let newest = waiting.lock().take();
            if let Some((runner, state)) = newest {
                runner.optional("update", state, state).await;
            }
        });
    }
}
