//! What the application may have changed on this server since both copies were last equal and on their disks (R9).
//!
//! Only a primary makes marks. Two copies that share a checkpoint differ at most in the marks of both together. A journal that cannot
//! keep this promise is given up, and the next reintegration compares everything.
//!
//! Each change gets two marks before it is made. The coarse one is in the activity log on the disk, and is mostly there already. The
//! fine one is in memory until a checkpoint drops it, or a save moves it to the database.

mod checkpoint;
mod database;
mod file;
pub(crate) mod marks;
mod packed;
mod ranges;
mod reading;
pub(crate) mod renames;
mod resume_point;
mod rows;
mod saving;
mod sealed;
mod snapshot;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

pub(crate) use checkpoint::{CheckpointId, Generation};
use database::Database;
use file::{DatabaseRef, Heading, JournalFile};
use marks::{Mark, Marks, Part};
pub(crate) use resume_point::Remainder;
use saving::Unsaved;
pub(crate) use snapshot::Snapshot;

/// How long new requests may wait for those under way.
const STANDSTILL_MAX: Duration = Duration::from_millis(200);
/// How long the application is left alone after it has waited in vain.
pub(crate) const STANDSTILL_PAUSE: Duration = Duration::from_millis(800);

/// The journal of one copy. Its locks are taken in the order of its fields.
#[derive(Debug)]
pub(crate) struct Journal {
    /// The database, once it is open. Held while it is written. No request waits for it.
    saving: Mutex<Option<Arc<Database>>>,
    /// Shared by all requests, from before their marks until they are shipped.
    changing: RwLock<()>,
    /// Held across all work on the file.
    file: Mutex<Option<JournalFile>>,
    /// Never held across work on the disk.
    state: Mutex<JournalState>,
    /// Counts the marks after which the names of hard links must be searched again.
    moves: AtomicU64,
    /// Hints for the next resync.
    pub(crate) renames: Mutex<renames::Renames>,
    pub(crate) linked_files: Mutex<resume_point::LinkedFiles>,
    directory: PathBuf,
    module: String,
}

#[derive(Debug, Default)]
struct JournalState {
    heading: Heading,
    /// False while there is no checkpoint and none is under way: marks would serve nothing.
    is_kept: bool,
    is_in_use: bool,
    generation: Generation,
    /// The unit of fine marks, in bytes.
    zone_bytes: u64,
    /// The marks in the file.
    durable: Marks,
    /// The marks of the file that is about to replace it. A change needs a mark in both.
    replacing: Option<Marks>,
    /// Coarse marks for the next flush: at most one for each waiting request.
    pending: Vec<Mark>,
    /// Fine marks from before the newest checkpoint began, until it is complete.
    earlier: Marks,
    /// Fine marks since then.
    recent: Marks,
    /// Changes only while no request is under way.
    recent_since: Generation,
    unsaved: Unsaved,
    /// The database has marks that were written since the newest checkpoint began, so that checkpoint must not drop it.
    has_saved_recent: bool,
    /// Fine marks that the batch which is being written lacks. `None` cancels that save.
    since_cut: Option<Marks>,
}

impl Journal {
    /// Reads the journal in the state directory of a copy. `stamp` and `local_files` are the present values of what the file has noted.
    ///
    /// # Errors
    /// A file that must not be used cannot be removed.
    pub(crate) fn open(
        directory: &Path,
        module: &str,
        stamp: (i64, i64),
        local_files: u64,
    ) -> io::Result<Journal> {
        let mut journal = Journal {
            changing: RwLock::default(),
            saving: Mutex::default(),
            file: Mutex::default(),
            state: Mutex::default(),
            moves: AtomicU64::new(0),
            renames: Mutex::default(),
            linked_files: Mutex::default(),
            directory: directory.to_owned(),
            module: module.to_owned(),
        };
        let state = journal.state.get_mut();
        (state.heading.local_files, state.zone_bytes) = (local_files, 1);
        match JournalFile::open(directory) {
            Ok(None) => {}
            Ok(Some((_, heading, _))) if heading.local_files != local_files => {
                journal.remove("<notreplicated> has changed")?
            }
            Ok(Some((_, heading, _))) if heading.stamp > stamp => {
                journal.remove("the directory is older than its journal")?
            }
            Ok(Some((file, heading, marks))) => match state.restore(directory, heading, &marks) {
                Ok(()) => *journal.file.get_mut() = Some(file),
                Err(error) => journal.remove(format!(
                    "the database of the journal cannot be read: {error}"
                ))?,
            },
            Err(error) => journal.remove(error)?,
        }
        journal.renames.get_mut().needs_restore = journal.state.get_mut().tree().is_some();
        journal.tidy();
        Ok(journal)
    }

    /// True if the copy, whose directory has the change time `stamp`, was rolled back behind its last checkpoint.
    pub(crate) fn is_ahead_of(directory: &Path, stamp: (i64, i64)) -> bool {
        matches!(JournalFile::open(directory), Ok(Some((_, heading, _))) if heading.stamp > stamp)
    }

    /// Removes the journal of a copy that is not open. Durable on return.
    pub(crate) fn discard(directory: &Path) -> io::Result<()> {
        JournalFile::remove(directory)
    }

