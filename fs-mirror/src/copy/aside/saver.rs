//! Saves all directories of a diverged copy before its resync starts, so that an application can be started from them.
//!
//! 1. Each directory is copied into [`SCRATCH`] in its set, and synced. After a crash this starts over; the copy is still untouched.
//! 2. The file [`NOTE`] commits the save. From then on the resync may have changed the copy, which must not be saved again.
//! 3. The trees get their final names. After a crash this is repeated.
//!
//! A promotion removes the note, because the copy can then diverge again under the same mark.

#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{Mode, OFlags};

use super::content::CopyError;
use super::{TREE, changed_at_unix_ms, entries_of, tree};
use crate::copy::sealed;
use crate::{Copy, Epoch};

/// In the state directory of the first copy: the epoch of the mark and the number of the tree, which is 0 if none was needed.
const NOTE: &str = "saved-tree";
const MAGIC: &[u8; 8] = b"SKSAVED1";
const SCRATCH: &str = "unfinished";
/// A failed save is retried after ten times its duration, within these limits.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// A save that is faster is reported only when it is complete.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// A complete copy of one replicated directory as it was when it diverged.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SavedTree {
    /// The set that contains it.
    pub since: Epoch,
    /// From 1 within the set. Directories that were saved together have the same number.
    pub number: u64,
    /// Where it is.
    pub directory: PathBuf,
    /// When it was saved.
    pub at_unix_ms: u64,
}

/// Why a diverged copy is not saved yet.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unsaved {
    /// The save is in progress.
    #[error("the copy is being saved")]
    InProgress,
    /// The tree does not fit.
    #[error("saving the copy needs {} MB in {place}, and {} MB are available; it is retried automatically when you free space", needed.div_ceil(1_000_000), free / 1_000_000)]
    NoSpace {
        /// Where the sets are.
        place: PathBuf,
        /// Bytes.
        needed: u64,
        /// Bytes, without the reserve.
        free: u64,
    },
    /// Any other failure.
    #[error("could not save the copy in {0}: {1}; it is retried automatically")]
    Failed(PathBuf, Arc<io::Error>),
}

/// Runs the save in the background. The saver of the first directory acts for the module.
#[derive(Debug)]
pub(crate) struct Saver {
    state_dir: PathBuf,
    /// Held while a set is written or removed.
    working: Mutex<()>,
    /// Orders the writing and the removal of the note.
    noting: Mutex<()>,
    /// Never held during I/O.
    attempt: Mutex<Option<Attempt>>,
}

#[derive(Debug)]
struct Attempt {
    since: Epoch,
    phase: Phase,
    is_stopped: Arc<AtomicBool>,
    /// Stays during a retry, so that the alert does not flap.
    failure: Option<Unsaved>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Checking,
    Copying { started: Instant },
    Failed { retry_at: Instant },
    Done,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Release);
    }
}

impl Saver {
    pub(super) fn new(state_dir: &Path) -> Saver {
        Saver {
            state_dir: state_dir.to_owned(),
            working: Mutex::default(),
            noting: Mutex::default(),
            attempt: Mutex::default(),
        }
    }

    /// See [`crate::CopyGroup::save_diverged`].
    pub(crate) fn poll(self: &Arc<Self>, copies: &[Arc<Copy>], since: Epoch) -> bool {
        let mut attempt = self.attempt.lock();
        let previous = attempt.as_ref().filter(|it| it.since == since);
        match previous.map(|it| it.phase) {
            Some(Phase::Done) => return true,
            Some(Phase::Checking | Phase::Copying { .. }) => return false,
            Some(Phase::Failed { retry_at }) if Instant::now() < retry_at => return false,
            Some(Phase::Failed { .. }) | None => {}
        }
        let job = Job {
            saver: Arc::clone(self),
            copies: copies.to_vec(),
            since,
            is_stopped: Arc::default(),
        };
        let next = Attempt {
            since,
            phase: Phase::Checking,
            is_stopped: Arc::clone(&job.is_stopped),
            failure: previous.and_then(|it| it.failure.clone()),
        };
        let thread = std::thread::Builder::new().name("mirror-save".into());
        match thread.spawn(move || job.run()) {
            Ok(_) => *attempt = Some(next),
            Err(error) => tracing::warn!(%error, "could not start saving the diverged copy"),
        }
        false
    }

