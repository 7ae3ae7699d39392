//! The processes of a module as one group that can be killed (cgroup v2).
//!
//! Layout: `sidekick-<hash of the daemon's root>/<module>/<run>`, below the daemon's unit where systemd has delegated that, and else at the
//! top of the unified hierarchy. The hash separates daemons with different roots. Every process that a script starts stays below its module,
//! however often it forks or changes its session. So the kernel itself can tell whether any process of this module runs.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::Timespec;
use rustix::process::{Pid, Signal, kill_process};

use super::blocking::blocking;

mod containers;
#[cfg(test)]
mod tests;
mod units;
mod watch;

pub use watch::Watch;
pub use watch::register;

/// How often processes are signalled again: kernels before 5.14 lack `cgroup.kill`, and none reports that another thread removed the cgroup.
const KILL_AGAIN: Duration = Duration::from_millis(20);
/// How soon the removal of a cgroup is tried again while its last process is leaving it.
const BUSY_AGAIN: Duration = Duration::from_millis(5);
/// The number of process ids that an error lists.
const SHOWN_MAX: usize = 10;
/// The name of a daemon's cgroup is this and so many digits of a hash.
const PREFIX: &str = "sidekick-";
const HASH_DIGITS: usize = 12;

/// Why processes could not be contained or killed.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// The machine has no cgroup v2.
    #[error(
        "no cgroup v2 hierarchy is mounted on this server; mount one: mount -t cgroup2 none /sys/fs/cgroup/unified"
    )]
    NoHierarchy,
    /// The name would lead out of its folder.
    #[error("{name:?} is not a valid cgroup name")]
    BadName {
        /// The name.
        name: String,
    },
    /// Processes survived, usually because they wait for a file system that does not answer.
    #[error("processes of {cgroup} are still there {waited:?} after they were killed: {members}")]
    StillPopulated {
        /// The cgroup.
        cgroup: PathBuf,
        /// How long the daemon waited for them.
        waited: Duration,
        /// Their ids.
        members: String,
    },
    /// The kernel refused.
    #[error("{action} {path}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
}

