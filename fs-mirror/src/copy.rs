//! One server's copy of a replicated directory: the real directory, opened before anything is mounted over it, and the
//! records that must outlive a restart of the daemon.

pub(crate) mod apply_error;
pub(crate) mod aside;
pub(crate) mod content;
pub(crate) mod errno;
pub(crate) mod flags;
pub(crate) mod inner_mounts;
mod lost_volumes;
pub(crate) mod mount_table;
pub(crate) mod proc_path;

mod adoption;
mod calls;
mod change_watch;
mod custody;
mod dead_mounts;
mod disk;
mod doubt;
mod epoch_file;
mod former;
mod identity;
mod inode_key;
pub(crate) mod journaling;
mod local_files;
pub(crate) mod nesting;
pub(crate) mod offline;
mod opened;
pub(crate) mod owners;
mod presence;
pub(crate) mod probing;
mod proof;
mod sealed;
mod unmarked;
pub(crate) mod walk;

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{CWD, Mode, OFlags, fstat, openat, stat};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::copy::aside::{Aside, Keeper};
use crate::journal::Journal;
use crate::{Epoch, Tuning};
pub use adoption::Manifest;
pub use calls::DiskCall;
pub(crate) use calls::{DiskCalls, StartedCall};
pub(crate) use change_watch::ChangeWatch;
pub(crate) use custody::{Custody, Foreign, MovedIn, now_past};
use dead_mounts::detach_dead_mounts;
pub(crate) use dead_mounts::{is_dead, note_dead_mount};
pub(crate) use disk::Disk;
pub use epoch_file::EpochError;
use epoch_file::EpochFile;
pub use former::{FormerCopy, Freshness};
pub(crate) use identity::ATTRIBUTE as OWN_ATTRIBUTE;
use identity::{CopyIdentity, NotThisCopy};
pub use inner_mounts::MountInside;
pub(crate) use inode_key::InodeKey;
pub(crate) use local_files::Border;
pub use local_files::LocalFiles;
pub use lost_volumes::{RecordedVolumes, VolumeError};
pub use mount_table::points_below;
pub use nesting::{exclude_nested, path_below_mirror};
pub use owners::{AssignedOwners, OwnerId};
pub use presence::{Presence, has_files};
pub use sealed::SealedError;
pub(crate) use unmarked::{OnFound, Unmarked};

/// Where a copy lives.
#[derive(Clone, Debug)]
pub struct CopyConfig {
    /// The module, for messages and logs.
    pub module: String,
    /// The replicated directory.
    pub directory: PathBuf,
    /// Where the copy keeps its own files; made when missing. Never inside the replicated directory.
    pub state_dir: PathBuf,
    /// Where it keeps notes that hold until the machine starts again, `/run/sidekick`; made when missing.
    pub run_dir: PathBuf,
    /// The files that are not replicated, if there are any. The same on both servers, for the life of the copy.
    pub local_files: Option<LocalFiles>,
    /// The limits of the module.
    pub tuning: Arc<Tuning>,
}

