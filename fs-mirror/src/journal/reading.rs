//! Combines the marks in the database with those in memory.

use std::io;
use std::sync::Arc;

use parking_lot::MutexGuard;

use super::database::Database;
use super::marks::Marks;
use super::{Journal, Snapshot};

/// The marks of the database. No save moves further marks there while this exists.
pub(crate) struct SavedMarks<'a> {
    journal: &'a Journal,
    _saving: MutexGuard<'a, Option<Arc<Database>>>,
    outline: Marks,
    pub(crate) snapshot: Option<Arc<Snapshot>>,
}

impl Journal {
    /// The finest marks that are known; `None` without a checkpoint.
    pub(crate) fn marks(&self) -> Option<Marks> {
        self.saved_marks()?.with_unsaved()
    }

    /// Reads the database. If that fails, the journal is discarded.
    pub(crate) fn saved_marks(&self) -> Option<SavedMarks<'_>> {
        let mut saving = self.saving.lock();
        let mut read = || -> io::Result<_> {
            let snapshot = self.open_database(&mut saving)?.map(|it| it.snapshot());
            let outline = snapshot.as_ref().map(|it| it.outline()).transpose()?;
            Ok((snapshot, outline.unwrap_or_default()))
        };
        match read() {
            Ok((snapshot, outline)) => Some(SavedMarks {
                journal: self,
                _saving: saving,
                outline,
                snapshot,
            }),
            Err(error) => {
                drop(saving);
                if let Err(error) = self.give_up(format!(
                    "the database of the journal cannot be read: {error}"
                )) {
                    tracing::warn!(module = self.module, %error, "could not remove the journal");
                }
                None
            }
        }
    }

    /// Opens the database that the file names, if any. This is deferred to its first use, so that it delays no takeover.
    pub(super) fn open_database(
        &self,
        open: &mut Option<Arc<Database>>,
    ) -> io::Result<Option<Arc<Database>>> {
        let Some(version) = self.state.lock().tree() else {
            return Ok(None);
        };
        match open {
            Some(database) if database.id == version.id => database.reconnect()?,
            Some(_) | None => {
                let database = Database::open(&self.directory, version)?;
                let renames = database.renames()?;
                self.renames.lock().restore(renames);
                *open = Some(database);
            }
        }
        Ok(open.clone())
    }
}

impl SavedMarks<'_> {
    /// Adds the marks in memory, without I/O. `None` without a checkpoint.
    pub(crate) fn with_unsaved(mut self) -> Option<Marks> {
        let state = self.journal.state.lock();
        state.heading.checkpoints.first()?;
        let unsaved = [state.earlier.listed(), state.recent.listed()];
        drop(state);
        for marks in unsaved {
            self.outline.add_listed(marks);
        }
        Some(self.outline)
    }
}
