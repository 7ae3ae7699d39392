//! Holds the journal of a copy against its directory: before its marks are believed, and before they are dropped.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{FileType, Stat, fstat};
use rustix::io::Errno;

use super::unmarked::{ChangeTime, change_time};
use super::{Copy, CopyConfig, Custody, opened};
use crate::journal::marks::{Mark, Marks, Part};
use crate::journal::{Generation, Journal};

const MOUNT_LOST: &str = "another process unmounted the directory";
/// With more hard links to search, everything is marked.
const LINKS_MAX: usize = 100_000;

/// All modules lose their peer at once. A save that does not get its turn stays due.
static ONE_SAVE: Mutex<()> = Mutex::new(());

/// Says when a search should end early. It fails with `ECANCELED` then.
pub(crate) type IsOver<'a> = &'a dyn Fn() -> bool;

pub(super) fn open(config: &CopyConfig, root: &OwnedFd, custody: &Custody) -> io::Result<Journal> {
    let local_files = config.local_files.as_ref().map_or(0, |rule| rule.digest);
    let stamp = change_time(&fstat(root)?);
    // First, because opening such a journal removes the evidence.
    if Journal::is_ahead_of(&config.state_dir, stamp) {
        custody.withdraw_proof();
    }
    let journal = Journal::open(&config.state_dir, &config.module, stamp, local_files)?;
    if !custody.is_on_disk() {
        journal.give_up("it is unknown when the directory was unmounted")?;
    }
    if opened::mounted_note(config).exists() {
        journal.give_up(MOUNT_LOST)?;
    }
    Ok(journal)
}

impl Copy {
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

pub(super) fn is_linked(stat: &Stat) -> bool {
    stat.st_nlink > 1 && !FileType::from_raw_mode(stat.st_mode).is_dir()
}

pub(super) fn until(is_enough: bool) -> ControlFlow<()> {
    if is_enough {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

fn complete(walked: ControlFlow<()>) -> Result<(), Errno> {
    walked.continue_value().ok_or(Errno::MLINK)
}