/// Why a directory cannot be replicated.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The root directory of the system.
    #[error("the root directory cannot be replicated; name a directory below it")]
    RootDirectory,
    /// Nothing has that name.
    #[error("directory {0} does not exist; create it on both servers")]
    Missing(PathBuf),
    /// Something else has that name.
    #[error("{0} is not a directory")]
    NotADirectory(PathBuf),
    /// The path is relative.
    #[error("{0} is not an absolute path")]
    Relative(PathBuf),
    /// A mirror file system is mounted there and serves.
    #[error("{0} is already served by a running mirror; stop it first")]
    AlreadyMounted(PathBuf),
    /// Symbolic links lead two directories of a module into each other.
    #[error(
        "the symbolic links of two replicated directories point to {0} and {1}, which overlap; name those real paths, or only the outer one"
    )]
    Overlap(PathBuf, PathBuf),
    /// The state would replicate itself.
    #[error("state directory {state_dir} is inside the replicated directory {directory}")]
    StateInside {
        /// Where the state should go.
        state_dir: PathBuf,
        /// The replicated directory.
        directory: PathBuf,
    },
    /// `/proc` is not mounted here; descriptors cannot be opened again without it.
    #[error("open /proc/self/fd: mount /proc")]
    NoProc(#[source] io::Error),
    /// Any other failure of the system.
    #[error("{action} {path}")]
    Io {
        /// What failed.
        action: &'static str,
        /// On which path.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The epoch of the copy cannot be read.
    #[error("read the epoch of the copy")]
    Epoch(#[source] EpochError),
    /// The identity of the copy cannot be read or saved.
    #[error("check the identity of the copy")]
    Identity(#[from] SealedError),
    /// The disk of the copy is not mounted, or is a new one.
    #[error(
        "{directory} is empty, and is not the directory that holds this server's copy: mount its disk, and {module} continues automatically; if the disk is new, fill it from the other server by running `skcli module place {module}` on this server"
    )]
    EmptyDirectory {
        /// The directory that the path leads to.
        directory: PathBuf,
        /// The module.
        module: String,
    },
    /// The same after an earlier release, which has not noted the directory of the copy. The copy may have been empty
    /// as well.
    #[error(
        "{directory} is empty, so it is not accepted as the directory that holds this server's copy: mount its disk, and {module} continues automatically; if it is meant to be empty, create a file in it; if the disk is new, fill it from the other server by running `skcli module place {module}` on this server"
    )]
    EmptyAndUnmarked {
        /// The directory that the path leads to.
        directory: PathBuf,
        /// The module.
        module: String,
    },
    /// The directory of the copy was renamed, or something else was put in its place.
    #[error(
        "{directory} is not the directory that holds this server's copy: mount its disk or move the directory back, and {module} continues automatically; if it was moved or restored, run `skcli module adopt {module}` on this server"
    )]
    AnotherDirectory {
        /// The directory that the path leads to.
        directory: PathBuf,
        /// The module.
        module: String,
    },
}

impl OpenError {
    /// For `map_err`.
    pub(crate) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: impl AsRef<Path>,
    ) -> impl Fn(E) -> OpenError {
        move |error| OpenError::Io {
            action,
            path: path.as_ref().to_owned(),
            source: error.into(),
        }
    }

    /// True when the directory exists but is not the copy of this server.
    pub fn is_another_directory(&self) -> bool {
        matches!(
            self,
            OpenError::EmptyDirectory { .. }
                | OpenError::EmptyAndUnmarked { .. }
                | OpenError::AnotherDirectory { .. }
        )
    }

    /// True when the files of the copy are missing, for now or for good, so that another copy had better lead.
    pub fn lacks_copy(&self) -> bool {
        self.is_another_directory()
            || matches!(self, OpenError::Missing(_) | OpenError::NotADirectory(_))
    }
}

/// Names one use of a copy, as primary or as secondary.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct UseId(u64);

/// A copy of the replicated directory. Its descriptors lead below whatever is mounted over the directory later.
#[derive(Debug)]
pub struct Copy {
    module: String,
    directory: PathBuf,
    root: Arc<OwnedFd>,
    nested: Option<nesting::Nested>,
    /// The path and the mount point of each directory that is nested in this one.
    pub(crate) inner: Vec<(PathBuf, PathBuf)>,
    border: Option<Border>,
    tuning: Arc<Tuning>,
    disk: Arc<Disk>,
    pub(crate) custody: Arc<Custody>,
    aside: Aside,
    pub(crate) journal: Arc<Journal>,
    pub(crate) unmarked: Arc<Unmarked>,
    pub(crate) calls: Arc<DiskCalls>,
    pub(crate) flags: Arc<flags::FlagStore>,
    mounted_note: PathBuf,
    /// Filled while this copy is the primary.
    pub owners: Arc<AssignedOwners>,
    volumes: Mutex<inner_mounts::Volumes>,
    volume_record: lost_volumes::VolumeRecord,
    pub(crate) watch: Mutex<Option<ChangeWatch>>,
    /// Advances when a use begins or ends, and is locked meanwhile.
    current_use: Mutex<UseId>,
    is_beside_state: bool,
    epoch: Mutex<EpochFile>,
    former: Mutex<Option<FormerCopy>>,
}

