//! Marks the local file systems and `/etc`, and turns the handles of events into paths. It keeps no descriptor, which would block an unmount.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use fanotify::FileHandle;
use mountinfo::Mount;
use protect::coverage::{is_host_setting, is_of_server};
use protect::paths::is_transient;
use protect::paths::{has_build_time, is_among_packages};
use protect::paths::{is_local_disk, is_on_local_disk};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

use crate::table::{Access, Kind, Names, Pending, WRITTEN_NAMES_MAX};
use crate::{LASTING, State, sample};

/// `FAN_MODIFY` would cost an event for each write, and `FAN_CREATE` a second one for each file. The daemon finds the files that stay open in `/proc`.
const WRITES: u64 = libc::FAN_CLOSE_WRITE | libc::FAN_MOVED_TO;
pub(crate) const SETTING_CHANGES: u64 =
    WRITES | libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVED_FROM | libc::FAN_ATTRIB;
/// Repeated accesses within this time cost one lookup.
const BATCH: Duration = Duration::from_secs(1);
/// Covers the events of a batch.
const RECENT: Duration = Duration::from_secs(5);
const CROWDED_MAX: usize = 256;

/// A directory in which later names may have displaced one that lasts. It is searched if they prove to be temporary.
struct Crowded {
    directory: PathBuf,
    names: Names,
    since: SystemTime,
    due: Instant,
}

#[derive(Default)]
pub(crate) struct Disks {
    mounts: Vec<Mount>,
    /// By mount: the ids that its events may have, or why it cannot be watched.
    marked: BTreeMap<u64, io::Result<[u64; 2]>>,
    settings_failure: Option<io::Error>,
    crowded: HashMap<Access, Crowded>,
}

pub(crate) fn run(state: &State) -> io::Result<Infallible> {
    loop {
        state.disks.lock().update(state)?;
        let mut table = state.table.lock();
        state.has_work.wait_while(&mut table, |it| !it.has_work());
        state
            .has_work
            .wait_while_for(&mut table, |it| !it.is_filling(), BATCH);
    }
}

impl Disks {
    /// Does the work that the reader has queued.
    pub(crate) fn update(&mut self, state: &State) -> io::Result<()> {
        if std::mem::take(&mut state.table.lock().has_new_mounts) {
            if std::mem::take(&mut state.table.lock().has_lost_marks) {
                self.marked.clear();
            }
            self.mark_mounts(state)?;
        }
        if std::mem::take(&mut state.table.lock().has_new_directories) {
            self.settings_failure = self.mark_settings(state).err();
        }
        let pending = state.table.lock().take_pending();
        self.search_crowded(state);
        self.resolve(state, pending);
        let renames = std::mem::take(&mut state.table.lock().pending_renames);
        for (access, to) in renames {
            let path_of = |directory| {
                self.path_of(access.file_system, directory)
                    .filter(|path| path.to_str().is_some())
            };
            if let Some((from, to)) = path_of(&access.directory).zip(path_of(&to)) {
                state
                    .table
                    .lock()
                    .add_rename(&access.owner, from, to, Instant::now());
            }
        }
        Ok(())
    }

    fn search_crowded(&mut self, state: &State) {
        let now = Instant::now();
        for (access, crowded) in self.crowded.extract_if(|_, it| it.due <= now) {
            let mut paths = crowded.names.iter().map(|it| crowded.directory.join(&it.0));
            if paths.all(|it| regular_file(&it, &self.mounts).is_none()) {
                let files = sample::below(crowded.directory, crowded.since, &self.mounts);
                add_written(state, &access, files, now);
            }
        }
    }

    pub(crate) fn unwatched(&self) -> Option<String> {
        let mut failures = self
            .mounts
            .iter()
            .filter_map(|it| Some((it.point.as_path(), self.marked.get(&it.id)?.as_ref().err()?)));
        let (path, error) = failures.next().or(self
            .settings_failure
            .as_ref()
            .map(|it| (Path::new("/etc"), it)))?;
        Some(format!("{} cannot be watched: {error}", path.display()))
    }