    /// See [`crate::AsideGroup::unsaved`].
    pub(crate) fn unsaved(&self, since: Epoch) -> Option<Unsaved> {
        let attempt = self.attempt.lock();
        let attempt = attempt.as_ref().filter(|it| it.since == since)?;
        match attempt.phase {
            Phase::Copying { started } if started.elapsed() >= REPORT_AFTER => {
                Some(Unsaved::InProgress)
            }
            Phase::Checking | Phase::Copying { .. } | Phase::Failed { .. } => {
                attempt.failure.clone()
            }
            Phase::Done => None,
        }
    }

    /// Cancels a running save without waiting for it.
    pub(crate) fn cancel(&self) {
        *self.attempt.lock() = None;
    }

    /// The copy accepts writes from now on, so no earlier save covers it.
    pub(crate) fn on_promoted(&self) {
        self.cancel();
        let _noting = self.noting.lock();
        if let Err(error) = store::StateFile::new(self.state_dir.join(NOTE)).remove() {
            tracing::warn!(%error, "could not remove {NOTE} in {}", self.state_dir.display());
        }
    }

    /// Stops saving the set `since`, which an operator discards, and waits until nothing writes to it.
    pub(super) fn abandon(&self, since: Epoch) -> MutexGuard<'_, ()> {
        if let Some(attempt) = self.attempt.lock().as_mut().filter(|it| it.since == since) {
            attempt.is_stopped.store(true, Ordering::Release);
            attempt.phase = Phase::Done;
        }
        self.working.lock()
    }

    /// The number of the tree that is committed for `since`. An unreadable note counts as none, which at worst saves one tree more.
    fn read_note(&self, since: Epoch) -> Option<u64> {
        let note = sealed::read(&self.state_dir, NOTE, MAGIC).ok()??;
        let number = note.strip_prefix(&since.0.to_le_bytes())?;
        Some(u64::from_le_bytes(number.try_into().ok()?))
    }
}

/// One attempt, in its thread.
struct Job {
    saver: Arc<Saver>,
    copies: Vec<Arc<Copy>>,
    since: Epoch,
    is_stopped: Arc<AtomicBool>,
}

impl Job {
    fn run(self) {
        let _working = self.saver.working.lock();
        let started = Instant::now();
        let saved = self.save();
        let retry_at = Instant::now() + (started.elapsed() * 10).clamp(RETRY_MIN, RETRY_MAX);
        match saved {
            Ok(()) => self.enter(Phase::Done, None),
            Err(failure) => self.enter(Phase::Failed { retry_at }, Some(failure)),
        }
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }

    fn enter(&self, phase: Phase, failure: Option<Unsaved>) {
        let mut attempt = self.saver.attempt.lock();
        let Some(attempt) = attempt.as_mut().filter(|_| !self.is_stopped()) else {
            return;
        };
        attempt.phase = phase;
        if let Some(failure) = failure
            && attempt.failure.replace(failure.clone()).is_none()
        {
            let module = self.copies[0].module();
            tracing::warn!(module, "the diverged copy is left untouched: {failure}");
        }
    }

    fn save(&self) -> Result<(), Unsaved> {
        let number = match self.saver.read_note(self.since) {
            Some(number) => number,
            None if !self.copies.iter().any(|it| self.may_have_own_writes(it)) => self.commit(0)?,
            None => {
                let copied = self.copy_all().inspect_err(|_| self.clean_up());
                self.commit(copied?)?
            }
        };
        for copy in self.copies.iter().filter(|_| number > 0) {
            self.publish(copy, number)
                .map_err(failed(copy.aside().place()))?;
        }
        self.clean_up();
        for copy in &self.copies {
            copy.aside().list_trees();
        }
        Ok(())
    }

    /// False when the journal proves that this server has changed nothing since both copies were equal (R9).
    fn may_have_own_writes(&self, copy: &Copy) -> bool {
        let is_unmarked = || copy.journal.marks().is_some_and(|marks| marks.is_empty());
        // The search for offline changes marks those that it finds.
        !(is_unmarked() && copy.examine(&|| self.is_stopped()).is_ok() && is_unmarked())
    }

