//! Sets files aside for one session.

mod attributes;
mod local;

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags, ResolveFlags, Stat, Timestamps, Uid,
};
use rustix::io::Errno;

use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::content::{self, CopyError};
use crate::copy::aside::tree::copy_attributes;
use crate::copy::aside::{KEPT, OVERWRITTEN, PARTIAL, REMOVED, REPLACED, SUSPECTED, TREE};
use crate::copy::proc_path::ProcPath;
use crate::copy::{Foreign, InodeKey, MovedIn};

/// Begins the name of a note beside those of suspected inodes, where a power loss may take those: since its time some of
/// the session that made it may be missing. Each session has its own, because the end of one overlaps the next.
const SINCE: &str = "since";
/// How often [`SINCE`] is brought up to date.
const DATED_EVERY: Duration = Duration::from_secs(10);
/// Names tried when another file of that name is kept already.
const NAMES_MAX: u32 = 1000;

/// Keeps the files that a session takes from a copy.
#[derive(Debug)]
pub(crate) struct Keeper {
    /// Where the set is.
    place: PathBuf,
    /// Made when it is needed first, unless everything is kept.
    set: OnceLock<OwnedFd>,
    /// The files that somebody else changed last are the copy's own.
    foreign: Foreign,
    /// A force left this copy behind: everything is its own.
    is_diverged: bool,
    /// Replication had filled this directory, so what is saved may be acknowledged data.
    pub(super) was_filled: bool,
    /// The directory of the copy, as long as that is open.
    pub(super) open_root: Weak<OwnedFd>,
    /// Inodes whose attributes a session changed before it compared their content, and when that was noted. Their time
    /// does not show any more that they are foreign.
    suspected: Mutex<HashMap<u64, MovedIn>>,
    /// The device of the copy's directory.
    device: u64,
    /// The name of this session's note, see [`SINCE`].
    since: String,
    /// When that was brought up to date on the disk.
    dated: Mutex<Option<Instant>>,
    /// The copy's directory as the kernel names it, to be taken off the names of what is below it.
    root: PathBuf,
    /// The copy is whole: nothing is its own any more.
    is_over: AtomicBool,
    /// The session ends: a copy under way is given up, and goes on in the next session.
    is_stopped: AtomicBool,
    /// The lock of the same name in [`super::Aside`].
    pub(super) tidying: Arc<Mutex<()>>,
}

/// Only now has every thread of the session made its last note.
impl Drop for Keeper {
    fn drop(&mut self) {
        if self.is_stopped.load(Ordering::Acquire) {
            self.settle_notes();
        }
    }
}

impl Keeper {
    /// Keeps what is `foreign`, or everything.
    pub(crate) fn open(
        place: PathBuf,
        root: BorrowedFd<'_>,
        mut foreign: Foreign,
        is_diverged: bool,
    ) -> io::Result<Keeper> {
        let mut suspected = HashMap::new();
        for entry in crate::copy::aside::entries_of(&place.join(SUSPECTED))? {
            let name = entry.file_name();
            let note = match entry.metadata() {
                // The session before has ended in order, see `settle_notes`.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                note => note?,
            };
            if name.as_bytes().starts_with(SINCE.as_bytes()) {
                foreign.forget_since(&note);
            } else if let Some(inode) = name.to_str().and_then(|name| name.parse().ok()) {
                suspected.insert(inode, MovedIn::noted_by(&note));
            }
        }
        let keeper = Keeper::new(place, root, foreign, is_diverged)?;
        *keeper.suspected.lock() = suspected;
        if is_diverged {
            keeper.make_set()?;
        }
        Ok(keeper)
    }

    fn new(
        place: PathBuf,
        root: BorrowedFd<'_>,
        foreign: Foreign,
        is_diverged: bool,
    ) -> io::Result<Keeper> {
        static SESSIONS: AtomicU64 = AtomicU64::new(0);
        let session = SESSIONS.fetch_add(1, Ordering::Relaxed);
        Ok(Keeper {
            suspected: Mutex::default(),
            place,
            set: OnceLock::new(),
            was_filled: false,
            open_root: Weak::new(),
            foreign,
            is_diverged,
            device: rustix::fs::fstat(root)?.st_dev,
            since: format!("{SINCE}.{}.{session}", run()),
            dated: Mutex::new(None),
            root: name_of(root)?,
            is_over: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            tidying: Arc::default(),
        })
    }