    fn mark_mounts(&mut self, state: &State) -> io::Result<()> {
        let before = std::mem::replace(&mut self.mounts, mountinfo::read("self")?);
        // A file has the path of the innermost bind mount that shows it.
        self.mounts
            .sort_by_key(|it| Reverse(it.root.as_os_str().len()));
        // Overlays belong to containers and to package updates.
        let watched = self.mounts.iter().filter(|it| {
            is_local_disk(&it.kind)
                && it.is_writable
                && is_on_local_disk(&it.point, &self.mounts)
                && (it.kind != "overlay" && !is_of_server(&it.point) || it.point == Path::new("/"))
        });
        let mut known = std::mem::take(&mut self.marked);
        for mount in watched {
            let result = known
                .remove(&mount.id)
                .filter(|it| it.is_ok() && before.contains(mount))
                .unwrap_or_else(|| mark(state, mount));
            if !result.as_ref().is_err_and(is_no_directory) {
                self.marked.insert(mount.id, result);
            }
        }
        Ok(())
    }

    fn mark_settings(&self, state: &State) -> io::Result<()> {
        let mut directories = vec![PathBuf::from("/etc")];
        while let Some(path) = directories.pop() {
            let directory = match open(&path, OFlags::PATH | OFlags::DIRECTORY) {
                Err(error) if is_no_directory(&error) => continue,
                opened => opened?,
            };
            state.settings.watch_directory(
                directory,
                libc::FAN_OPEN | libc::FAN_ONDIR | SETTING_CHANGES,
            )?;
            let entries = fs::read_dir(&path)
                .into_iter()
                .flatten()
                .map_while(Result::ok);
            let inner = entries
                .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
                .map(|it| it.path());
            directories.extend(
                inner.filter(|it| !it.ends_with(".git") && is_on_local_disk(it, &self.mounts)),
            );
        }
        Ok(())
    }

    fn resolve(&mut self, state: &State, pending: Pending) {
        // A removed file must neither displace one that lasts, nor lend its age to a new one.
        let known = state.table.lock().written_by(&pending);
        for path in known
            .iter()
            .filter(|it| regular_file(it, &self.mounts).is_none())
        {
            state.table.lock().forget(path);
        }
        let now = Instant::now();
        for (access, names) in pending {
            let Some(directory) = self.path_of(access.file_system, &access.directory) else {
                continue;
            };
            if access.kind == Kind::Read {
                let paths = names.iter().map(|(name, _)| directory.join(name));
                let paths = Vec::from_iter(paths.filter(|path| may_be_setting(path, &self.mounts)));
                if !paths.is_empty() {
                    state.table.lock().add_read(&access.owner, paths, now);
                }
                continue;
            }
            // JSON and module files need UTF-8.
            let is_text = |path: &PathBuf| path.to_str().is_some();
            if access.kind == Kind::Setting {
                for path in names.iter().map(|it| directory.join(&it.0)).filter(is_text) {
                    state.table.lock().add_opened(&access.owner, path, now);
                }
                continue;
            }
            let written = self.written_files(access.file_system, &directory, &names);
            if names.len() >= WRITTEN_NAMES_MAX && self.crowded.len() < CROWDED_MAX {
                self.crowded.entry(access.clone()).or_insert(Crowded {
                    directory,
                    names,
                    since: SystemTime::now() - RECENT,
                    due: now + LASTING,
                });
            }
            add_written(state, &access, written, now);
        }
    }

    /// The files that remain of the writes and renames of `names` in `directory`.
    fn written_files(
        &self,
        file_system: u64,
        directory: &Path,
        names: &Names,
    ) -> Vec<(PathBuf, Metadata)> {
        let existing = |path: PathBuf| regular_file(&path, &self.mounts).map(|it| (path, it));
        let mut files = Vec::new();
        for (name, handle) in names {
            let path = directory.join(name);
            // A mail server links a finished message into its folder, and removes the first name.
            let linked = || existing(self.path_of(file_system, handle.as_ref()?)?);
            match existing(path.clone()).or_else(linked) {
                Some(file) => files.push(file),
                // A directory may have been filled elsewhere, and then renamed.
                None => files.extend(sample::below(path, SystemTime::UNIX_EPOCH, &self.mounts)),
            }
        }
        // Temporary names may have displaced one that lasts.
        if files.is_empty() && names.len() >= WRITTEN_NAMES_MAX {
            let since = SystemTime::now() - RECENT;
            files = sample::below(directory.to_owned(), since, &self.mounts);
        }
        files
    }

