//! Holds the journal of a copy against its directory: before its marks are believed, and before they are dropped.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{FileType, Stat, fstat};
use rustix::io::Errno;

use super::unmarked::{ChangeTime, change_time};
use super::{Copy, CopyConfig, Custody, Foreign, opened};
use crate::journal::marks::{Mark, Marks, Part};
use crate::journal::{Generation, Journal};

pub(crate) const CHANGED_BY_HAND: &str = "files were changed while the directory was not mounted";
const NO_JOURNAL: &str = "the module has namespacepolicy=\"0\"";
const MOUNT_LOST: &str = "somebody else took the mount off";
/// With more hard links to search, everything is marked.
const LINKS_MAX: usize = 100_000;

/// All modules lose their peer at once. A save that does not get its turn stays due.
static ONE_SAVE: Mutex<()> = Mutex::new(());

/// Says when a search should end early. It fails with `ECANCELED` then.
pub(crate) type IsOver<'a> = &'a dyn Fn() -> bool;

pub(super) fn open(config: &CopyConfig, root: &OwnedFd, custody: &Custody) -> io::Result<Journal> {
    let local_files = config.local_files.as_ref().map_or(0, |rule| rule.digest);
    let journal = Journal::open(
        &config.state_dir,
        &config.module,
        change_time(&fstat(root)?),
        local_files,
    )?;
    if !custody.is_on_disk() {
        journal.give_up("nobody knows since when the directory is not mounted")?;
    }
    if opened::mounted_note(config).exists() {
        journal.give_up(MOUNT_LOST)?;
    }
    Ok(journal)
}

impl Copy {
    /// Before a resync: gives the journal up unless it covers every change of this copy. Reads the status of all files if the directory was without its
    /// mount since the copies were equal.
    pub(crate) fn examine(&self, is_over: IsOver<'_>) -> io::Result<()> {
        if self.is_doubted() {
            self.journal.give_up("the disk of this copy has failed")?;
        }
        if self.custody.is_new() || self.custody.is_by_hand() {
            self.journal.give_up(CHANGED_BY_HAND)?;
        }
        if !self.tuning.get().keeps_journal {
            self.journal.give_up(NO_JOURNAL)?;
        }
        let has_journal = self.journal.generation().is_some();
        if has_journal {
            self.search_once(is_over)?;
        }
        // The evidence may belong to the next role by now.
        if is_over() {
            return Err(Errno::CANCELED.into());
        }
        if !has_journal {
            // A whole comparison finds every change.
            *self.unmarked.unexamined.lock() = Foreign::default();
        }
        self.unmarked.is_found.store(false, Ordering::Release);
        Ok(())
    }

    /// False when the copy was changed by hand during a switchover, after which nothing is compared. A checkpoint would hide that from
    /// the next resync.
    pub(crate) fn is_fit_for_checkpoint(&self, is_over: IsOver<'_>) -> bool {
        self.search_once(is_over).is_ok() && !self.unmarked.is_found.load(Ordering::Acquire)
    }

    fn search_once(&self, is_over: IsOver<'_>) -> io::Result<()> {
        let foreign = self.unmarked.unexamined.lock().clone();
        self.search_for(&foreign, is_over)?;
        let mut unexamined = self.unmarked.unexamined.lock();
        if *unexamined == foreign {
            *unexamined = Foreign::default();
        }
        Ok(())
    }