impl CgroupError {
    fn is_busy(&self) -> bool {
        match self {
            CgroupError::Io { source, .. } => source.raw_os_error() == Some(libc::EBUSY),
            CgroupError::NoHierarchy
            | CgroupError::BadName { .. }
            | CgroupError::StillPopulated { .. } => false,
        }
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CgroupError {
    let path = path.to_owned();
    move |source| CgroupError::Io {
        action,
        path,
        source,
    }
}

/// One cgroup and everything below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// The cgroup of the daemon that works in `root`; created if missing. Modules live below it.
    ///
    /// # Errors
    /// `NoHierarchy`; `Io` when it cannot be made.
    pub fn of_root(root: &Path) -> Result<Cgroup, CgroupError> {
        let hierarchy = mounted_hierarchy()?;
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Cgroup::of_root_in(hierarchy, &own, root)
    }

    /// `own` is the text of `/proc/self/cgroup`. A cgroup at the top counts as long as it exists: an earlier release has left it, and the
    /// daemon kills it at its start, which removes it.
    fn of_root_in(hierarchy: &Path, own: &str, root: &Path) -> Result<Cgroup, CgroupError> {
        let root = root.canonicalize().unwrap_or_else(|_| root.to_owned());
        let hash = blake3::hash(root.as_os_str().as_encoded_bytes()).to_hex();
        let name = format!("{PREFIX}{}", &hash[..HASH_DIGITS]);
        let at_top = hierarchy.join(&name);
        let unit = delegated_unit(hierarchy, own).filter(|_| !at_top.exists());
        let path = unit.map_or(at_top, |unit| unit.join(name));
        make(&path)?;
        Ok(Cgroup { path })
    }

    /// The cgroup `name` below this one; created if missing.
    ///
    /// # Errors
    /// `BadName`; `Io`.
    pub fn child(&self, name: &str) -> Result<Cgroup, CgroupError> {
        if !is_plain_name(name) {
            let name = name.to_owned();
            return Err(CgroupError::BadName { name });
        }
        let path = self.path.join(name);
        make(&path)?;
        Ok(Cgroup { path })
    }

    /// The cgroup `name` below this one, if it exists.
    #[must_use]
    pub fn existing_child(&self, name: &str) -> Option<Cgroup> {
        let path = self.path.join(name);
        (is_plain_name(name) && path.is_dir()).then_some(Cgroup { path })
    }

    /// The directory of the cgroup.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file through which a process joins.
    pub(super) fn door(&self) -> Result<File, CgroupError> {
        let path = self.path.join("cgroup.procs");
        OpenOptions::new()
            .write(true)
            .open(&path)
            .map_err(failed("open", &path))
    }

    /// True when no process is left here or below. A cgroup that does not exist is empty.
    ///
    /// # Errors
    /// `Io`.
    pub fn is_empty(&self) -> Result<bool, CgroupError> {
        let path = self.path.join("cgroup.events");
        match fs::read_to_string(&path) {
            Ok(text) => Ok(text.lines().any(|line| line == "populated 0")),
            Err(error) if is_gone(&error) => Ok(true),
            Err(error) => Err(failed("read", &path)(error)),
        }
    }

    /// The processes here and below, with their ids in this process namespace (0: not in it).
    ///
    /// # Errors
    /// `Io`.
    pub fn members(&self) -> Result<Vec<i32>, CgroupError> {
        let mut members = Vec::new();
        for cgroup in self.with_descendants()? {
            let path = cgroup.join("cgroup.procs");
            match fs::read_to_string(&path) {
                Ok(text) => {
                    members.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()))
                }
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(failed("read", &path)(error)),
            }
        }
        Ok(members)
    }

    /// Kills every process here and below, waits until none is left, and removes the cgroup.
    /// Blocks for at most `deadline`; [`kill`](Cgroup::kill) does not.
    ///
    /// # Errors
    /// `StillPopulated` after `deadline`; `Io`.
    pub fn kill_blocking(&self, deadline: Duration) -> Result<(), CgroupError> {
        let start = Instant::now();
        loop {
            let left = deadline.saturating_sub(start.elapsed());
            if self.is_empty()? {
                match self.remove() {
                    // The last process is leaving, or a new one has just entered.
                    Err(error) if error.is_busy() && !left.is_zero() => {
                        std::thread::sleep(BUSY_AGAIN.min(left));
                        continue;
                    }
                    outcome => return outcome,
                }
            }
            if left.is_zero() {
                return Err(self.still_populated(start.elapsed()));
            }
            self.kill_now()?;
            self.wait_for_change(left.min(KILL_AGAIN))?;
        }
    }

    /// Signals every process here and below, and does not wait for their end.
    ///
    /// # Errors
    /// `Io`.
    pub fn kill_now(&self) -> Result<(), CgroupError> {
        let path = self.path.join("cgroup.kill");
        let opened = OpenOptions::new().write(true).open(&path);
        match opened.and_then(|file| Ok(rustix::io::write(&file, b"1")?)) {
            Ok(_) => Ok(()),
            // The kernel lacks the file, or the cgroup was removed, possibly after the file was opened.
            Err(error) if is_gone(&error) => self.signal_each(),
            Err(error) => Err(failed("write", &path)(error)),
        }
    }

    /// As [`kill_blocking`](Cgroup::kill_blocking), on a thread that may block.
    ///
    /// # Errors
    /// The same.
    pub async fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        let cgroup = self.clone();
        blocking(move || cgroup.kill_blocking(deadline)).await
    }

    /// Stops every process here and below, or lets them all go on. A frozen process can be killed. Without effect when the cgroup does not
    /// exist.
    ///
    /// # Errors
    /// `Io`; kernels before 5.2 cannot freeze.
    pub fn set_frozen(&self, is_frozen: bool) -> Result<(), CgroupError> {
        let path = self.path.join("cgroup.freeze");
        match fs::write(&path, if is_frozen { "1" } else { "0" }) {
            Err(error) if is_gone(&error) && !self.path.exists() => Ok(()),
            written => written.map_err(failed("write", &path)),
        }
    }

    /// Whether somebody has frozen this very cgroup, even if its processes have not stopped yet.
    pub fn is_freeze_requested(&self) -> bool {
        fs::read_to_string(self.path.join("cgroup.freeze")).is_ok_and(|it| it.trim() == "1")
    }

    /// Removes this cgroup and those below it, all of which must be empty. Succeeds when it does not exist.
    ///
    /// # Errors
    /// `Io`: not empty, among others.
    pub fn remove(&self) -> Result<(), CgroupError> {
        for path in self.with_descendants()?.iter().rev() {
            match fs::remove_dir(path) {
                Ok(()) => watch::REMOVED.notify_waiters(),
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(failed("remove", path)(error)),
            }
        }
        Ok(())
    }

    /// True when no process here or below runs, because each has stopped after [`set_frozen`](Cgroup::set_frozen) or has ended.
    #[must_use]
    pub fn stands_still(&self) -> bool {
        match fs::read_to_string(self.path.join("cgroup.events")) {
            Ok(text) => text
                .lines()
                .any(|line| matches!(line, "frozen 1" | "populated 0")),
            Err(error) => is_gone(&error),
        }
    }

    /// As [`kill`](Cgroup::kill), but the [`children_of`](Cgroup::children_of) `spared` go on.
    ///
    /// # Errors
    /// The same.
    pub async fn kill_except(&self, spared: &str, deadline: Duration) -> Result<(), CgroupError> {
        let (spared, start) = (self.children_of(spared)?, Instant::now());
        if spared.is_empty() {
            return self.kill(deadline).await;
        }
        let all = children(&self.path)?
            .into_iter()
            .map(|path| Cgroup { path });
        let doomed: Vec<Cgroup> = all.filter(|child| !spared.contains(child)).collect();
        blocking(move || {
            // Signal all first, because one that hangs must not save the others. The second round reports the errors.
            for child in &doomed {
                let _ = child.kill_now();
            }
            doomed
                .iter()
                .try_for_each(|child| child.kill_blocking(deadline.saturating_sub(start.elapsed())))
        })
        .await
    }

    /// The cgroups directly below this one whose names are `name`, a dash, and more.
    ///
    /// # Errors
    /// `Io`.
    pub fn children_of(&self, name: &str) -> Result<Vec<Cgroup>, CgroupError> {
        let mut found = children(&self.path)?;
        found.retain(|path| {
            let rest = path
                .file_name()
                .and_then(|file| file.to_str()?.strip_prefix(name));
            rest.is_some_and(|rest| rest.starts_with('-'))
        });
        Ok(found.into_iter().map(|path| Cgroup { path }).collect())
    }

    /// Removes the empty cgroups below this one: runs whose processes have all ended.
    ///
    /// # Errors
    /// `Io`.
    pub fn remove_empty_children(&self) -> Result<(), CgroupError> {
        for path in children(&self.path)? {
            let child = Cgroup { path };
            if child.is_empty()? {
                child.remove()?;
            }
        }
        Ok(())
    }

    /// The method for kernels before 5.14. A process may fork in between, so the caller repeats this.
    fn signal_each(&self) -> Result<(), CgroupError> {
        for pid in self.members()?.into_iter().filter_map(Pid::from_raw) {
            // The process may have ended meanwhile; the next check finds the ones that have not.
            let _ = kill_process(pid, Signal::KILL);
        }
        Ok(())
    }

    /// Waits until the kernel reports that processes came or went, at most `wait`.
    fn wait_for_change(&self, wait: Duration) -> Result<(), CgroupError> {
        let path = self.path.join("cgroup.events");
        let events = match File::open(&path) {
            Ok(events) => events,
            Err(error) if is_gone(&error) => return Ok(()),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        // This read shows earlier changes, and a later one wakes the poll.
        let text = io::read_to_string(&events).map_err(failed("read", &path))?;
        if text.lines().any(|line| line == "populated 0") {
            return Ok(());
        }
        let timeout = Timespec::try_from(wait).ok();
        let mut watched = [PollFd::new(&events, PollFlags::PRI)];
        match poll(&mut watched, timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(failed("poll", &path)(error.into())),
        }
    }

    pub fn still_populated(&self, waited: Duration) -> CgroupError {
        let members = self.members().unwrap_or_default();
        let mut shown: Vec<String> = members
            .iter()
            .take(SHOWN_MAX)
            .map(ToString::to_string)
            .collect();
        if members.len() > SHOWN_MAX {
            shown.push(format!("and {} more", members.len() - SHOWN_MAX));
        }
        CgroupError::StillPopulated {
            cgroup: self.path.clone(),
            waited,
            members: shown.join(", "),
        }
    }

    /// This cgroup first, each parent before its children.
    fn with_descendants(&self) -> Result<Vec<PathBuf>, CgroupError> {
        let mut all = vec![self.path.clone()];
        let mut next = 0;
        while let Some(path) = all.get(next).cloned() {
            all.extend(children(&path)?);
            next += 1;
        }
        Ok(all)
    }
}

