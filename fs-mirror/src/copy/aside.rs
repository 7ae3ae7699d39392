//! Files that a reintegration would change or remove: they are kept beside the copy until a person discards them.
//!
//! In a copy that a force left behind, these are all files. In any other copy they are the foreign ones, which somebody
//! changed while replication did not use the copy. There is one set per force, or per such time, named by an epoch,
//! readable by root alone:
//!
//! ```text
//! DIRECTORY/../.NAME.sidekick-diverged/EPOCH/removed/PATH        had no name on the primary: moved, costs no space
//!                                            overwritten/PATH    as it was before the first byte of it was changed: a copy, or a link into tree/
//!                                            attributes/PATH     an empty file with the former owner, mode and extended attributes
//!                                            update/PATH         written during a package update on the standby (`layer.rs`)
//!                                            tree/PATH           the complete diverged directory (`saver.rs`); later ones are tree.2, ...
//!                                            unfinished/         a tree that is being saved
//!                                            partial/INODE.CHANGED.RUN   a copy that is being made of the file as it was changed last
//!                                            kept/INODE          another name of what is below overwritten/
//!                                            suspected/INODE     its attributes were changed, and its content is not compared yet; of a
//!                                                                directory: somebody had moved it into the copy
//!                                            suspected/since.RUN.SESSION   since when notes may be missing, where a power loss may take them
//! ```
//!
//! A local file that loses its place joins the set of the current epoch, also while the copy is in sync.
//!
//! A file is kept whole, and durably, before it is touched. Without room for that the session ends instead: the copy
//! stays out of date until somebody makes room or gives up the files.

pub(crate) mod content;
mod keeper;
pub(crate) mod layer;
mod listing;
mod saver;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;

use crate::Epoch;
use crate::copy::mount_table;
use crate::copy::{Custody, Foreign, MovedIn, SealedError};
pub(crate) use keeper::Keeper;
pub use listing::{Reason, SetSummary};
pub use saver::{SavedTree, Unsaved};

/// The complete directory as it was before the resync.
const TREE: &str = "tree";
/// Kept because it had no name on the primary any more.
pub(crate) const REMOVED: &str = "removed";
/// Kept because its content was about to change.
pub(crate) const OVERWRITTEN: &str = "overwritten";
/// Written to the overlay during a package update.
const UPDATE: &str = "update";
/// Placeholders for objects whose attributes were about to change.
const ATTRIBUTES: &str = "attributes";
/// The name of a directory's placeholder, inside its path. The placeholders below would otherwise inherit its default ACL.
const OF_DIRECTORY: &str = ".sidekick-directory";
/// Where sets are below the state directory of a copy whose directory is a file system of its own. Outlives the module: it may
/// be all that is left of acknowledged writes.
pub const BELOW_STATE: &str = "diverged";
/// Copies that are being made.
pub(crate) const PARTIAL: &str = "partial";
/// Inodes that were kept as overwritten: in the next session their content is not the copy's own any more.
pub(crate) const KEPT: &str = "kept";
/// Inodes that may have content of their own although replication changed their attributes.
pub(crate) const SUSPECTED: &str = "suspected";

/// Marks a set as foreign: no force left its files behind.
const FOREIGN: &str = "foreign";
/// Marks a foreign set that does not come from a first sync, and so raises an alert.
const REPLACED: &str = "replaced";

/// Everything that was set aside of one copy.
#[derive(Clone, Debug)]
pub struct Aside {
    place: PathBuf,
    custody: Arc<Custody>,
    /// The copy's directory, as long as it is open.
    root: Weak<OwnedFd>,
    /// Keeps a local file from joining a set while that is removed for being empty.
    pub(super) tidying: Arc<Mutex<()>>,
    pub(super) journal: Option<Arc<crate::journal::Journal>>,
    pub(crate) saver: Arc<saver::Saver>,
    /// The directories inside that have their own copy.
    pub(super) nested: Vec<PathBuf>,
    trees: Arc<Mutex<Option<Vec<SavedTree>>>>,
}

/// How much there is.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Amount {
    /// Files, links and devices.
    pub files: u64,
    /// Their bytes, holes not counted.
    pub bytes: u64,
}

