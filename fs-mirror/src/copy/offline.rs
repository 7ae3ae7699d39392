//! Finds the changes that were made while the directory was not mounted, and marks them in the journal.
//!
//! The search reads the status of every file. For a gap during which the cover stayed on, it is deferred until the copies are in sync.

use std::io;
use std::sync::atomic::Ordering;

use rustix::fs::{FileType, Stat, fstat};
use rustix::io::Errno;

use super::journaling::{IsOver, is_linked, until};
use super::{Copy, Foreign, Unmarked};
use crate::journal::Journal;
use crate::journal::marks::{Mark, Part};

pub(crate) const CHANGED_BY_HAND: &str = "files were changed while the directory was not mounted";
const NO_JOURNAL: &str = "the module has namespacepolicy=\"0\"";
/// With more changed objects, everything is compared.
const CHANGES_MAX: usize = 50_000;

/// The result of [`Copy::examine`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OfflineChanges {
    None,
    Found,
    /// [`crate::Aside::is_changed_by_hand`] does not look for these.
    FoundBelowCover,
}

fn mark_of(path: &[u8], stat: &Stat) -> Mark {
    let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
    Mark {
        path: path.to_vec(),
        part: if is_directory {
            Part::Names
        } else {
            Part::WHOLE
        },
    }
}

impl Unmarked {
    pub(crate) fn is_offline_change(&self, stat: &Stat) -> bool {
        self.unexamined.lock().is_foreign(stat)
    }

    /// Marks an object that was changed offline, before a new change overwrites the time that shows it.
    pub(crate) fn check(
        &self,
        journal: &Journal,
        path: Option<&[u8]>,
        stat: &Stat,
    ) -> io::Result<()> {
        if !self.is_offline_change(stat) {
            return Ok(());
        }
        self.found(|| match path.filter(|_| !is_linked(stat)) {
            Some(path) => journal.mark(path, &mark_of(path, stat).part),
            None => journal.give_up(CHANGED_BY_HAND),
        })
    }

    /// No checkpoint may drop the marks, and the next session must see them.
    fn found(&self, mark: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.is_found.store(true, Ordering::Release);
        let marked = mark();
        self.tell_found();
        marked
    }
}

impl Copy {
    /// Before a resync: makes the journal cover every change of this copy, or discards it.
    pub(crate) fn examine(&self, is_over: IsOver<'_>) -> io::Result<OfflineChanges> {
        let mut gaps = self.unmarked.unexamined.lock().clone();
        let were_covered = !gaps.is_nothing() && self.custody.were_covered(&gaps);
        if self.is_doubted() {
            self.journal.give_up("the disk of this copy has failed")?;
        }
        if gaps.is_of_new_copy() {
            self.journal.give_up(CHANGED_BY_HAND)?;
        }
        if !self.tuning.get().keeps_journal {
            self.journal.give_up(NO_JOURNAL)?;
        }
        // Without a journal, the full comparison finds every change.
        if self.journal.generation().is_some() {
            // The stamp of a resume point would hide a change of the root.
            self.unmarked
                .check(&self.journal, Some(&[]), &fstat(self.root())?)?;
            if !self.unmarked.is_found.load(Ordering::Acquire) && were_covered {
                gaps = Foreign::default();
            } else if !gaps.is_nothing() {
                tracing::info!(
                    module = self.module,
                    "searching {} for offline changes before the resync",
                    self.directory.display()
                );
            }
            self.search_for(&gaps, is_over)?;
        }
        // The evidence may belong to the next role by now.
        if is_over() {
            return Err(Errno::CANCELED.into());
        }
        self.unmarked.unexamined.lock().remove(&gaps);
        let was_found = self.unmarked.is_found.swap(false, Ordering::AcqRel);
        self.unmarked
            .awaits_examination
            .store(false, Ordering::Release);
        Ok(
            match (was_found && self.tuning.get().keeps_journal, were_covered) {
                (false, _) => OfflineChanges::None,
                (true, false) => OfflineChanges::Found,
                (true, true) => OfflineChanges::FoundBelowCover,
            },
        )
    }

    /// Runs the deferred search. False when the copy has an offline change that no resync has compared, which a checkpoint would hide.
    pub(crate) fn is_fit_for_checkpoint(&self, is_over: IsOver<'_>) -> bool {
        let gaps = self.unmarked.unexamined.lock().clone();
        let is_found = || self.unmarked.is_found.load(Ordering::Acquire);
        if is_found() || self.search_for(&gaps, is_over).is_err() || is_found() {
            return false;
        }
        self.unmarked.unexamined.lock().remove(&gaps);
        true
    }

    /// True when the change time of this object says that it must be set aside before it is overwritten.
    pub(crate) fn is_foreign(&self, stat: &Stat) -> bool {
        self.custody.past_gaps().is_foreign(stat)
    }

    /// A deferred search may find a change after the copies counted as equal. The next resync must still set that file aside.
    pub(super) fn keep_late_findings(&self) {
        if self.unmarked.is_found.load(Ordering::Acquire) {
            self.custody.restore(&self.unmarked.unexamined.lock());
        }
    }

    /// The deferred search stays due.
    pub(crate) fn is_fit_for_resume_point(&self) -> bool {
        self.tuning.get().keeps_journal
            && !self.is_doubted()
            && !self.unmarked.is_found.load(Ordering::Acquire)
    }

    /// Spares the next daemon the gaps that the current resync covers. A new copy would otherwise be compared from the start.
    pub(crate) fn record_examined(&self) {
        let mut examined = self.custody.past_gaps();
        examined.remove(&self.unmarked.unexamined.lock());
        self.custody.record_examined(&examined);
    }

    /// Marks everything that is `foreign`. Also searches without a journal, because a checkpoint would begin one.
    pub(super) fn search_for(&self, foreign: &Foreign, is_over: IsOver<'_>) -> io::Result<()> {
        if foreign.is_nothing() {
            return Ok(());
        }
        if !self.tuning.get().keeps_journal {
            return self.give_up_until_resync(NO_JOURNAL);
        }
        if foreign.has_clock_gone_back() {
            return self.give_up_until_resync(
                "the clock was set back while the directory was not mounted",
            );
        }
        let limit = self.journal.generation().map_or(0, |_| CHANGES_MAX);
        let root = fstat(self.root())?;
        let mut marks = Vec::from_iter(foreign.is_foreign(&root).then(|| mark_of(&[], &root)));
        let walked = self.walk(&[], |path, stat| {
            marks.extend(foreign.is_foreign(stat).then(|| mark_of(path, stat)));
            until(marks.len() > limit || is_over())
        });
        match walked {
            Ok(flow) if flow.is_break() && marks.len() <= limit => Err(Errno::CANCELED.into()),
            Ok(_) if marks.is_empty() => Ok(()),
            Ok(_) if marks.len() <= limit => {
                let first = format!(
                    "{}/{}",
                    self.directory.display(),
                    marks[0].path.escape_ascii()
                );
                tracing::info!(
                    module = self.module,
                    count = marks.len(),
                    first,
                    "{CHANGED_BY_HAND}: the resync compares them"
                );
                self.unmarked.found(|| self.journal.mark_all(marks))
            }
            Err(errno) if marks.is_empty() => {
                self.give_up_until_resync(&format!("the directory cannot be searched: {errno}"))
            }
            Ok(_) | Err(_) => self
                .unmarked
                .found(|| self.journal.give_up(CHANGED_BY_HAND)),
        }
    }

    fn give_up_until_resync(&self, reason: &str) -> io::Result<()> {
        self.unmarked.is_found.store(true, Ordering::Release);
        self.journal.give_up(reason)
    }
}