    /// Returns a number that no tree of these sets has.
    fn copy_all(&self) -> Result<u64, Unsaved> {
        let started = Instant::now();
        self.enter(Phase::Copying { started }, None);
        // The remains of an interrupted save may take the space that this one needs.
        self.clean_up();
        let mut number = 1;
        for copy in &self.copies {
            let (place, set) = (copy.aside().place(), copy.aside().directory_of(self.since));
            for earlier in trees_in(&set, self.since).map_err(failed(place))? {
                number = number.max(earlier.number.saturating_add(1));
            }
            let scratch = create_scratch(&set).map_err(failed(place))?;
            tree::copy(copy.root(), &scratch, &self.is_stopped).map_err(|error| match error {
                CopyError::NoRoom { needed, free } => Unsaved::NoSpace {
                    place: place.to_owned(),
                    needed,
                    free,
                },
                CopyError::System(errno) => failed(place)(errno.into()),
            })?;
        }
        Ok(number)
    }

    fn commit(&self, number: u64) -> Result<u64, Unsaved> {
        let (_noting, state_dir) = (self.saver.noting.lock(), &self.saver.state_dir);
        let note = [self.since.0, number].map(u64::to_le_bytes).concat();
        let written = match self.is_stopped() {
            true => Err(io::ErrorKind::Interrupted.into()),
            false => sealed::replace(state_dir, NOTE, MAGIC, &note).map_err(io::Error::other),
        };
        written.map(|()| number).map_err(failed(state_dir))
    }

    /// Does nothing if an earlier attempt has renamed the tree.
    fn publish(&self, copy: &Copy, number: u64) -> io::Result<()> {
        let (path, name) = (copy.aside().directory_of(self.since), tree_name(number));
        store::unless_missing(open_set(&path).and_then(|set| {
            rustix::fs::renameat(&set, Path::new(SCRATCH).join(TREE), &set, &name)?;
            rustix::fs::fsync(&set)?;
            let (module, tree) = (copy.module(), path.join(name));
            tracing::info!(module, "saved the diverged copy in {}", tree.display());
            Ok(())
        }))
        .map(drop)
    }

    /// Removes the scratch directories, and the sets that are empty then.
    fn clean_up(&self) {
        for copy in &self.copies {
            let path = copy.aside().directory_of(self.since);
            let removed = open_set(&path).and_then(|set| {
                fs::remove_dir_all(format!("/proc/self/fd/{}/{SCRATCH}", set.as_raw_fd()))?;
                fs::remove_dir(&path)
            });
            tracing::debug!(?removed, "cleaned up {}", path.display());
        }
    }
}

fn create_scratch(set: &Path) -> io::Result<OwnedFd> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(set)?;
    Ok(tree::create_directory(open_set(set)?, SCRATCH)?)
}

/// Refuses a set of another user, because the parent of a replicated directory often belongs to the application.
fn open_set(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let set = rustix::fs::open(path, flags, Mode::empty())?;
    if rustix::fs::fstat(&set)?.st_uid != rustix::process::geteuid().as_raw() {
        let why = format!("{} must be owned by root", path.display());
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(set)
}

fn tree_name(number: u64) -> String {
    match number {
        1 => TREE.to_owned(),
        _ => format!("{TREE}.{number}"),
    }
}

/// The complete trees in the directory of the set `since`, oldest first.
pub(super) fn trees_in(set: &Path, since: Epoch) -> io::Result<Vec<SavedTree>> {
    let number_of = |name: &str| match name.strip_prefix(TREE)? {
        "" => Some(1),
        suffix => suffix.strip_prefix('.')?.parse().ok(),
    };
    let mut trees = Vec::new();
    for entry in entries_of(set)? {
        if let Some(number) = entry.file_name().to_str().and_then(number_of) {
            trees.push(SavedTree {
                since,
                number,
                directory: entry.path(),
                at_unix_ms: changed_at_unix_ms(&entry.metadata()?),
            });
        }
    }
    trees.sort();
    Ok(trees)
}

fn failed(place: &Path) -> impl Fn(io::Error) -> Unsaved {
    move |error| Unsaved::Failed(place.to_owned(), Arc::new(error))
}