/// The cgroup of this process, if it is that of a service with `Delegate=yes`. A daemon that was started by hand has none, because the next
/// one, from another session, would not find its processes.
fn delegated_unit(hierarchy: &Path, own: &str) -> Option<PathBuf> {
    let own = own.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let (unit, mut value) = (hierarchy.join(own), [0; 1]);
    let is_marked = rustix::fs::getxattr(&unit, "trusted.delegate", &mut value[..]).is_ok()
        || rustix::fs::getxattr(&unit, "user.delegate", &mut value[..]).is_ok();
    (own.ends_with(".service") && is_marked && value == *b"1").then_some(unit)
}

/// True for the name of the cgroup below which the modules of a daemon live.
pub(super) fn is_of_daemon(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|hash| {
        hash.len() == HASH_DIGITS && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

fn children(path: &Path) -> Result<Vec<PathBuf>, CgroupError> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if is_gone(&error) => return Ok(Vec::new()),
        Err(error) => return Err(failed("list", path)(error)),
    };
    Ok(entries
        .filter_map(Result::ok)
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect())
}

/// Creates it with its parents, because killing a cgroup removes it and its module may start again.
fn make(path: &Path) -> Result<(), CgroupError> {
    fs::create_dir_all(path).map_err(failed("create cgroup", path))
}

