//! The steps by which marks are dropped.
//!
//! ```text
//! primary:    begin, sync the copy, announce ---->                           ----> complete
//! secondary:                                       sync the copy, restart_at
//! ```
//!
//! From `announce` to `complete` the primary knows the old checkpoint and the new one, so a crash at any step leaves one that both
//! copies share. No third copy ever learns it.

use std::io;

use serde::{Deserialize, Serialize};

use super::file::JournalFile;
use super::marks::{Mark, Marks};
use super::{Journal, JournalState};

/// Checkpoints that a journal knows. The oldest goes when several in a row were not completed.
const CHECKPOINTS_MAX: usize = 8;

/// A random number that names a moment at which both copies were equal and on their disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CheckpointId(pub(crate) u128);

/// Advances when a checkpoint begins, and with everything that must cancel one.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Generation(u64);

impl Generation {
    pub(super) fn advance(&mut self) -> Generation {
        self.0 += 1;
        *self
    }
}

impl Journal {
    /// The checkpoints that the marks refer to.
    pub(crate) fn checkpoints(&self) -> Vec<CheckpointId> {
        self.state.lock().heading.checkpoints.clone()
    }

    /// True when a checkpoint would change nothing.
    pub(crate) fn is_clean(&self) -> bool {
        let state = self.state.lock();
        state.heading.checkpoints.len() == 1
            && state.durable.is_empty()
            && state.heading.database.is_none()
    }

    /// The copy is mounted from now on.
    pub(crate) fn begin_use(&self, zone_bytes: u64) {
        let mut state = self.state.lock();
        (state.is_in_use, state.zone_bytes) = (true, zone_bytes);
    }

    /// Cancels a checkpoint that is under way, and refuses others.
    pub(crate) fn end_use(&self) {
        let mut state = self.state.lock();
        state.is_in_use = false;
        state.generation.advance();
    }

    /// Cancels a checkpoint that is under way. A secondary begins its own half with this.
    pub(crate) fn next_generation(&self) -> Generation {
        self.state.lock().generation.advance()
    }

    /// Cancels this checkpoint unless it is complete.
    pub(crate) fn cancel(&self, generation: Generation) {
        let mut state = self.state.lock();
        if state.generation == generation {
            state.generation.advance();
        }
    }

    pub(crate) fn is_current(&self, generation: Generation) -> bool {
        self.state.lock().is_at(generation)
    }

    /// Divides the marks: every change before this call has been made and shipped. `None` when requests hang, or unless `is_in_sync`
    /// holds at that moment.
    pub(crate) fn begin(&self, is_in_sync: impl FnOnce() -> bool) -> Option<Generation> {
        let _still = self.standing_still()?;
        let mut state = self.state.lock();
        if !state.is_in_use || !is_in_sync() {
            return None;
        }
        let recent = std::mem::take(&mut state.recent);
        if state.earlier.is_empty() {
            state.earlier = recent;
        } else {
            state.earlier.add_listed(recent.listed());
        }
        (state.is_kept, state.has_saved_recent) = (true, false);
        state.recent_since = state.generation.advance();
        Some(state.recent_since)
    }

    /// Notes the checkpoint before the secondary hears of it. False, here and below, when it was cancelled or not written.
    pub(crate) fn announce(
        &self,
        generation: Generation,
        id: CheckpointId,
        stamp: (i64, i64),
    ) -> bool {
        self.rewrite(generation, |state| {
            let checkpoints = &mut state.heading.checkpoints;
            if checkpoints.len() == CHECKPOINTS_MAX {
                checkpoints.remove(0);
            }
            checkpoints.push(id);
            state.heading.stamp = stamp;
            state.durable.clone()
        })
    }