    fn open_set(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(CWD, &self.place, flags, Mode::empty())?)
    }

    fn make_set(&self) -> io::Result<()> {
        crate::copy::aside::make_set(&self.place, !self.is_diverged)?;
        if self.was_filled && !self.is_diverged {
            std::fs::File::create(self.place.join(REPLACED))?;
        }
        let set = self.open_set()?;
        rustix::fs::fsync(&set)?;
        self.set.get_or_init(|| set);
        Ok(())
    }

    fn set(&self) -> Result<&OwnedFd, ApplyError> {
        let failed = during("create a directory for diverged files");
        if self.set.get().is_none() {
            let made = self.make_set();
            made.map_err(|error| failed(Errno::from_io_error(&error).unwrap_or(Errno::IO)))?;
        }
        self.set.get().ok_or_else(|| failed(Errno::NOENT))
    }

    /// True when replication did not put the object with this status there. `above`: the move of the directory that it
    /// is in.
    pub(crate) fn is_own(&self, stat: &Stat, above: Option<MovedIn>) -> bool {
        self.is_diverged
            || self.is_foreign(stat, above)
            || self.suspected.lock().contains_key(&stat.st_ino)
    }

    /// True when the object's time shows that somebody else changed it last. That ends when replication changes it.
    fn is_foreign(&self, stat: &Stat, above: Option<MovedIn>) -> bool {
        self.foreign.is_foreign(stat) || above.is_some_and(|above| above.brought(stat))
    }

    /// The move, if somebody moved this directory, or one above it, into the copy.
    pub(crate) fn moved_in(&self, stat: &Stat, above: Option<MovedIn>) -> Option<MovedIn> {
        let noted = self.suspected.lock().get(&stat.st_ino).copied();
        above.max(noted).max(self.foreign.moved_in(stat))
    }

    /// The same for a directory that has no name on the primary. If somebody moved it in, and then made or removed a
    /// name in it, its times show only the latter. So nothing in it is given up.
    pub(crate) fn taken_in(&self, stat: &Stat, above: Option<MovedIn>) -> Option<MovedIn> {
        self.moved_in(stat, above)
            .max(self.foreign.changed_in(stat))
    }

    /// To be called before the attributes of an object of the copy's own are changed, because its time will not show
    /// any more that it is. `moved`: see [`Keeper::moved_in`].
    pub(crate) fn suspect(
        &self,
        stat: &Stat,
        above: Option<MovedIn>,
        moved: Option<MovedIn>,
    ) -> Result<(), ApplyError> {
        if is_regular(stat) {
            self.forget_former(stat, above)?;
        } else if moved.is_none() {
            return Ok(());
        }
        if self.is_diverged || self.suspected.lock().contains_key(&stat.st_ino) {
            return Ok(());
        }
        let is_top = !is_regular(stat) && moved != above;
        let suspected = directory_below(self.set()?, Path::new(SUSPECTED))?;
        let noted = self.note(&suspected, stat.st_ino, is_top);
        noted.map_err(during("record a file that may have diverged"))?;
        self.suspected
            .lock()
            .insert(stat.st_ino, MovedIn::noted_now());
        Ok(())
    }

    /// If the set is on the file system of the copy, the journal writes the note before the new attributes. Elsewhere a
    /// power loss may take the notes alone. Instead of a sync for each file, one synced note then shows since when
    /// others may be missing. The note for the top of a tree that was moved needs a sync of its own.
    fn note(&self, suspected: &OwnedFd, inode: u64, is_top: bool) -> Result<(), Errno> {
        let is_ordered = rustix::fs::fstat(suspected)?.st_dev == self.device;
        if !is_ordered {
            self.date_notes(suspected)?;
        }
        make_note(suspected, &inode.to_string())?;
        match is_ordered || !is_top {
            true => Ok(()),
            false => rustix::fs::fsync(suspected),
        }
    }

    /// Says on the disk since when notes may be missing there, and brings that up to date now and then.
    fn date_notes(&self, suspected: &OwnedFd) -> Result<(), Errno> {
        let mut dated = self.dated.lock();
        if dated.is_some_and(|at| at.elapsed() < DATED_EVERY) {
            return Ok(());
        }
        let is_first = dated.is_none();
        let now = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
        make_note(suspected, &self.since)?;
        rustix::fs::fsync(suspected)?;
        if is_first {
            rustix::fs::fsync(self.set.get().ok_or(Errno::NOENT)?)?;
        }
        let times = Timestamps {
            last_access: now,
            last_modification: now,
        };
        rustix::fs::utimensat(suspected, self.since.as_str(), &times, AtFlags::empty())?;
        *dated = Some(Instant::now());
        Ok(())
    }

    /// Every note is on the disk when the session has ended in order: none can be missing after a reboot.
    fn settle_notes(&self) {
        if self.dated.lock().take().is_none() {
            return;
        }
        let (place, since) = (self.place.join(SUSPECTED), self.since.clone());
        // The disk of the set may hang, and nobody waits for it.
        std::thread::spawn(move || {
            let settled = std::fs::File::open(&place).and_then(|suspected| {
                suspected.sync_all()?;
                std::fs::remove_file(place.join(since))
            });
            if let Err(error) = settled {
                tracing::debug!(%error, "notes in {} may count as lost after a reboot", place.display());
            }
        });
    }

    /// Forgets that an earlier session kept the file, if somebody has changed it since: it is kept once more.
    fn forget_former(&self, stat: &Stat, above: Option<MovedIn>) -> Result<(), ApplyError> {
        if !self.is_foreign(stat, above) {
            return Ok(());
        }
        self.forget_kept(stat)
    }

    fn forget_kept(&self, stat: &Stat) -> Result<(), ApplyError> {
        let kept = directory_below(self.set()?, Path::new(KEPT))?;
        let failed = during("remove the record of a saved diverged file");
        match rustix::fs::unlinkat(&kept, stat.st_ino.to_string(), AtFlags::empty()) {
            Ok(()) => rustix::fs::fsync(&kept).map_err(failed),
            Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(failed(errno)),
        }
    }

    /// The copy is whole: nothing is kept from now on.
    pub(crate) fn end(&self) {
        let was_over = self.is_over.swap(true, Ordering::AcqRel);
        if !was_over && !self.is_diverged && self.set.get().is_some() {
            let (place, tidying) = (self.place.clone(), Arc::clone(&self.tidying));
            let root = self.open_root.clone();
            // May take a while, and nobody waits for it.
            std::thread::spawn(move || {
                if let Some(root) = root.upgrade() {
                    attributes::drop_unchanged_root(&place, &root);
                }
                crate::copy::aside::tidy(&place, &tidying);
            });
        }
    }

    /// The session ends: nothing may keep it waiting.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Keeps the content of a regular file that is about to change. Durable on return. `former`: its last known path,
    /// should the kernel not know it.
    pub(crate) fn keep_content(
        &self,
        file: &OwnedFd,
        inode: InodeKey,
        former: Option<&[u8]>,
    ) -> Result<(), ApplyError> {
        let kept = directory_below(self.set()?, Path::new(KEPT))?;
        let number = inode.number().to_string();
        if rustix::fs::statat(&kept, number.as_str(), AtFlags::SYMLINK_NOFOLLOW).is_ok() {
            return Ok(());
        }
        let source = content::open_to_read(file).map_err(during("open a diverged file"))?;
        let partial = directory_below(self.set()?, Path::new(PARTIAL))?;
        let begun = begin_partial(&partial, &source).map_err(during("stat"))?;
        let path = self.path_of(file, inode, former);
        if self.link_saved(&source, &path, &partial, &begun).is_none() {
            let original = attributes::saved_attributes(&kept, inode);
            content::copy(
                &source,
                original.as_ref().unwrap_or(&source),
                &partial,
                &begun,
                &self.is_stopped,
            )
            .map_err(|error| match error {
                CopyError::NoRoom { needed, free } => ApplyError::NoRoom { needed, free },
                CopyError::System(errno) => during("copy a diverged file")(errno),
            })?;
        }
        let path = Path::new(OVERWRITTEN).join(path);
        let parent = self.under_free_name(&path, |parent, name| {
            rustix::fs::linkat(&partial, begun.as_str(), parent, name, AtFlags::empty())
        })?;
        let failed = during("save a diverged file");
        rustix::fs::fsync(&parent).map_err(&failed)?;
        rustix::fs::renameat(&partial, begun.as_str(), &kept, number.as_str()).map_err(&failed)?;
        rustix::fs::fsync(&kept).map_err(&failed)
    }

    /// Links the file at `path` in the saved tree as `name` in `partial` if it has the content of `source`, so that it takes no space twice.
    fn link_saved(
        &self,
        source: &OwnedFd,
        path: &Path,
        partial: &OwnedFd,
        name: &str,
    ) -> Option<()> {
        let (set, path) = (self.set.get()?, Path::new(TREE).join(path));
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let saved = rustix::fs::openat2(set, path, flags, Mode::empty(), resolve).ok()?;
        rustix::fs::fstat(&saved).ok().filter(is_regular)?;
        let saved = content::open_to_read(saved).ok()?;
        if !content::is_equal(source, &saved, &self.is_stopped).ok()? {
            return None;
        }
        let from = ProcPath::of(&saved);
        rustix::fs::linkat(CWD, from.as_c_str(), partial, name, AtFlags::SYMLINK_FOLLOW).ok()
    }

    /// Takes a name away from the copy, with what it leads to. `above`: see [`Keeper::is_own`]. `is_shared`: the inode has
    /// other names or is in use, so its content is copied, once for all names, and only the name goes.
    pub(crate) fn take(
        &self,
        directory: &OwnedFd,
        name: &[u8],
        above: Option<MovedIn>,
        is_shared: bool,
    ) -> Result<(), ApplyError> {
        let unlinked = |outcome: Result<(), Errno>| match outcome {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(during("unlink")(errno)),
        };
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match rustix::fs::openat(directory, name, flags, Mode::empty()) {
            Ok(file) => file,
            Err(Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(during("open a diverged file")(errno)),
        };
        let stat = rustix::fs::fstat(&file).map_err(during("stat"))?;
        if is_shared || !self.is_moved(directory, name, &file, &stat)? {
            if is_regular(&stat) {
                self.forget_former(&stat, above)?;
                self.keep_content(&file, InodeKey::of(&stat), None)?;
            } else {
                self.keep_node(directory, name, &file, &stat)?;
            }
            unlinked(rustix::fs::unlinkat(directory, name, AtFlags::empty()))?;
        }
        Ok(())
    }

    /// Moves a name into the set; false when the set is on another file system.
    fn is_moved(
        &self,
        directory: &OwnedFd,
        name: &[u8],
        file: &OwnedFd,
        stat: &Stat,
    ) -> Result<bool, ApplyError> {
        let path = self.path_of(file, InodeKey::of(stat), None);
        let path = Path::new(REMOVED).join(path);
        let moved = self.under_free_name(&path, |parent, to| {
            rustix::fs::renameat_with(directory, name, parent, to, RenameFlags::NOREPLACE)
        });
        match moved {
            Ok(_) => Ok(true),
            Err(ApplyError::System {
                errno: Errno::XDEV | Errno::INVAL,
                ..
            }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Makes a symbolic link, device, pipe or socket anew in the set: it cannot be moved there, or has other names.
    fn keep_node(
        &self,
        directory: &OwnedFd,
        name: &[u8],
        file: &OwnedFd,
        stat: &Stat,
    ) -> Result<(), ApplyError> {
        let path = Path::new(REMOVED).join(self.path_of(file, InodeKey::of(stat), None));
        let parent = self.under_free_name(&path, |parent, to| {
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::Symlink => {
                    let target = rustix::fs::readlinkat(directory, name, Vec::new())?;
                    rustix::fs::symlinkat(target.as_c_str(), parent, to)?;
                }
                kind @ (FileType::Fifo
                | FileType::CharacterDevice
                | FileType::BlockDevice
                | FileType::Socket) => {
                    let mode = Mode::from_raw_mode(stat.st_mode);
                    rustix::fs::mknodat(parent, to, kind, mode, stat.st_rdev)?;
                }
                FileType::RegularFile | FileType::Directory | FileType::Unknown => {
                    return Err(Errno::NOTSUP);
                }
            }
            let owner = Some(Uid::from_raw(stat.st_uid));
            let group = Some(Gid::from_raw(stat.st_gid));
            rustix::fs::chownat(parent, to, owner, group, AtFlags::SYMLINK_NOFOLLOW)
        })?;
        rustix::fs::fsync(&parent).map_err(during("save a diverged file"))
    }

    /// Saves a directory that is about to be removed, with its attributes.
    pub(crate) fn note_directory(&self, directory: &OwnedFd) -> Result<(), ApplyError> {
        let stat = rustix::fs::fstat(directory).map_err(during("stat"))?;
        let path = self.path_of(directory, InodeKey::of(&stat), None);
        let saved = directory_below(self.set()?, &Path::new(REMOVED).join(path))?;
        copy_attributes(&mut Vec::new(), directory.as_fd(), &saved)
            .map_err(during("save a diverged directory"))
    }

    fn path_of(&self, file: &OwnedFd, inode: InodeKey, former: Option<&[u8]>) -> PathBuf {
        let below = |path: &Path| {
            let path = path.strip_prefix(&self.root).ok()?;
            (!path.as_os_str().is_empty()).then(|| path.to_owned())
        };
        let former = former.map(|path| Path::new(OsStr::from_bytes(path)));
        let now = name_of(file.as_fd()).ok();
        now.and_then(|path| below(&path))
            .or_else(|| below(former?))
            .unwrap_or_else(|| Path::new("without-a-name").join(inode.number().to_string()))
    }

    /// Puts something under `path` in the set, or under `path.~2~` and so on when another file is kept under that name.
    /// Gives the directory it went to.
    fn under_free_name(
        &self,
        path: &Path,
        put: impl Fn(&OwnedFd, &[u8]) -> Result<(), Errno>,
    ) -> Result<OwnedFd, ApplyError> {
        let failed = during("save a diverged file");
        let name = path.file_name().ok_or_else(|| failed(Errno::INVAL))?;
        let parent = directory_below(self.set()?, path.parent().unwrap_or(Path::new("")))?;
        for number in 1..=NAMES_MAX {
            match put(&parent, &numbered(name.as_bytes(), number)) {
                Ok(()) => return Ok(parent),
                Err(Errno::EXIST) => {}
                Err(errno) => return Err(failed(errno)),
            }
        }
        Err(failed(Errno::EXIST))
    }
}

/// The name of the partial copy of `source`. Another one of the same file is removed, because the file has changed since that was begun: its
/// beginning would be older than the rest.
fn begin_partial(partial: &OwnedFd, source: &OwnedFd) -> Result<String, Errno> {
    let stat = rustix::fs::fstat(source)?;
    let of_file = format!("{}.", stat.st_ino);
    let name = format!(
        "{of_file}{}.{}.{}",
        stat.st_ctime,
        stat.st_ctime_nsec,
        run()
    );
    for entry in rustix::fs::Dir::read_from(partial)? {
        let entry = entry?;
        let other = entry.file_name();
        if other.to_bytes().starts_with(of_file.as_bytes()) && other.to_bytes() != name.as_bytes() {
            rustix::fs::unlinkat(partial, other, AtFlags::empty())?;
        }
    }
    Ok(name)
}

/// Distinguishes this run of the daemon from all others, because a copy of an earlier run may not have reached the
/// disk.
pub(crate) fn run() -> &'static str {
    static RUN: OnceLock<String> = OnceLock::new();
    RUN.get_or_init(|| format!("{}-{}", std::process::id(), crate::gate::boot_ns()))
}

/// True when this run of the daemon began the partial copy of this name.
pub(crate) fn is_of_this_run(partial: &OsStr) -> bool {
    let name = partial.as_encoded_bytes();
    name.strip_suffix(run().as_bytes())
        .is_some_and(|number| number.ends_with(b"."))
}

/// Makes an empty file, whose time counts.
fn make_note(directory: &OwnedFd, name: &str) -> Result<(), Errno> {
    let mode = Mode::from_raw_mode(0o600);
    match rustix::fs::mknodat(directory, name, FileType::RegularFile, mode, 0) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(errno),
    }
}

fn is_regular(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
}

/// The kernel's name for the object behind a descriptor.
fn name_of(file: BorrowedFd<'_>) -> io::Result<PathBuf> {
    use std::os::fd::AsRawFd as _;
    std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Opens `path` below `top`, making what is missing, step by step: a path may be longer than the system takes at once.
fn directory_below(top: &OwnedFd, path: &Path) -> Result<OwnedFd, ApplyError> {
    let failed = during("create a directory for diverged files");
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut directory = rustix::fs::openat(top, c".", flags, Mode::empty()).map_err(&failed)?;
    for component in path.components() {
        let Component::Normal(name) = component else {
            continue;
        };
        match rustix::fs::mkdirat(&directory, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(failed(errno)),
        }
        directory = rustix::fs::openat(&directory, name, flags, Mode::empty()).map_err(&failed)?;
    }
    Ok(directory)
}

/// `name`, then `name.~2~`, `name.~3~`.
fn numbered(name: &[u8], number: u32) -> Vec<u8> {
    let mut name = name.to_vec();
    if number > 1 {
        name.extend_from_slice(format!(".~{number}~").as_bytes());
    }
    name
}

#[cfg(test)]
mod tests;