/// One set of files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AsideSet {
    /// The epoch of the force.
    pub since: Epoch,
    /// The files are foreign; otherwise a force left them behind.
    pub is_foreign: bool,
    /// Where it is.
    pub directory: PathBuf,
    /// How many files there are.
    pub files_total: u64,
    /// Their bytes, holes not counted.
    pub bytes_total: u64,
    /// The first of them, by name.
    pub files: Vec<AsideFile>,
    /// The complete trees, which the totals do not include.
    pub trees: Vec<SavedTree>,
}

/// One file that was set aside.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AsideFile {
    /// Relative to the replicated directory.
    pub path: PathBuf,
    /// Its length.
    pub size: u64,
    /// When it was set aside, milliseconds of Unix time.
    pub at_unix_ms: u64,
    /// What would have happened to it.
    pub reason: Reason,
}

impl Aside {
    /// Beside the directory, so that moving costs nothing; below `state_dir` when the directory is a file system of its own
    /// and beside it is another.
    pub(crate) fn locate(
        directory: &Path,
        state_dir: &Path,
        custody: Arc<Custody>,
        root: &Arc<OwnedFd>,
    ) -> Aside {
        let place = Aside::place_beside(directory)
            .filter(|_| !mount_table::is_foreign_mount(directory))
            .unwrap_or_else(|| state_dir.join(BELOW_STATE));
        let aside = Aside {
            place,
            custody,
            root: Arc::downgrade(root),
            tidying: Arc::default(),
            journal: None,
            nested: Vec::new(),
            saver: Arc::new(saver::Saver::new(state_dir)),
            trees: Arc::default(),
        };
        aside.list_trees();
        aside
    }

    /// Where the sets of `directory` are unless it is a file system of its own.
    pub fn place_beside(directory: &Path) -> Option<PathBuf> {
        let mut hidden = std::ffi::OsString::from(".");
        hidden.push(directory.file_name()?);
        hidden.push(".sidekick-diverged");
        Some(directory.parent()?.join(hidden))
    }

    /// Only for listing and discarding the sets in another place.
    pub(crate) fn at(&self, place: PathBuf) -> Aside {
        Aside {
            place,
            trees: Arc::default(),
            ..self.clone()
        }
    }

    /// Where the sets are.
    pub fn place(&self) -> &Path {
        &self.place
    }

    /// Where the set of one force is, whether there is one or not.
    pub fn directory_of(&self, since: Epoch) -> PathBuf {
        self.place.join(since.0.to_string())
    }