    /// Drops the marks from before the checkpoint. Their coarse form stays in the file until the next one, so that steady writing
    /// to a working set costs no flush.
    pub(crate) fn complete(&self, generation: Generation, id: CheckpointId) -> bool {
        let earlier = self.state.lock().earlier.clone();
        let mut working_set = earlier.coarsened();
        self.rewrite(generation, |state| {
            state.heading.checkpoints = vec![id];
            state.earlier = Marks::default();
            state.generation.advance();
            if !state.has_saved_recent {
                state.forget_database();
            }
            let has_marks = !state.recent.is_empty();
            state.unsaved.count(has_marks);
            working_set.add_all(&state.recent.coarsened().list());
            working_set
        })
    }

    /// The secondary has everything up to the checkpoint on its disk, and so has the primary. Only `kept` stays marked.
    pub(crate) fn restart_at(
        &self,
        generation: Generation,
        id: CheckpointId,
        stamp: (i64, i64),
        kept: &[Mark],
    ) -> bool {
        self.rewrite(generation, |state| {
            state.clear();
            (state.heading.checkpoints, state.heading.stamp) = (vec![id], stamp);
            state.is_kept = true;
            state.earlier.add_all(kept);
            state.earlier.clone()
        })
    }

    /// Puts the fine marks in the place of the coarse ones, because the application has stopped.
    pub(crate) fn save_fine_marks(&self) {
        if self.is_clean() || self.checkpoints().is_empty() {
            return;
        }
        let generation = self.next_generation();
        let has_renames = !self.renames.lock().missed.is_empty();
        let has_many = self.state.lock().fine().has_packed();
        if !((has_renames || has_many) && self.save()) {
            self.rewrite(generation, |state| state.fine().unpacked());
        }
    }

    /// Forgets the checkpoints with other copies, because this copy may get changes from the one that shares `id`.
    ///
    /// # Errors
    /// As [`Journal::give_up`].
    pub(crate) fn keep_only(&self, id: CheckpointId) -> io::Result<()> {
        let generation = self.next_generation();
        let known = self.checkpoints();
        let keep = |state: &mut JournalState| {
            state.heading.checkpoints = vec![id];
            state.durable.clone()
        };
        if known == [id] || (known.contains(&id) && self.rewrite(generation, keep)) {
            return Ok(());
        }
        self.give_up("the copies share no checkpoint")
    }

    /// Replaces the file by one with the marks that `change` returns.
    fn rewrite(
        &self,
        generation: Generation,
        change: impl FnOnce(&mut JournalState) -> Marks,
    ) -> bool {
        let is_written = self.rewrite_if(|state| state.is_at(generation).then(|| change(state)));
        if is_written {
            self.tidy();
        }
        is_written
    }

    /// The same unless `change` returns none.
    pub(super) fn rewrite_if(
        &self,
        change: impl FnOnce(&mut JournalState) -> Option<Marks>,
    ) -> bool {
        let mut file = self.file.lock();
        let (heading, marks) = {
            let mut state = self.state.lock();
            let Some(marks) = change(&mut state) else {
                return false;
            };
            state.replacing = Some(marks.clone());
            (state.heading.clone(), marks)
        };
        match JournalFile::create(&self.directory, &heading, &marks.list()) {
            Ok(created) => {
                *file = Some(created);
                let mut state = self.state.lock();
                (state.durable, state.replacing) = (marks, None);
                true
            }
            Err(error) => {
                // Either file may be on the disk. While it cannot be removed, every change tries that again, and fails.
                let mut state = self.state.lock();
                (state.durable, state.replacing) = (Marks::default(), None);
                drop(state);
                if let Err(error) = self
                    .give_up_locked(&mut file, format!("the journal cannot be written: {error}"))
                {
                    tracing::warn!(module = self.module, %error, "could not remove the journal");
                }
                false
            }
        }
    }
}

impl JournalState {
    pub(super) fn is_checkpointing(&self) -> bool {
        self.generation == self.recent_since && self.generation != Generation::default()
    }

    pub(super) fn is_at(&self, generation: Generation) -> bool {
        self.is_in_use && self.generation == generation
    }
}