impl Copy {
    /// Opens the directory and reads the copy's epoch. A mount left behind by a daemon that was killed is detached.
    ///
    /// # Errors
    /// See [`OpenError`]; nothing was changed except for a detached dead mount.
    pub fn open(config: CopyConfig) -> Result<Arc<Copy>, OpenError> {
        Copy::open_at(config, None, None)
    }

    /// As [`Copy::open`]. `covered` has the canonical path and a descriptor of a directory whose cover stays in place.
    pub(crate) fn open_at(
        config: CopyConfig,
        covered: Option<(PathBuf, OwnedFd)>,
        nested: Option<nesting::Nested>,
    ) -> Result<Arc<Copy>, OpenError> {
        let (directory, root, epoch) = match covered {
            Some((directory, root)) => identify_root(&config, directory, root)?,
            None => identify(&config)?,
        };
        let was_used = epoch.epoch() > Epoch(0);
        inner_mounts::warn(&config, &root, &directory);
        let disk = Disk::open(&root, &config.run_dir, &directory)
            .map_err(OpenError::io("open", &directory))?;
        let is_beside_state = is_on_one_disk(&root, &config.state_dir);
        raise_descriptor_limit();
        let root = Arc::new(root);
        let custody = Arc::new(Custody::open(&config.state_dir, was_used));
        nesting::record(&config, &custody)?;
        let inner = config.nested().iter().map(|path| directory.join(path));
        let inner = Vec::from_iter(
            inner.map(|path| (path.clone(), nesting::mount_point(&config.run_dir, &path))),
        );
        let journal = journaling::open(&config, &root, &custody)
            .map_err(OpenError::io("remove the journal in", &config.state_dir))?;
        let (journal, mounted_note) = (Arc::new(journal), opened::mounted_note(&config));
        // Beside a nested directory is the outer one.
        let beside = if nested.is_some() {
            Path::new("/")
        } else {
            &directory
        };
        let mut aside = Aside::locate(beside, &config.state_dir, Arc::clone(&custody), &root);
        aside.journal = Some(Arc::clone(&journal));
        aside.nested = config.nested().to_vec();
        opened::note(&config.run_dir, &config.state_dir)
            .map_err(OpenError::io("record the open copy in", &config.run_dir))?;
        Ok(Arc::new(Copy {
            border: config.local_files.map(|rule| Border::new(rule, &root)),
            former: Mutex::new(FormerCopy::of(root.as_fd())),
            unmarked: Arc::new(Unmarked::new(custody.unexamined())),
            module: config.module,
            tuning: config.tuning,
            nested,
            inner,
            directory,
            root,
            disk: Arc::new(disk),
            custody,
            aside,
            journal,
            calls: Arc::default(),
            flags: Arc::new(flags::FlagStore::new(&config.state_dir)),
            owners: Arc::default(),
            volumes: Mutex::default(),
            volume_record: lost_volumes::VolumeRecord::new(
                &config.state_dir,
                mounted_note.with_extension("volumes"),
            ),
            mounted_note,
            watch: Mutex::default(),
            current_use: Mutex::default(),
            is_beside_state,
            epoch: Mutex::new(epoch),
        }))
    }

    /// True when the path of the directory still leads to this copy. Its disk may have been taken off, or mounted,
    /// since the copy was opened. To be called while nothing of ours is mounted over the directory.
    pub fn is_in_place(&self) -> bool {
        // Nothing can be mounted or renamed below the cover.
        if self.is_nested() && mount_table::is_mirror(self.outermost()) {
            return true;
        }
        let same = |ours: rustix::fs::Stat, found: rustix::fs::Stat| {
            (ours.st_dev, ours.st_ino) == (found.st_dev, found.st_ino)
        };
        match (fstat(&self.root), stat(&self.directory)) {
            (Ok(ours), Ok(found)) => same(ours, found),
            (Err(_), _) | (_, Err(_)) => false,
        }
    }

