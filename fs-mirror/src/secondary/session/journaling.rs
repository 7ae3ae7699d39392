//! The secondary's half of the dialogue about the journals.
//!
//! Searching the tree and syncing it may take minutes. A thread of its own does that, and nobody waits for its end, so it delays no
//! change. After a takeover only a sync of the whole copy waits for the one that is under way here.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

use super::receiver::SessionState;
use super::renaming;
use crate::Copy;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::inner_mounts;
use crate::copy::offline::OfflineChanges;
use crate::journal::marks::{Mark, Part};
use crate::journal::renames::{Hint, RENAMES_MAX};
use crate::journal::{CheckpointId, Generation};
use crate::stream::notice::{MARKS_IN_NOTICE_MAX, ToPrimary, ToSecondary};
use crate::stream::wire::{WireError, tag};

/// The state of the dialogue in one session.
#[derive(Debug, Default)]
pub(super) struct Answering {
    state: Mutex<AnsweringState>,
    answered: Condvar,
    /// Held during each rename, which must not outlast the session.
    renaming: Mutex<()>,
}

#[derive(Debug, Default)]
struct AnsweringState {
    /// The primary asks one thing at a time.
    is_busy: bool,
    checkpoints: u64,
    /// To be followed before the marks are sent. Those beyond the limit are left out.
    renames: Vec<Hint>,
}

/// The notices that concern the journal.
enum Asked {
    Marks(Vec<CheckpointId>),
    Checkpoint(CheckpointId),
    ResumePoint(CheckpointId),
}

impl SessionState {
    /// Begins the answer. The channel of `applied` closes when every change before the notice has been applied.
    pub(super) fn on_notice(
        self: &Arc<Self>,
        copy: &Arc<Copy>,
        notice: ToSecondary,
        applied: impl FnOnce() -> mpsc::Receiver<()>,
    ) -> Result<(), WireError> {
        let notice = match notice {
            ToSecondary::AskMarks(theirs) => Asked::Marks(theirs),
            ToSecondary::Checkpoint(id) => Asked::Checkpoint(id),
            ToSecondary::ResumePoint(id) => Asked::ResumePoint(id),
            ToSecondary::Probes(probes) => return self.on_probes(copy, probes),
            ToSecondary::ProbeInOrder(probe) => {
                self.on_probe_in_order(copy, &probe);
                return Ok(());
            }
            ToSecondary::Renames(more) => {
                let mut state = self.answering.state.lock();
                state
                    .renames
                    .extend(more.into_iter().filter(renaming::is_plain));
                state.renames.truncate(RENAMES_MAX);
                return Ok(());
            }
            // Only the receiving thread knows the tree, and it has taken this notice.
            ToSecondary::Expect(_) | ToSecondary::Supersedes | ToSecondary::Origin(_) => {
                return Err(WireError::Unexpected(tag::NOTICE));
            }
        };
        // A probe must not take it, because the next checkpoint waits for the changes before the probe too.
        let applied = applied();
        if std::mem::replace(&mut self.answering.state.lock().is_busy, true) {
            return Err(WireError::Unexpected(tag::NOTICE));
        }
        let generation = copy.journal.next_generation();
        let (session, copy) = (Arc::clone(self), Arc::clone(copy));
        let thread = std::thread::Builder::new().name("mirror-journal".into());
        let answer = move || {
            let _closed = applied.recv();
            session.answer(&copy, notice, generation);
        };
        if let Err(error) = thread.spawn(answer) {
            self.fail(0, of_journal(error));
        }
        Ok(())
    }

    fn answer(&self, copy: &Copy, notice: Asked, generation: Generation) {
        let answer = match &notice {
            Asked::Marks(theirs) => self
                .send_marks(copy, theirs)
                .map(ToPrimary::MarksEnd)
                .map_err(of_journal),
            Asked::Checkpoint(id) => {
                let is_fit = !self.has_failed() && copy.is_fit_for_checkpoint(&|| self.is_over());
                checkpoint(copy, *id, generation, is_fit.then(Vec::new))
            }
            Asked::ResumePoint(id) => {
                copy.record_examined();
                let is_fit = !self.has_failed() && copy.is_fit_for_resume_point();
                let kept = copy.journal.linked_files.lock().marks();
                checkpoint(copy, *id, generation, kept.filter(|_| is_fit))
            }
        };
        let mut state = self.answering.state.lock();
        match answer {
            Ok(answer) => self.outbox.notify(&answer),
            Err(_) if self.is_over() => {}
            Err(error) => self.fail(0, error),
        }
        state.is_busy = false;
        state.checkpoints += u64::from(!matches!(notice, Asked::Marks(_)));
        self.answering.answered.notify_all();
    }

