//! The steps by which the fine marks reach the disk while the application writes.
//!
//! | Step | A crash after it leaves |
//! |---|---|
//! | 1. Cut: take the fine marks, and collect later ones a second time | the old file, which goes on as before |
//! | 2. Append them to the database, and sync it | the same, and surplus marks |
//! | 3. Replace the file by one with the database's version and the coarse form of the later marks | either file |
//!
//! A change has its fine mark before it is made, so the cut needs no standstill. From step 3 on a change needs a coarse mark again,
//! whatever the database has.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::TreeVersion;

use super::Journal;
use super::database::{self, Database};
use super::file::DatabaseRef;
use super::marks::{Listed, Marks};
use super::rows;

/// Marks of this age have outlived the checkpoint that should have dropped them.
const UNSAVED_FOR_MAX: Duration = Duration::from_secs(60);
/// So many marks of a primary that is alone are saved at once. Each save costs the flushes of the working set again.
const UNSAVED_MAX: usize = 250_000;
/// How long a save waits for the one before, whose disk may hang.
const SAVE_PATIENCE: Duration = Duration::from_secs(2);

/// The fine marks that are in memory only. Pure.
#[derive(Debug, Default)]
pub(super) struct Unsaved {
    count: usize,
    /// When they were first seen.
    since: Option<Instant>,
}

impl Unsaved {
    pub(super) fn count(&mut self, is_new: bool) {
        self.count += usize::from(is_new);
    }

    fn is_due(&mut self, now: Instant, is_alone: bool) -> bool {
        self.count > 0
            && (now.duration_since(*self.since.get_or_insert(now)) >= UNSAVED_FOR_MAX
                || (is_alone && self.count >= UNSAVED_MAX))
    }
}

impl Journal {
    /// True when it is time for [`Journal::save`]. Ask about once a second.
    pub(crate) fn is_save_due(&self, now: Instant, is_alone: bool) -> bool {
        let mut state = self.state.lock();
        // A save during each of several slow checkpoints would keep the database forever.
        !self.saving.is_locked()
            && (is_alone || !state.is_checkpointing())
            && state.unsaved.is_due(now, is_alone)
    }

    /// Moves the fine marks to the database. Durable on return. When that fails or is cancelled, the coarse marks stay.
    pub(crate) fn save(&self) -> bool {
        let Some(mut saving) = self.saving.try_lock_for(SAVE_PATIENCE) else {
            return false;
        };
        let Some(marks) = self.cut() else {
            return false;
        };
        let is_saved = match self.write_batch(&mut saving, marks) {
            Ok((_, version)) => self.rely_on(version),
            Err(error) => {
                self.state.lock().since_cut = None;
                tracing::info!(module = self.module, %error, "could not save the fine marks: after a crash, the resync compares more data");
                false
            }
        };
        self.remove_other_databases(&mut saving);
        is_saved
    }

    /// See [`Database::compact`].
    pub(crate) fn compact(&self) {
        if let Some(mut saving) = self.saving.try_lock() {
            if let Some(Err(error)) = saving.as_ref().map(Database::compact) {
                tracing::info!(module = self.module, %error, "could not compact the journal");
            }
            self.remove_other_databases(&mut saving);
        }
    }

    /// Stops the process of a small database unless a save or a resync uses it, so that many modules need little memory.
    pub(crate) fn close_if_idle(&self) {
        if let Some(mut open) = self.saving.try_lock() {
            open.take_if(|database| {
                Arc::strong_count(database) == 1 && database.is_cheap_to_open()
            });
        }
    }

    /// Writes the marks and the renames durably. Returns the number of the batch.
    pub(super) fn write_batch(
        &self,
        open: &mut Option<Arc<Database>>,
        marks: Listed,
    ) -> io::Result<(u64, TreeVersion)> {
        let database = match self.open_database(open)? {
            Some(database) => database,
            None => Arc::clone(open.insert(Database::create(&self.directory)?)),
        };
        let batch = database.append(rows::of_marks(marks))?;
        let renames = self.renames.lock().missed.clone();
        database.set_renames(&renames)?;
        Ok((batch, database.sync()?))
    }

    fn cut(&self) -> Option<Listed> {
        let mut state = self.state.lock();
        state.unsaved = Unsaved::default();
        if !state.is_in_use || state.heading.checkpoints.is_empty() {
            return None;
        }
        state.since_cut = Some(Marks::default());
        let (mut marks, mut recent) = (state.earlier.clone(), state.recent.clone());
        drop(state);
        // Packed first, because a coarse mark from before a crash would swallow them.
        recent.pack();
        marks.add_listed(recent.listed());
        marks.pack();
        Some(marks.listed())
    }

    fn rely_on(&self, version: TreeVersion) -> bool {
        self.rewrite_if(|state| {
            let later = state.since_cut.take().filter(|_| state.is_in_use)?;
            state.heading.database = Some(DatabaseRef::Tree(version));
            state.unsaved.count(!later.is_empty());
            (state.earlier, state.recent, state.has_saved_recent) = (Marks::default(), later, true);
            Some(state.recent.coarsened())
        })
    }

    /// Removes the databases that the file does not name. A save that is under way does that at its end.
    pub(super) fn tidy(&self) {
        if let Some(mut saving) = self.saving.try_lock() {
            self.remove_other_databases(&mut saving);
        }
    }

    fn remove_other_databases(&self, open: &mut Option<Arc<Database>>) {
        // While the file is being replaced, the heading is ahead of the disk.
        let file = self.file.lock();
        let kept = self.state.lock().heading.database.map(DatabaseRef::id);
        drop(file);
        open.take_if(|database| Some(database.id) != kept);
        database::remove_all_but(&self.directory, kept);
    }
}

#[cfg(test)]
mod tests;