    /// The module this is a copy of.
    pub fn module(&self) -> &str {
        &self.module
    }

    /// The replicated directory, without symbolic links.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The real directory (an `O_PATH` descriptor), whatever is mounted over it.
    pub fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// The limits of the module.
    pub(crate) fn tuning(&self) -> Arc<Tuning> {
        Arc::clone(&self.tuning)
    }

    /// The border between replicated and local files; `None` when everything is replicated.
    pub(crate) fn border(&self) -> Option<Border> {
        self.border.clone()
    }

    /// True when this server's own records are on the same file system.
    pub(crate) fn is_beside_state(&self) -> bool {
        self.is_beside_state
    }

    /// Returns when everything that was ever written to this copy is on its disk.
    ///
    /// # Errors
    /// The disk failed, perhaps before this call. The system says so once, and a later success means nothing (R11): every sync fails
    /// from then on, until the copy is compared, or no other one counts ([`Copy::go_on_alone`]).
    pub fn sync(&self) -> Result<(), Errno> {
        self.calls.lengthy("syncfs", || self.disk.sync())
    }

    /// Notes that the disk of this copy failed. Data that is read from the copy may then not be on the disk, until the
    /// copy was rewritten ([`Copy::set_whole`]). The note outlives the daemon, but not the machine's next start.
    pub fn note_disk_failure(&self, errno: Errno) {
        self.disk.note_failure(errno);
    }