    /// `None` for an object that was removed, or that no mount of this namespace shows.
    fn path_of(&self, file_system: u64, handle: &FileHandle) -> Option<PathBuf> {
        let mut mounts = self.mounts.iter().filter(
            |it| matches!(self.marked.get(&it.id), Some(Ok(ids)) if ids.contains(&file_system)),
        );
        mounts.find_map(|mount| {
            let object = handle
                .open(open(&mount.point, OFlags::DIRECTORY).ok()?, OFlags::PATH)
                .ok()?;
            let path = fs::read_link(format!("/proc/self/fd/{}", object.as_raw_fd()))
                .ok()
                .filter(|it| is_on_local_disk(it, &self.mounts))?;
            (FileHandle::of(open(&path, OFlags::PATH).ok()?).ok()? == *handle).then_some(path)
        })
    }
}

fn add_written(state: &State, access: &Access, files: Vec<(PathBuf, Metadata)>, now: Instant) {
    for (path, file) in files {
        if path.to_str().is_some() && !is_transient(&path) {
            let mut table = state.table.lock();
            table.add_written(&access.owner, path, file.uid(), now);
        }
    }
}

/// `/etc` has its own queue, and the distribution's files would displace all others.
fn may_be_setting(path: &Path, mounts: &[Mount]) -> bool {
    let is_of_system = ["/bin", "/etc", "/lib", "/lib64", "/sbin", "/var/cache"]
        .iter()
        .any(|top| path.starts_with(top));
    let is_added = || regular_file(path, mounts).is_some_and(|file| !has_build_time(&file));
    path.to_str().is_some()
        && !is_of_system
        && !is_transient(path)
        && (!is_of_server(path) || is_host_setting(path))
        && (!is_among_packages(path) || is_added())
}

/// Returns the ids of the mount and of the whole file system, which differ for a subvolume.
fn mark(state: &State, mount: &Mount) -> io::Result<[u64; 2]> {
    let mut directory = open(&mount.point, OFlags::DIRECTORY)?;
    // A container may forbid this, and then no event would have a path.
    FileHandle::of(&directory)?.open(&directory, OFlags::PATH)?;
    let own_id = rustix::fs::fstatvfs(&directory)?.f_fsid;
    if mount.kind == "btrfs" && mount.root != Path::new("/") {
        directory = open_top_subvolume(&mount.source)?;
    }
    state
        .writes
        .watch_file_system(&directory, WRITES | libc::FAN_ONDIR)?;
    // Linux has this since 5.17. It only improves a plan.
    let _ = state.writes.watch_file_system(&directory, libc::FAN_RENAME);
    state
        .reads
        .watch_file_system(&directory, libc::FAN_CLOSE_NOWRITE)?;
    Ok([own_id, rustix::fs::fstatvfs(&directory)?.f_fsid])
}

/// fanotify accepts no other subvolume of Btrfs, but then reports on all. The mount has no path, and ends with its descriptor.
fn open_top_subvolume(device: &str) -> io::Result<File> {
    use rustix::mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount,
        fsopen,
    };
    let context = fsopen("btrfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", device)?;
    fsconfig_set_string(&context, "subvolid", "5")?;
    fsconfig_create(&context)?;
    Ok(fsmount(
        &context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        MountAttrFlags::MOUNT_ATTR_RDONLY,
    )?
    .into())
}

fn is_no_directory(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// Follows no link, which could lead into a mirror or a share that hangs.
pub(crate) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(openat2(
        CWD,
        path,
        flags | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::NO_SYMLINKS,
    )?
    .into())
}

pub(crate) fn regular_file(path: &Path, mounts: &[Mount]) -> Option<Metadata> {
    let file = is_on_local_disk(path, mounts)
        .then(|| open(path, OFlags::PATH))?
        .ok()?;
    file.metadata().ok().filter(Metadata::is_file)
}

/// An empty file is a lock or a flag.
pub(crate) fn has_content(path: &Path, mounts: &[Mount]) -> bool {
    regular_file(path, mounts).is_some_and(|it| it.len() > 0)
}
