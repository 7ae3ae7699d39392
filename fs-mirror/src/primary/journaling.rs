//! The primary's half of the dialogue about the journals: it finds what a resync must compare, and makes the checkpoints.

mod offline_names;
mod resume_point;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Mutex, RwLockWriteGuard};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

use crate::Copy;
use crate::copy::offline::OfflineChanges;
use crate::fs::Fs;
use crate::fs::inodes::Inode;
use crate::fs::shipping::{Completion, Shipping};
use crate::journal::marks::{Mark, Marked, Marks};
use crate::journal::renames::Hint;
use crate::journal::{CheckpointId, Generation, STANDSTILL_PAUSE, Snapshot};
use crate::primary::dialogue::Dialogue;
use crate::primary::replicator::Replicator;
use crate::primary::resync::clearing::Clearing;
use crate::stream::notice::{RENAMES_IN_NOTICE_MAX, ToSecondary};

/// Linux writes changed pages back after the same time, so a checkpoint adds little to the work of the disk.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(30);
/// The application may move directories while hard links are searched. After so many searches everything is compared.
const LINK_SEARCHES_MAX: usize = 4;

/// The parts that one session works with.
pub(super) struct Journaling<C: Completion> {
    pub(super) copy: Arc<Copy>,
    pub(super) fs: Arc<Fs<C>>,
    pub(super) replicator: Arc<Replicator<C>>,
    pub(super) dialogue: Arc<Dialogue>,
    pub(super) session: u64,
    /// The thread of the newest resume point.
    pub(super) resume_point: Mutex<Option<JoinHandle<()>>>,
    /// The secondary has refused a resume point. Further ones would push the shared checkpoint out of the journal.
    pub(super) has_refused: AtomicBool,
}

impl<C: Completion> Journaling<C> {
    /// Begins the resync with what both journals have marked, or else with everything. Returns the directory to list first, and the
    /// source of the marks that were not loaded.
    ///
    /// # Errors
    /// The session is over, or a journal that must not be used cannot be removed.
    pub(super) fn begin_resync(&self) -> io::Result<(Arc<Inode>, Option<Arc<Snapshot>>)> {
        let journal = &self.copy.journal;
        let theirs = self.marks_of_secondary()?.map(|marks| marks.list());
        if let Some(theirs) = &theirs {
            self.mark_offline_names(theirs)?;
        }
        if self.replicator.is_peer_full() {
            self.make_room(theirs.as_deref())?;
        }
        if let Some(theirs) = theirs {
            for _ in 0..LINK_SEARCHES_MAX {
                let still = self.standing_still()?;
                let moves = journal.moves();
                drop(still);
                self.copy.resolve_links(&|| self.dialogue.is_over())?;
                let Some(saved) = journal.saved_marks() else {
                    break;
                };
                let snapshot = saved.snapshot.clone();
                let _still = self.standing_still()?;
                if journal.moves() == moves
                    && let Some(mut marks) = saved.with_unsaved()
                {
                    marks.add_all_fine(&theirs);
                    return Ok((
                        self.fs.begin_resync(self.session, marks.into_tree()),
                        snapshot,
                    ));
                }
            }
        }
        Ok((self.fs.begin_resync(self.session, Marked::whole()), None))
    }

    /// Removes from the secondary what the resync would remove sooner or later.
    fn make_room(&self, theirs: Option<&[Mark]>) -> io::Result<()> {
        self.copy.resolve_links(&|| self.dialogue.is_over())?;
        let marked = match (self.copy.journal.marks(), theirs) {
            (Some(mut marks), Some(theirs)) => {
                marks.add_all_fine(theirs);
                marks.into_tree()
            }
            (None, _) | (_, None) => Marked::whole(),
        };
        Clearing::new(self).run(marked)
    }