    pub(crate) fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.disk)
    }

    /// Allows syncs again: no other copy counts, so none has the data that this disk may lack.
    pub fn go_on_alone(&self) {
        self.disk.go_on_alone();
    }

    /// Notes that a comparison of this copy begins.
    pub(crate) fn begin_rewriting(&self) {
        self.disk.begin_rewriting();
    }

    /// To be called before everything is rewritten; may take as long as a sync.
    pub(crate) fn hear_of_former_failures(&self) {
        self.disk.hear_of_former_failures();
    }

    /// True when the copy was equal to the other one when it was last in use, as far as this server knows. False also for a directory that a
    /// person has made the copy since.
    pub fn was_equal(&self) -> bool {
        !self.is_doubted() && !self.custody.is_new()
    }

    /// Counts everything that was changed until now as changed by replication.
    pub fn excuse_changes(&self) {
        // The journal has no marks of these changes, and nothing will show them afterwards.
        match self.search_for(&self.custody.foreign_now(), &|| false) {
            Ok(()) => self.custody.excuse(),
            Err(error) => {
                tracing::warn!(module = self.module, %error, "could not remove the journal: changed files may be saved as diverged")
            }
        }
    }

    /// The newest epoch in which the copy with these directories took part before the machine started, also while its own directory is
    /// missing. `None` when the copy was open since: then it may have writes in memory that the other copy lost when its machine crashed.
    ///
    /// # Errors
    /// The file of the epoch cannot be read.
    pub fn epoch_before_boot(
        state_dir: &Path,
        run_dir: &Path,
    ) -> Result<Option<Epoch>, EpochError> {
        match opened::is_noted(run_dir, state_dir) {
            true => Ok(None),
            false => Copy::stored_epoch(state_dir).map(Some),
        }
    }

    /// The epoch in the state directory of a copy that need not be open.
    pub(crate) fn stored_epoch(state_dir: &Path) -> Result<Epoch, EpochError> {
        Ok(EpochFile::open(state_dir)?.epoch())
    }

    /// True when data that is read from this copy may not be on its disk.
    pub fn is_doubted(&self) -> bool {
        self.disk.is_doubted()
    }

    /// Notes that replication writes to this copy from now on, until [`Copy::end_use`].
    pub(crate) fn begin_use(&self, leads: bool) -> UseId {
        let mut current = self.current_use.lock();
        current.0 += 1;
        // The end of the use before may be late, and its checkpoint must not go on.
        self.journal.end_use();
        if leads {
            self.aside.saver.on_promoted();
        }
        self.close_gap(leads);
        self.journal.begin_use(self.tuning.get().zone_bytes);
        opened::set_mounted(&self.mounted_note, true);
        *current
    }

    /// Notes that replication does not write any more: later changes are foreign. Does nothing when that use is over.
    pub(crate) fn end_use(&self, use_id: UseId) {
        let mut current = self.current_use.lock();
        if *current != use_id {
            return;
        }
        current.0 += 1;
        self.journal.end_use();
        self.aside.saver.cancel();
        self.unmarked.wait_for_stamp();
        self.custody.end();
        opened::set_mounted(&self.mounted_note, false);
    }

    /// Notes that this copy and the other one are equal.
    pub(crate) fn set_equal(&self) {
        self.custody.set_whole();
    }

    /// The keeper of the foreign files that a session at `epoch` takes from this copy; `None` when there are none.
    /// `diverged_since`: a force left this copy behind, and every file is kept.
    pub(crate) fn keeper(
        &self,
        epoch: Epoch,
        diverged_since: Option<Epoch>,
    ) -> Result<Option<Arc<Keeper>>, (PathBuf, io::Error)> {
        self.keep_late_findings();
        let (foreign, set) = match (diverged_since, self.custody.foreign(epoch)) {
            (Some(since), foreign) => (foreign.map(|(foreign, _)| foreign), since),
            (None, Some((foreign, set))) => (Some(foreign), set),
            (None, None) => return Ok(None),
        };
        let (foreign, is_diverged) = (foreign.unwrap_or_default(), diverged_since.is_some());
        let keeper = self.aside.keeper(set, self.root(), foreign, is_diverged);
        keeper
            .map(|keeper| Some(Arc::new(keeper)))
            .map_err(|source| (self.aside.directory_of(set), source))
    }

    /// Notes that this copy counts beside another one. It is no longer doubted if it was compared before and nothing
    /// failed since.
    pub fn set_whole(&self) {
        self.disk.end_rewriting();
    }

    /// True when the content of this file may not be on the disk.
    pub(crate) fn must_be_rewritten(&self, file: InodeKey) -> bool {
        self.disk.must_be_rewritten(file.key())
    }

    /// Notes that the content of this file was given up.
    pub(crate) fn set_rewritten(&self, file: InodeKey) {
        self.disk.set_rewritten(file.key());
    }

    /// The files that were set aside from this copy.
    pub fn aside(&self) -> &Aside {
        &self.aside
    }

    /// The newest epoch this copy has ever taken part in; zero before the first.
    pub fn epoch(&self) -> Epoch {
        self.epoch.lock().epoch()
    }

    /// Makes `epoch` durable; only then may it be used. The same epoch again is no change.
    ///
    /// # Errors
    /// `Stale` when the copy has seen a newer epoch; an I/O error otherwise. The old epoch stays in force then.
    pub fn persist_epoch(&self, epoch: Epoch) -> Result<(), EpochError> {
        self.epoch.lock().advance(epoch)?;
        self.forget_former();
        Ok(())
    }
}

/// Checks that the directory is the copy of this server, and returns its real path, its descriptor and its epoch.
fn identify(config: &CopyConfig) -> Result<(PathBuf, OwnedFd, EpochFile), OpenError> {
    if !config.directory.is_absolute() {
        return Err(OpenError::Relative(config.directory.clone()));
    }
    if nesting::path_below_mirror(&config.directory).is_some() {
        return Err(OpenError::AlreadyMounted(config.directory.clone()));
    }
    detach_dead_mounts(config)?;
    let directory = canonical(&config.directory)?;
    let root = open_root(&directory)?;
    identify_root(config, directory, root)
}