    /// All sets, the oldest first, each with its first `files_max` files.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn sets(&self, files_max: usize) -> io::Result<Vec<AsideSet>> {
        let epochs = self.epochs()?.into_iter();
        epochs.map(|since| self.set(since, files_max)).collect()
    }

    fn epochs(&self) -> io::Result<Vec<Epoch>> {
        let epoch = |entry: &fs::DirEntry| Some(Epoch(entry.file_name().to_str()?.parse().ok()?));
        let mut epochs: Vec<_> = entries_of(&self.place)?.iter().filter_map(epoch).collect();
        epochs.sort();
        Ok(epochs)
    }

    /// The saved trees, without I/O; `None` if they could not be listed.
    pub(crate) fn trees(&self) -> Option<Vec<SavedTree>> {
        self.trees.lock().clone()
    }

    /// Updates [`Aside::trees`] from the disk.
    fn list_trees(&self) {
        let of_set = |since| saver::trees_in(&self.directory_of(since), since);
        let listed: io::Result<Vec<_>> = self
            .epochs()
            .and_then(|all| all.into_iter().map(of_set).collect());
        match listed {
            Ok(trees) => *self.trees.lock() = Some(trees.concat()),
            Err(error) => tracing::warn!(%error, "could not list {}", self.place.display()),
        }
    }

    fn set(&self, since: Epoch, files_max: usize) -> io::Result<AsideSet> {
        let directory = self.directory_of(since);
        let mut set = AsideSet {
            since,
            is_foreign: directory.join(FOREIGN).exists(),
            directory: directory.clone(),
            files_total: 0,
            bytes_total: 0,
            files: Vec::new(),
            trees: saver::trees_in(&directory, since)?,
        };
        listing::any_file(&directory, |path, status, reason| {
            set.files_total += 1;
            set.bytes_total += status.blocks() * 512;
            if set.files.len() < files_max {
                set.files.push(AsideFile {
                    path: path.to_owned(),
                    size: status.len(),
                    at_unix_ms: changed_at_unix_ms(status),
                    reason,
                });
            }
            false
        })?;
        set.files.sort();
        Ok(set)
    }

    /// Removes a set; false when there is none. Files that would still have been added to it are given up, too.
    ///
    /// # Errors
    /// Something cannot be removed; the rest may be gone.
    pub fn discard(&self, since: Epoch) -> io::Result<bool> {
        if let Some(journal) = &self.journal
            && !self.custody.foreign_now().is_nothing()
        {
            journal.give_up("manual changes were discarded")?;
        }
        self.custody.give_up(since);
        let _idle = self.saver.abandon(since);
        let removed = fs::remove_dir_all(self.directory_of(since));
        self.list_trees();
        match removed {
            Ok(()) => {
                // The last set takes the place with it; any other still needs it.
                match fs::remove_dir(&self.place) {
                    Ok(()) => {}
                    Err(error) => tracing::debug!(%error, "other sets are kept"),
                }
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The amount of foreign files. No more is set aside when the copy is brought up to date, except for the other
    /// files of a directory that somebody changed and the primary does not have.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn foreign(&self) -> io::Result<Amount> {
        let foreign = self.custody.foreign_now();
        let mut amount = Amount::default();
        if foreign.is_nothing() {
            return Ok(amount);
        }
        self.find(&foreign, |status, is_foreign| {
            if !status.is_dir() && is_foreign {
                amount.files += 1;
                amount.bytes += status.blocks() * 512;
            }
            false
        })?;
        Ok(amount)
    }

    /// True when the copy has a foreign file, or a directory that somebody else changed.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn foreign_exists(&self) -> io::Result<bool> {
        let foreign = self.custody.foreign_now();
        Ok(self.custody.is_by_hand() || self.find(&foreign, |_, is_foreign| is_foreign)?)
    }

    /// True when the content of anything in the copy was modified in this time. A new name modifies its directory.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn is_modified_between(&self, from: SystemTime, to: SystemTime) -> io::Result<bool> {
        let is_then = |status: &fs::Metadata| {
            let modified = status.modified();
            modified.is_ok_and(|at| from <= at && at <= to)
        };
        self.find(&Foreign::default(), |status, _| is_then(status))
    }

    /// True when somebody changed the copy while replication did not use it, and no other copy has become equal since.
    /// `was_covered`: the directory was mounted over until a moment before this use. That moment is not worth reading the
    /// whole tree at each takeover.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn is_changed_by_hand(&self, was_covered: bool) -> io::Result<bool> {
        if self.custody.is_by_hand() {
            return Ok(true);
        }
        // A new directory has no proof (R24), but says nothing about the other directories of its module.
        if self.custody.is_new() || was_covered && self.custody.has_one_gap() {
            return Ok(false);
        }
        let foreign = self.custody.foreign_now();
        if self.custody.were_covered(&foreign) {
            return Ok(false);
        }
        // A name that was removed is known by the time of its directory, which nobody can set back.
        let is_changed =
            foreign.has_clock_gone_back() || self.find(&foreign, |_, is_foreign| is_foreign)?;
        if is_changed {
            // The application is about to write the same files, and their times will not show it any more.
            self.custody.note_by_hand();
        }
        Ok(is_changed)
    }

    pub(crate) fn is_of_new_copy(&self) -> bool {
        self.custody.is_new()
    }

    /// Makes [`Aside::is_changed_by_hand`] true until the copies are equal, also for the next daemon.
    pub fn note_by_hand(&self) {
        self.custody.note_by_hand();
    }

    /// From now on every file that is in the copy is set aside before it changes, until the copy equals its primary's.
    /// Durable on return.
    ///
    /// # Errors
    /// The note cannot be written.
    pub fn keep_all(&self) -> Result<(), SealedError> {
        self.custody.keep_all()
    }

    /// True when `is_it` is true of anything in the real directory, below any mount over it. It also gets whether the object
    /// is `foreign`. False when the copy is not open.
    fn find(
        &self,
        foreign: &Foreign,
        mut is_it: impl FnMut(&fs::Metadata, bool) -> bool,
    ) -> io::Result<bool> {
        let Some(root) = self.root.upgrade() else {
            return Ok(false);
        };
        let top = PathBuf::from(format!("/proc/self/fd/{}/", root.as_raw_fd()));
        let status = fs::metadata(&top)?;
        let device = status.dev();
        if is_it(&status, foreign.is_foreign(&status)) {
            return Ok(true);
        }
        let nested = Vec::from_iter(self.nested.iter().map(|path| top.join(path)));
        let mut below: Vec<(PathBuf, Option<MovedIn>)> = vec![(top, None)];
        while let Some((next, moved)) = below.pop() {
            for entry in entries_of(&next)? {
                if nested.iter().any(|path| *path == entry.path()) {
                    continue;
                }
                let status = match entry.metadata() {
                    // Gone meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    status => status?,
                };
                let came_along = moved.is_some_and(|moved| moved.brought(&status));
                if is_it(&status, came_along || foreign.is_foreign(&status)) {
                    return Ok(true);
                }
                if status.is_dir() && status.dev() == device {
                    below.push((entry.path(), moved.max(foreign.moved_in(&status))));
                }
            }
        }
        Ok(false)
    }

    /// Opens a keeper for the copy with the real directory `root`. It keeps everything that a session takes when a
    /// force left the copy behind, else only `foreign` files.
    ///
    /// # Errors
    /// The place cannot be made.
    pub(crate) fn keeper(
        &self,
        since: Epoch,
        root: std::os::fd::BorrowedFd<'_>,
        foreign: Foreign,
        is_diverged: bool,
    ) -> io::Result<Keeper> {
        let mut keeper = Keeper::open(self.directory_of(since), root, foreign, is_diverged)?;
        keeper.tidying = Arc::clone(&self.tidying);
        keeper.was_filled = self.custody.was_filled();
        keeper.open_root = self.root.clone();
        Ok(keeper)
    }
}

