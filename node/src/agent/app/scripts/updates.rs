//! Runs scripts that change no state, such as `update`, one run after the other.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::Application;
use super::runner::Runner;
use crate::core::app::script_order::ScriptState;

type Update = (Runner, &'static str, ScriptState);

/// At most one run is under way, and one waits. Both end when this is dropped.
#[derive(Default)]
pub(super) struct Updates {
    pub(super) tasks: JoinSet<()>,
    turn: Arc<tokio::sync::Mutex<()>>,
    waiting: Arc<Mutex<Option<Update>>>,
}

impl Updates {
    /// Runs `script` after the run that is under way, in the place of one that waits.
    pub(super) fn push(&mut self, runner: Runner, script: &'static str, state: ScriptState) {
        while self.tasks.try_join_next().is_some() {}
        if self
            .waiting
            .lock()
            .replace((runner, script, state))
            .is_some()
        {
            return;
        }
        let (turn, waiting) = (Arc::clone(&self.turn), Arc::clone(&self.waiting));
        self.tasks.spawn(async move {
            let _turn = turn.lock().await;
            let newest = waiting.lock().take();
            if let Some((runner, script, state)) = newest {
                // Elsewhere `config` and `postconfig` wait for the next start, because they may stop the application.
                if script == "update" && state == ScriptState::Second {
                    runner.prepare_once().await;
                }
                runner.optional(script, state, state).await;
            }
        });
    }
}

impl Application {
    /// Runs the script for the state of replication when that has changed, or when the role is new.
    pub(crate) fn tell_replication(&mut self, script: &'static str) {
        if self.replication_told.replace(script) != Some(script) {
            self.replication
                .push(self.runner.clone(), script, self.state);
        }
    }
}