fn identify_root(
    config: &CopyConfig,
    directory: PathBuf,
    root: OwnedFd,
) -> Result<(PathBuf, OwnedFd, EpochFile), OpenError> {
    check_proc()?;
    create_state_dir(&config.state_dir, &directory)?;
    create_state_dir(&config.run_dir, &directory)?;
    let epoch = EpochFile::open(&config.state_dir).map_err(OpenError::Epoch)?;
    let was_used = epoch.epoch() > Epoch(0);
    if let Err(found) = CopyIdentity::check(root.as_fd(), &config.state_dir, was_used)? {
        return Err(another_directory(found, directory, config.module.clone()));
    }
    Ok((directory, root, epoch))
}

fn canonical(directory: &Path) -> Result<PathBuf, OpenError> {
    let canonical = directory
        .canonicalize()
        .map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => OpenError::Missing(directory.to_owned()),
            io::ErrorKind::NotADirectory => OpenError::NotADirectory(directory.to_owned()),
            _ => OpenError::io("resolve", directory)(source),
        })?;
    if canonical == Path::new("/") {
        return Err(OpenError::RootDirectory);
    }
    if mount_table::is_mirror(&canonical) {
        return Err(OpenError::AlreadyMounted(canonical));
    }
    Ok(canonical)
}

fn open_root(directory: &Path) -> Result<OwnedFd, OpenError> {
    let io = |action| OpenError::io::<Errno>(action, directory);
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = openat(CWD, directory, flags, Mode::empty()).map_err(|e| match e {
        Errno::NOTDIR => OpenError::NotADirectory(directory.to_owned()),
        other => io("open")(other),
    })?;
    // A bind mount of the system's root elsewhere is the root all the same.
    let (ours, system) = (
        fstat(&root).map_err(io("stat"))?,
        stat("/").map_err(io("stat"))?,
    );
    if (ours.st_dev, ours.st_ino) == (system.st_dev, system.st_ino) {
        return Err(OpenError::RootDirectory);
    }
    Ok(root)
}

fn another_directory(found: NotThisCopy, directory: PathBuf, module: String) -> OpenError {
    match (found.is_empty, found.was_marked) {
        (true, true) => OpenError::EmptyDirectory { directory, module },
        (true, false) => OpenError::EmptyAndUnmarked { directory, module },
        (false, _) => OpenError::AnotherDirectory { directory, module },
    }
}

fn is_on_one_disk(root: &OwnedFd, state_dir: &Path) -> bool {
    let devices = (
        fstat(root).map(|s| s.st_dev),
        stat(state_dir).map(|s| s.st_dev),
    );
    matches!(devices, (Ok(ours), Ok(theirs)) if ours == theirs)
}

fn check_proc() -> Result<(), OpenError> {
    stat("/proc/self/fd")
        .map(drop)
        .map_err(|e| OpenError::NoProc(e.into()))
}

fn create_state_dir(state_dir: &Path, directory: &Path) -> Result<(), OpenError> {
    use std::os::unix::fs::DirBuilderExt;
    if state_dir.starts_with(directory) {
        let (state_dir, directory) = (state_dir.to_owned(), directory.to_owned());
        return Err(OpenError::StateInside {
            state_dir,
            directory,
        });
    }
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(state_dir)
        .map_err(OpenError::io("create the state directory", state_dir))
}

/// Files that applications have open take descriptors, and known objects are reached faster through one (see
/// `fs/descriptors.rs`): takes as many as the system gives, and goes on with fewer.
fn raise_descriptor_limit() {
    let current = getrlimit(Resource::Nofile);
    let system_max = std::fs::read_to_string("/proc/sys/fs/nr_open")
        .ok()
        .and_then(|text| text.trim().parse().ok());
    let wanted = system_max.into_iter().chain(current.maximum).max();
    let raised = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: wanted,
            maximum: wanted,
        },
    );
    if raised.is_err()
        && setrlimit(
            Resource::Nofile,
            Rlimit {
                current: current.maximum,
                ..current
            },
        )
        .is_err()
    {
        tracing::warn!(limit = ?current.current, "the limit of open files could not be raised");
    }
}

#[cfg(test)]
mod tests;