    /// Lets a request in that changes something. Taken before every other lock, and only once.
    pub(crate) fn changing(&self) -> RwLockReadGuard<'_, ()> {
        self.changing.read()
    }

    /// Waits for the requests under way, and keeps others out. `None` when one of them takes too long.
    pub(crate) fn standing_still(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.changing.try_write_for(STANDSTILL_MAX)
    }

    /// The generation of the marks that are made now; `None` when none are needed.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let state = self.state.lock();
        state.is_kept.then_some(state.recent_since)
    }

    /// Marks a change that is about to be made. Durable on return.
    ///
    /// # Errors
    /// The file can be neither written nor removed: the change must not be made.
    pub(crate) fn mark(&self, path: &[u8], part: &Part) -> io::Result<()> {
        self.mark_with(path, part, false)
    }

    /// The same for a new directory. Everything below it will be new, so one mark serves for all of it.
    pub(crate) fn mark_new_directory(&self, path: &[u8]) -> io::Result<()> {
        self.mark_with(path, &Part::NAME, true)
    }

    fn mark_with(&self, path: &[u8], part: &Part, is_new_directory: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.is_kept {
            return Ok(());
        }
        let fine = match part {
            Part::Bytes(_) if is_new_directory => Part::WHOLE,
            Part::Bytes(bytes) => Part::Bytes(ranges::widened(bytes.clone(), state.zone_bytes)),
            Part::Below(_) | Part::Inode(_) | Part::Names => part.clone(),
        };
        state.add_fine(path, &fine);
        let covers = |marks: &Marks| marks.covers(path, part);
        if covers(&state.durable) && state.replacing.as_ref().is_none_or(covers) {
            return Ok(());
        }
        let mut coarse = state.durable.coarse(path, part);
        if is_new_directory && coarse.path == path {
            coarse.part = Part::WHOLE;
        }
        if !state.pending.contains(&coarse) {
            state.pending.push(coarse);
            // The next save makes it needless, also when its fine mark is an old one.
            state.unsaved.count(true);
        }
        drop(state);
        self.flush()
    }

    /// Adds marks as they are, with one flush.
    pub(crate) fn mark_all(&self, marks: Vec<Mark>) -> io::Result<()> {
        let mut state = self.state.lock();
        for mark in &marks {
            state.add_fine(&mark.path, &mark.part);
        }
        state.pending.extend(marks);
        drop(state);
        self.flush()
    }

    /// Writes the marks of all requests that wait. Those that came meanwhile share the next flush.
    fn flush(&self) -> io::Result<()> {
        let mut file = self.file.lock();
        let mut state = self.state.lock();
        let pending = std::mem::take(&mut state.pending);
        let needs_file = !state.heading.checkpoints.is_empty();
        // What a coarser set covers gets no further mark, so the file must have that set first.
        let shrunk = state.durable.shrunk_for(&pending);
        drop(state);
        let batch = shrunk.as_ref().map_or(pending, Marks::list);
        let written = match file.as_mut() {
            Some(file) if !batch.is_empty() => file.append(&batch),
            None if needs_file => Err(io::Error::other("an earlier write failed")),
            Some(_) | None => Ok(()),
        };
        if let Err(error) = written {
            return self
                .give_up_locked(&mut file, format!("the journal cannot be written: {error}"));
        }
        let durable = &mut self.state.lock().durable;
        match shrunk {
            Some(shrunk) => *durable = shrunk,
            None => durable.add_all(&batch),
        }
        Ok(())
    }

    /// Notes a mark that may concern hard links whose other names are not marked.
    pub(crate) fn note_move(&self) {
        self.moves.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn moves(&self) -> u64 {
        self.moves.load(Ordering::Acquire)
    }

    /// Forgets the checkpoint, so that the next reintegration compares everything. Durable on return.
    ///
    /// # Errors
    /// The file cannot be removed: nothing may be changed that it does not cover.
    pub(crate) fn give_up(&self, reason: impl Display) -> io::Result<()> {
        self.give_up_locked(&mut self.file.lock(), reason)?;
        self.tidy();
        Ok(())
    }

    fn give_up_locked(
        &self,
        file: &mut Option<JournalFile>,
        reason: impl Display,
    ) -> io::Result<()> {
        *file = None;
        if !self.checkpoints().is_empty() {
            self.remove(reason)?;
        }
        self.state.lock().clear();
        Ok(())
    }

    fn remove(&self, reason: impl Display) -> io::Result<()> {
        JournalFile::remove(&self.directory)?;
        tracing::info!(
            module = self.module,
            "a resync compares all files until the next checkpoint, because {reason}"
        );
        Ok(())
    }
}

impl JournalState {
    /// Takes what a file says. Changes nothing when its database cannot be read.
    fn restore(&mut self, directory: &Path, heading: Heading, marks: &[Mark]) -> io::Result<()> {
        if let Some(DatabaseRef::Sealed(sealed)) = heading.database {
            self.earlier.add_listed(sealed.read(directory)?);
            self.unsaved.count(true);
        }
        // The set may become coarser than the file. That is safe, because each later reading makes it so in the same way.
        self.durable.add_all(marks);
        self.earlier.add_listed(self.durable.listed());
        (self.heading, self.is_kept) = (heading, true);
        Ok(())
    }

    fn tree(&self) -> Option<store::TreeVersion> {
        match self.heading.database? {
            DatabaseRef::Tree(version) => Some(version),
            DatabaseRef::Sealed(_) => None,
        }
    }

    fn add_fine(&mut self, path: &[u8], part: &Part) {
        let is_new = self.recent.add_fine(path, part);
        self.unsaved.count(is_new);
        if let Some(later) = &mut self.since_cut {
            later.add_fine(path, part);
        }
    }

    /// The next file covers every change by itself.
    fn forget_database(&mut self) {
        (self.heading.database, self.since_cut, self.unsaved) = Default::default();
    }

    fn fine(&self) -> Marks {
        let mut marks = self.earlier.clone();
        marks.add_listed(self.recent.listed());
        marks
    }

    fn clear(&mut self) {
        self.heading.checkpoints.clear();
        self.forget_database();
        self.is_kept = false;
        self.generation.advance();
        (self.durable, self.earlier, self.recent) = Default::default();
    }
}