/// An open file of a removed cgroup answers ENODEV.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ENODEV)
}

/// Remembered, because the table of mounts grows with each module, and each probe would read it.
pub(crate) fn mounted_hierarchy() -> Result<&'static Path, CgroupError> {
    static FOUND: std::sync::OnceLock<PathBuf> = std::sync::OnceLock::new();
    if let Some(found) = FOUND.get() {
        return Ok(found);
    }
    let mounts = Path::new("/proc/self/mounts");
    let text = fs::read_to_string(mounts).map_err(failed("read", mounts))?;
    let found = hierarchy(&text).ok_or(CgroupError::NoHierarchy)?;
    Ok(FOUND.get_or_init(|| found))
}

/// The mount point of cgroup v2, from the text of `/proc/self/mounts`. Next to an older hierarchy it is not `/sys/fs/cgroup` but below it.
/// When several mounts share a point, the last one is visible.
fn hierarchy(mounts: &str) -> Option<PathBuf> {
    mounts
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ').skip(1);
            let place = words.next()?;
            (words.next()? == "cgroup2").then(|| mountinfo::unescape(place.as_bytes()))
        })
        .next_back()
}

/// True when `name` is a plain component of a path. The kernel's own files in a cgroup have a dot in their names, ours never have.
pub(super) fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !name.is_empty() && name.len() <= 64 && name.bytes().all(is_plain)
}