    /// Gives the journal up if anything is `foreign`, or may be. Also searches without a journal, because a checkpoint would begin one.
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
        let mut is_found = foreign.is_foreign(&fstat(self.root())?);
        let walked = self.walk(&[], |_, stat| {
            is_found |= foreign.is_foreign(stat);
            until(is_found || is_over())
        });
        match walked {
            _ if is_found => {
                let given_up = self.give_up_until_resync(CHANGED_BY_HAND);
                self.unmarked.tell_found();
                given_up
            }
            Ok(ControlFlow::Continue(())) => Ok(()),
            Ok(ControlFlow::Break(())) => Err(Errno::CANCELED.into()),
            Err(errno) => {
                self.give_up_until_resync(&format!("the directory cannot be searched: {errno}"))
            }
        }
    }

    fn give_up_until_resync(&self, reason: &str) -> io::Result<()> {
        self.unmarked.is_found.store(true, Ordering::Release);
        self.journal.give_up(reason)
    }

    /// Marks all names of each file that is marked by its number, or lies in a directory that was moved. A reintegration that saw only
    /// some names of a file would tear them apart from the others.
    pub(crate) fn resolve_links(&self, is_over: IsOver<'_>) -> io::Result<()> {
        let Some(marks) = self
            .journal
            .marks()
            .filter(|marks| !marks.covers(&[], &Part::WHOLE))
        else {
            return Ok(());
        };
        let names = self
            .linked_inodes(&marks, is_over)
            .and_then(|inodes| self.names_of(&inodes, is_over));
        match names {
            _ if is_over() => Err(Errno::CANCELED.into()),
            Ok(mut names) => {
                names.retain(|mark| !marks.covers(&mark.path, &mark.part));
                self.journal.mark_all(names)
            }
            Err(errno) => self
                .journal
                .give_up(format!("the names of hard links were not found: {errno}")),
        }
    }

    fn linked_inodes(&self, marks: &Marks, is_over: IsOver<'_>) -> Result<HashSet<u64>, Errno> {
        let (mut inodes, mut unseen_names) = (HashSet::new(), HashMap::new());
        for Mark { path, part } in marks.list_unpacked() {
            if let Part::Inode(number) = part {
                inodes.insert(number);
            } else if part == Part::WHOLE {
                complete(self.walk(&path, |_, stat| {
                    if is_linked(stat) {
                        let unseen = unseen_names.entry(stat.st_ino).or_insert(stat.st_nlink);
                        *unseen = unseen.saturating_sub(1);
                    }
                    until(unseen_names.len() > LINKS_MAX || is_over())
                })?)?;
            }
        }
        unseen_names.retain(|_, unseen| *unseen > 0);
        inodes.extend(unseen_names.into_keys());
        Ok(inodes)
    }

    fn names_of(&self, inodes: &HashSet<u64>, is_over: IsOver<'_>) -> Result<Vec<Mark>, Errno> {
        let mut names = Vec::new();
        if !inodes.is_empty() {
            complete(self.walk(&[], |path, stat| {
                if inodes.contains(&stat.st_ino) {
                    names.push(Mark {
                        path: path.to_vec(),
                        part: Part::Bytes(0..u64::MAX),
                    });
                }
                until(names.len() > LINKS_MAX || is_over())
            })?)?;
        }
        Ok(names)
    }

    /// Stamps the directory for the checkpoint of this generation, and puts the copy on its disk. `None`: the checkpoint is cancelled.
    ///
    /// # Errors
    /// See [`Copy::sync`].
    pub(crate) fn sync_for(&self, generation: Generation) -> Result<Option<ChangeTime>, Errno> {
        let stamp = self
            .unmarked
            .stamp(self.root(), || self.journal.is_current(generation));
        let stamp =
            stamp.inspect_err(|errno| tracing::debug!(%errno, "could not stamp the directory"));
        match stamp {
            Ok(Some(stamp)) => self.sync().map(|()| Some(stamp)),
            Ok(None) | Err(_) => Ok(None),
        }
    }

    /// Puts the fine marks on the disk, so that a crash does not make them coarse. A primary does that by itself when no checkpoint drops
    /// them. False when there is no journal, or the marks were not saved; the coarse ones stay then.
    pub fn save_marks(&self) -> bool {
        let is_saved = self.journal.save();
        if is_saved {
            self.journal.compact();
        }
        self.journal.close_if_idle();
        is_saved
    }

    /// Begins to save the fine marks if that is due. Nobody waits for the thread, whose disk may hang.
    pub(crate) fn save_marks_if_due(self: &Arc<Self>, now: Instant, is_alone: bool) {
        if !self.journal.is_save_due(now, is_alone) {
            return self.journal.close_if_idle();
        }
        let copy = Arc::clone(self);
        let thread = std::thread::Builder::new().name("mirror-journal".into());
        if let Err(error) = thread.spawn(move || {
            ONE_SAVE
                .try_lock_for(Duration::from_secs(1))
                .map(|_turn| copy.save_marks())
        }) {
            tracing::debug!(%error, "could not start a thread that saves the fine marks");
        }
    }

    /// Notes that the bare directory was open to everybody, for nobody knows how long.
    pub(crate) fn note_lost_mount(&self) {
        if let Err(error) = self.journal.give_up(MOUNT_LOST) {
            tracing::warn!(module = self.module, %error, "could not remove the journal");
        }
    }
}

fn is_linked(stat: &Stat) -> bool {
    stat.st_nlink > 1 && !FileType::from_raw_mode(stat.st_mode).is_dir()
}

fn until(is_enough: bool) -> ControlFlow<()> {
    if is_enough {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

fn complete(walked: ControlFlow<()>) -> Result<(), Errno> {
    walked.continue_value().ok_or(Errno::MLINK)
}