    fn standing_still(&self) -> io::Result<RwLockWriteGuard<'_, ()>> {
        while !self.dialogue.is_over() {
            if let Some(still) = self.copy.journal.standing_still() {
                return Ok(still);
            }
            self.dialogue.rest(STANDSTILL_PAUSE);
        }
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    fn marks_of_secondary(&self) -> io::Result<Option<Marks>> {
        let journal = &self.copy.journal;
        // A checkpoint of the session before must not change the answer any more.
        journal.next_generation();
        self.send_renames();
        let mut theirs = None;
        if self
            .replicator
            .notify(self.session, &ToSecondary::AskMarks(journal.checkpoints()))
        {
            let examined = self.copy.examine(&|| self.dialogue.is_over())?;
            self.send_proof(examined);
            if examined == OfflineChanges::FoundBelowCover {
                // The node asks the secondary to keep its differing files, and begins another session.
                self.fs.abandon(self.session, super::CHANGED_IN_SWITCHOVER);
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            theirs = self.dialogue.marks();
        }
        match theirs {
            Some((shared, marks)) => {
                // The secondary has followed them. A second time would undo a rotation of logs.
                journal.renames.lock().clear();
                journal.keep_only(shared).map(|()| Some(marks))
            }
            None if self.replicator.session() != self.session => {
                Err(io::ErrorKind::ConnectionAborted.into())
            }
            None => journal
                .give_up("the secondary has no matching journal")
                .map(|()| None),
        }
    }

    /// A tree that cannot be searched proves nothing, so nothing is sent then (R24).
    fn send_proof(&self, examined: OfflineChanges) {
        let notice = self
            .copy
            .supersedes_peer(examined)
            .and_then(|supersedes| match supersedes {
                true => Ok(ToSecondary::Supersedes),
                false => self.copy.origin().map(ToSecondary::Origin),
            });
        if let Ok(notice) = notice {
            self.replicator.notify(self.session, &notice);
        }
    }

    /// The secondary follows them before it answers with its marks, which then cover what it has moved.
    fn send_renames(&self) {
        // A rename would hide the change time by which the secondary knows what to save.
        if self.copy.custody.is_by_hand() {
            return;
        }
        let exists = |path: &[u8]| {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
            openat2(self.copy.root(), path, flags, Mode::empty(), resolve).is_ok()
        };
        // This also loads the renames of the previous run.
        let marks = self.copy.journal.marks();
        // A copy, so that the application does not wait for the disk.
        let missed = self.copy.journal.renames.lock().clone();
        let renames = missed.useful(exists);
        if renames.is_empty() {
            return;
        }
        for some in renames.chunks(RENAMES_IN_NOTICE_MAX) {
            let hints = some
                .iter()
                .map(|rename| Hint::new(rename.clone(), marks.as_ref()));
            self.replicator
                .notify(self.session, &ToSecondary::Renames(hints.collect()));
        }
    }

    /// Makes checkpoints from now on, because the copies are in sync. Nobody waits for the thread, whose disk may hang.
    pub(super) fn start_checkpoints(self: Arc<Self>, is_due: bool) {
        self.copy.journal.renames.lock().clear();
        let is_due = self
            .dialogue
            .pause(Duration::ZERO)
            .is_some_and(|is_wanted| is_wanted || is_due);
        let thread = std::thread::Builder::new().name("mirror-journal".into());
        let spawned = thread.spawn(move || {
            // The secondary handles one checkpoint at a time.
            let resume_point = self.resume_point.lock().take();
            drop(resume_point.map(JoinHandle::join));
            let mut next = Some(is_due);
            while let Some(is_due) = next {
                if is_due && self.copy.tuning().get().keeps_journal {
                    self.checkpoint();
                }
                next = self
                    .dialogue
                    .pause(CHECKPOINT_EVERY)
                    .map(|is_wanted| is_wanted || !self.copy.journal.is_clean());
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "could not start a thread for checkpoints: the next resync takes longer");
        }
    }

    fn checkpoint(&self) {
        let journal = &self.copy.journal;
        if self.copy.is_doubted() || !self.copy.is_fit_for_checkpoint(&|| self.dialogue.is_over()) {
            return;
        }
        let Some(generation) = journal.begin(|| self.replicator.session() == self.session) else {
            return;
        };
        if let Some(stamp) = self.sync_for(generation) {
            self.agree(generation, stamp, ToSecondary::Checkpoint);
        }
    }

    fn sync_for(&self, generation: Generation) -> Option<(i64, i64)> {
        self.copy
            .sync_for(generation)
            .inspect_err(|errno| self.fs.note_failed_sync(*errno))
            .ok()?
    }

    /// The steps of a checkpoint after the sync. True when it is complete.
    fn agree(
        &self,
        generation: Generation,
        stamp: (i64, i64),
        notice: fn(CheckpointId) -> ToSecondary,
    ) -> bool {
        self.fs.sweep_times();
        let (journal, id) = (&self.copy.journal, CheckpointId(rand::random()));
        journal.announce(generation, id, stamp)
            && self.replicator.notify(self.session, &notice(id))
            && self.dialogue.has_checkpoint(id)
            && journal.complete(generation, id)
    }
}