    fn send_marks(&self, copy: &Copy, theirs: &[CheckpointId]) -> io::Result<Option<CheckpointId>> {
        copy.journal.linked_files.lock().clear();
        let ours = copy.journal.checkpoints();
        let shared = ours.into_iter().find(|id| theirs.contains(id));
        match shared {
            Some(id) => copy.journal.keep_only(id)?,
            None => copy.journal.give_up("the copies share no checkpoint")?,
        }
        let changes = copy.examine(&|| self.is_over())?;
        // After the search, which goes by change times, and before that for hard links, which starts from the marks.
        self.follow_renames(copy, changes)?;
        copy.resolve_links(&|| self.is_over())?;
        let Some(mut marks) = copy.journal.marks().map(|marks| marks.list()) else {
            return Ok(None);
        };
        marks.retain(|mark| !matches!(mark.part, Part::Inode(_)));
        for some in marks.chunks(MARKS_IN_NOTICE_MAX) {
            self.outbox.notify(&ToPrimary::Marks(some.to_vec()));
            self.outbox.kick();
        }
        Ok(shared)
    }

    /// A copy with offline changes or without a journal follows none: it may have content of its own, which is set aside under the names that it has.
    fn follow_renames(&self, copy: &Copy, changes: OfflineChanges) -> io::Result<()> {
        // Those of this server's last time as primary are out of date from now on.
        copy.journal.renames.lock().clear();
        let renames = std::mem::take(&mut self.answering.state.lock().renames);
        if renames.is_empty()
            || changes != OfflineChanges::None
            || copy.is_new()
            || copy.journal.generation().is_none()
        {
            return Ok(());
        }
        renaming::mark(copy, &renames)?;
        let mounts = inner_mounts::find(&copy.root().try_clone_to_owned()?, copy.directory());
        for hint in &renames {
            let _renaming = self.answering.renaming.lock();
            if self.is_over() {
                return Err(Errno::CANCELED.into());
            }
            if let Err(error) = renaming::follow(copy, hint, &mounts) {
                tracing::debug!(%error, from = %hint.rename.from.escape_ascii(), "a rename was not followed");
            }
        }
        Ok(())
    }

    /// Asks for a checkpoint, and waits until one is complete that began after this call.
    pub(super) fn ask_for_checkpoint(&self, patience: Duration) {
        let mut state = self.answering.state.lock();
        let wanted = state.checkpoints + 1 + u64::from(state.is_busy);
        self.outbox.notify(&ToPrimary::Leaving);
        let is_waiting = |state: &mut AnsweringState| state.checkpoints < wanted && !self.is_over();
        self.answering
            .answered
            .wait_while_for(&mut state, is_waiting, patience);
    }

    /// Waits for a rename that is under way, and ends the wait for a checkpoint, because the session is over.
    pub(super) fn end_dialogue(&self) {
        drop(self.answering.renaming.lock());
        let _state = self.answering.state.lock();
        self.answering.answered.notify_all();
    }
}

/// `kept` are the marks that stay; `None` refuses the checkpoint.
fn checkpoint(
    copy: &Copy,
    id: CheckpointId,
    generation: Generation,
    kept: Option<Vec<Mark>>,
) -> Result<ToPrimary, ApplyError> {
    let Some(kept) = kept else {
        return Ok(ToPrimary::Checkpointed {
            id,
            is_durable: false,
        });
    };
    let stamp = copy.sync_for(generation).map_err(ApplyError::NotSynced)?;
    let is_durable =
        stamp.is_some_and(|stamp| copy.journal.restart_at(generation, id, stamp, &kept));
    Ok(ToPrimary::Checkpointed { id, is_durable })
}

pub(crate) fn of_journal(error: io::Error) -> ApplyError {
    during("keep the journal")(Errno::from_io_error(&error).unwrap_or(Errno::IO))
}