fn make_set(set: &Path, is_foreign: bool) -> io::Result<()> {
    let create = |path: &Path| {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
    };
    create(set)?;
    tree::remove_default_acl(&fs::File::open(set)?.into())?;
    for kind in [REMOVED, OVERWRITTEN, ATTRIBUTES, PARTIAL, KEPT] {
        create(&set.join(kind))?;
    }
    if is_foreign {
        fs::File::create(set.join(FOREIGN))?;
    }
    remove_partial(&set.join(PARTIAL))
}

/// Removes the directories that hold no file of the copy, and the set when nothing is left.
fn tidy(set: &Path, tidying: &Mutex<()>) {
    let _tidying = tidying.lock();
    let removed = [PARTIAL, KEPT, SUSPECTED].map(|kind| fs::remove_dir_all(set.join(kind)));
    tracing::debug!(?removed, "the copy is in sync");
    let emptied =
        [REMOVED, OVERWRITTEN, ATTRIBUTES].map(|kind| fs::remove_dir(set.join(kind)).is_ok());
    if emptied == [true; 3] && !set.join(UPDATE).exists() {
        // Not recursive: the set may have a saved tree.
        let removed = [
            fs::remove_file(set.join(FOREIGN)),
            fs::remove_file(set.join(REPLACED)),
            fs::remove_dir(set),
        ];
        // Other sets may be there.
        let place = set.parent().map(fs::remove_dir);
        tracing::debug!(?removed, ?place, "no diverged files had to be saved");
    }
}

/// Removes unfinished copies of earlier runs of the daemon, which would take room for ever. Those of this run go on.
fn remove_partial(directory: &Path) -> io::Result<()> {
    for entry in entries_of(directory)? {
        if !keeper::is_of_this_run(&entry.file_name()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn entries_of(directory: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(directory) {
        Ok(entries) => entries.collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The time of the last change of the inode, which was moving or copying the file to this place.
fn changed_at_unix_ms(status: &fs::Metadata) -> u64 {
    let seconds = u64::try_from(status.ctime()).unwrap_or(0);
    let nanoseconds = u64::try_from(status.ctime_nsec()).unwrap_or(0);
    seconds * 1000 + nanoseconds / 1_000_000
}
