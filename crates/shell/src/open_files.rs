//! Finds the processes that use a directory, through `/proc`, whatever path they see it at.
//!
//! Paths are compared as the file system itself knows them (device, and path from its root), not as a process sees them. A container has
//! the directory at another path, and another mount may cover it.

pub mod footprint;
pub mod plugins;
mod volumes;
pub mod watcher;

use std::collections::HashSet;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use mountinfo::Mount;
use open_files::{if_present, target_of};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::fs::{Mode, OFlags};

/// The kernel counts the start of a process in these.
const TICKS_PER_S: u64 = 100;
/// How often [`find_bypass`] lists the processes.
const LISTINGS: usize = 3;

/// A process that uses something below the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// Its id.
    pub process: u32,
    /// Its name.
    pub name: String,
    /// The directory that it uses.
    pub directory: PathBuf,
    /// The process has its working directory there, and no open file.
    pub only_stands: bool,
    /// The systemd unit of the process.
    pub unit: Option<String>,
    /// The first process of the unit uses the directory too. So the unit is the application, and no job of cron.
    pub is_of_unit: bool,
    /// That first process.
    first: u32,
}

impl Holder {
    /// The command that ends the use.
    pub fn way_out(&self) -> String {
        match &self.unit {
            Some(unit) if self.is_of_unit => format!("systemctl disable --now {unit}"),
            Some(unit) => format!(
                "kill {} (and systemctl stop {unit}, if it comes back)",
                self.process
            ),
            None if self.only_stands => {
                format!("cd / in that shell, or kill {}", self.process)
            }
            None => format!("kill {}", self.process),
        }
    }

    /// True while the first process of its unit lives.
    pub fn is_alive(&self) -> bool {
        parent_of(self.first).is_some()
    }
}

/// A way to write to a directory although it is covered.
#[derive(Debug, PartialEq, Eq)]
pub enum Bypass {
    /// A process has opened or entered it before.
    Process(Holder),
    /// A bind mount in our own namespace shows it, or a part of it, at this path.
    BindMount(PathBuf),
    /// The namespace of a process does.
    Volume(Holder, PathBuf),
}

/// A place, as its file system knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FileSystemPlace {
    device: (u32, u32),
    path: PathBuf,
}

/// The mounts that processes of one namespace see.
#[derive(Debug)]
struct Mounts(Vec<Mount>);

impl Mounts {
    fn of(process: &str) -> io::Result<Mounts> {
        mountinfo::read(process).map(Mounts)
    }

    /// The place of `path`. `mount` is the id of the mount through which it was reached; `None`: the mount that is visible there.
    fn place(&self, path: &Path, mount: Option<u64>) -> Option<FileSystemPlace> {
        let covers = |each: &&Mount| path.starts_with(&each.point);
        let mount = match mount {
            Some(id) => self.0.iter().find(|each| each.id == id).filter(covers),
            None => {
                let all = self.0.iter().filter(covers);
                // When several mounts share a point, the last one is visible.
                all.max_by_key(|each| each.point.as_os_str().len())
            }
        }?;
        let below = path.strip_prefix(&mount.point).ok()?;
        Some(FileSystemPlace {
            device: mount.device,
            path: mount.root.join(below),
        })
    }

    /// True when `path` is in `wanted` through any mount, visible or not.
    fn may_lead_to(&self, path: &Path, wanted: &FileSystemPlace) -> bool {
        self.0.iter().any(|mount| {
            let below = path.strip_prefix(&mount.point);
            mount.device == wanted.device
                && below.is_ok_and(|below| mount.root.join(below).starts_with(&wanted.path))
        })
    }
}

impl FileSystemPlace {
    fn holds(&self, other: &FileSystemPlace) -> bool {
        self.device == other.device && other.path.starts_with(&self.path)
    }
}

/// The first process other than this one that uses one of `directories` or anything below it. When `deadline` passes before the search ends, the
/// result is an error.
///
/// # Errors
/// The deadline passed, or `/proc` cannot be read.
pub fn find_holder(directories: &[PathBuf], deadline: Duration) -> std::io::Result<Option<Holder>> {
    find_other_holder(directories, deadline, |_| false)
}

/// As [`find_holder`], but a holder that `is_exempt` does not count.
///
/// # Errors
/// The same.
pub fn find_other_holder(
    directories: &[PathBuf],
    deadline: Duration,
    is_exempt: impl Fn(&Holder) -> bool,
) -> std::io::Result<Option<Holder>> {
    let counts = |holder: &Holder| !is_exempt(holder);
    find(directories, all_processes()?, deadline, Access::Any, counts)
}

/// As [`find_holder`], but only these processes count.
///
/// # Errors
/// The same.
pub fn find_holder_among(
    directories: &[PathBuf],
    processes: &[i32],
    deadline: Duration,
) -> std::io::Result<Option<Holder>> {
    let processes = processes.iter().map(|id| id.cast_unsigned()).collect();
    find(directories, processes, deadline, Access::Any, |_| true)
}

/// The first application outside the cgroup `ours` that has files in one of `directories` open for writing, and whose control group's first process
/// uses the directory, too, and is not older than `age_max`. So no shell, no editor and no job of cron counts, and no backup or log
/// shipper, which only read.
///
/// # Errors
/// As [`find_holder`].
pub fn find_application(
    directories: &[PathBuf],
    ours: &Path,
    age_max: Duration,
    deadline: Duration,
) -> std::io::Result<Option<Holder>> {
    let is_young = |holder: &Holder| age_of(holder.first).is_some_and(|age| age <= age_max);
    let is_ours = |holder: &Holder| {
        let group = about(holder.process, "cgroup").unwrap_or_default();
        let name = ours.file_name().map(|name| name.to_string_lossy());
        name.is_some_and(|name| group.split(['/', '\n']).any(|part| part == name))
    };
    let is_session = |holder: &Holder| {
        let group = about(holder.process, "cgroup").unwrap_or_default();
        group.contains("/user.slice/")
    };
    let processes = all_processes()?;
    find(
        directories,
        processes,
        deadline,
        Access::Writing,
        |holder| {
            holder.is_of_unit
                && !holder.only_stands
                && is_young(holder)
                && !is_ours(holder)
                && !is_session(holder)
        },
    )
}

/// The first way past a cover, with its directory. Each of `directories` has a descriptor that leads below its cover. There is no time
/// limit. A holder that `is_exempt` does not count.
///
/// # Errors
/// The search is incomplete.
pub fn find_bypass(
    directories: &[(&Path, BorrowedFd<'_>)],
    is_exempt: impl Fn(&Holder) -> bool,
) -> io::Result<Option<(PathBuf, Bypass)>> {
    let mut search = Search::new()?;
    for (directory, root) in directories {
        let home = mount_of_own(*root)?;
        let wanted = search.ours.place(directory, Some(home));
        if let Some(point) = wanted
            .as_ref()
            .and_then(|wanted| volumes::bind_mount(&search.ours, home, wanted))
        {
            return Ok(Some((directory.to_path_buf(), Bypass::BindMount(point))));
        }
        search.add(directory, wanted)?;
    }
    let mut seen = HashSet::new();
    // A process may pass its files to a child and exit before its turn, so the list is read again.
    for _ in 0..LISTINGS {
        for process in all_processes()?.into_iter().filter(|id| seen.insert(*id)) {
            let Some(usage) = if_present(search.usage_of(process, Access::Any))? else {
                continue;
            };
            let mut found = search.targets.iter().filter_map(|target| {
                Some((target.directory.clone(), search.bypass_of(&usage, target)?))
            });
            let counts = |(_, bypass): &(PathBuf, Bypass)| !matches!(bypass, Bypass::Process(holder) | Bypass::Volume(holder, _) if is_exempt(holder));
            if let Some(found) = found.find(counts) {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

/// All processes but this one.
fn all_processes() -> std::io::Result<Vec<u32>> {
    let mut processes = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let process = entry?.file_name().to_string_lossy().parse::<u32>().ok();
        processes.extend(process.filter(|id| *id != std::process::id()));
    }
    Ok(processes)
}

fn find(
    directories: &[PathBuf],
    processes: Vec<u32>,
    deadline: Duration,
    access: Access,
    is_wanted: impl Fn(&Holder) -> bool,
) -> std::io::Result<Option<Holder>> {
    let (begun, mut search) = (Instant::now(), Search::new()?);
    for directory in directories {
        let real = match fs_mirror::copy::path_below_mirror(directory)
            .map_or_else(|| directory.canonicalize(), Ok)
        {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            real => real?,
        };
        search.add(directory, search.ours.place(&real, None))?;
    }
    if search.targets.is_empty() {
        return Ok(None);
    }
    for process in processes {
        if begun.elapsed() >= deadline {
            return Err(std::io::ErrorKind::TimedOut.into());
        }
        let Some(usage) = if_present(search.usage_of(process, access))? else {
            continue;
        };
        let mut holders = search
            .targets
            .iter()
            .filter_map(|target| search.holder_of(&usage, target));
        if let Some(holder) = holders.find(&is_wanted) {
            return Ok(Some(holder));
        }
    }
    Ok(None)
}

/// Which open files count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Access {
    Any,
    Writing,
}

/// How a process uses the directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HolderUse {
    /// It has its working directory there, and no open file.
    Stands,
    HasOpen,
}

/// A directory whose users are searched.
struct Target {
    directory: PathBuf,
    place: FileSystemPlace,
}

/// What a process uses. It is read once for all directories.
#[derive(Default)]
struct Usage {
    process: u32,
    /// `None` in our namespace.
    mounts: Option<Mounts>,
    open: Vec<FileSystemPlace>,
    /// The lines of its `maps` that are shared and writable.
    mappings: String,
    /// Its working and root directories, if they may be in a target.
    standing: Vec<FileSystemPlace>,
}

struct Search {
    targets: Vec<Target>,
    ours: Mounts,
    our_namespace: PathBuf,
}

impl Search {
    fn new() -> io::Result<Search> {
        Ok(Search {
            targets: Vec::new(),
            ours: Mounts::of("self")?,
            our_namespace: fs::read_link("/proc/self/ns/mnt")?,
        })
    }

    fn add(&mut self, directory: &Path, place: Option<FileSystemPlace>) -> io::Result<()> {
        let directory = directory.to_owned();
        let place = place.ok_or_else(|| {
            io::Error::other(format!(
                "the mount of {} is not in /proc/self/mountinfo",
                directory.display()
            ))
        })?;
        self.targets.push(Target { directory, place });
        Ok(())
    }

    fn usage_of(&self, process: u32, access: Access) -> io::Result<Usage> {
        let is_other = fs::read_link(format!("/proc/{process}/ns/mnt"))? != self.our_namespace;
        let mut usage = Usage {
            process,
            mounts: is_other
                .then(|| Mounts::of(&process.to_string()))
                .transpose()?,
            ..Usage::default()
        };
        if !is_child_without_own_program(process) {
            let mounts = usage.mounts.as_ref().unwrap_or(&self.ours);
            usage.open = open_places(process, mounts, access)?;
            let mappings = fs::read(format!("/proc/{process}/maps"))?;
            let mappings = String::from_utf8_lossy(&mappings);
            let is_written =
                |line: &&str| open_files::mappings(line).any(|mapping| mapping.is_written);
            usage.mappings = Vec::from_iter(mappings.lines().filter(is_written)).join("\n");
            usage.standing = standing_places(process, mounts, &self.targets)?;
        }
        Ok(usage)
    }

    fn use_of(&self, usage: &Usage, target: &Target) -> Option<HolderUse> {
        let mounts = usage.mounts.as_ref().unwrap_or(&self.ours);
        let is_inside = |place| target.place.holds(place);
        if usage.open.iter().any(is_inside) || is_mapped(&usage.mappings, mounts, &target.place) {
            return Some(HolderUse::HasOpen);
        }
        usage
            .standing
            .iter()
            .any(is_inside)
            .then_some(HolderUse::Stands)
    }

    fn holder_of(&self, usage: &Usage, target: &Target) -> Option<Holder> {
        Some(self.describe(usage.process, target, self.use_of(usage, target)?))
    }

    fn bypass_of(&self, usage: &Usage, target: &Target) -> Option<Bypass> {
        if let Some(holder) = self.holder_of(usage, target) {
            return Some(Bypass::Process(holder));
        }
        let path = volumes::volume(usage.mounts.as_ref()?, &self.ours, &target.place)?;
        Some(Bypass::Volume(
            self.describe(usage.process, target, HolderUse::HasOpen),
            path,
        ))
    }

    fn describe(&self, process: u32, target: &Target, found: HolderUse) -> Holder {
        let name = about(process, "comm").unwrap_or_default();
        let unit = about(process, "cgroup").as_deref().and_then(unit_of);
        let first = first_of_group(process);
        Holder {
            process,
            name: name.trim().to_owned(),
            directory: target.directory.clone(),
            only_stands: found == HolderUse::Stands,
            unit,
            is_of_unit: self
                .usage_of(first, Access::Any)
                .is_ok_and(|usage| self.use_of(&usage, target).is_some()),
            first,
        }
    }
}

/// True for a child of this daemon that has not begun its own program yet: until then it has all files of the daemon open. Also
/// true for one that is exiting, which loses its program before its files and its working directory.
fn is_child_without_own_program(process: u32) -> bool {
    let program = |process: &str| fs::read_link(format!("/proc/{process}/exe")).ok();
    let theirs = program(&process.to_string());
    (theirs.is_none() || theirs == program("self"))
        && parent_of(process) == Some(std::process::id())
}

/// The first process of `process`'s control group, which is the first one of its unit.
fn first_of_group(process: u32) -> u32 {
    let group = about(process, "cgroup");
    let mut first = process;
    while let Some(parent) = parent_of(first).filter(|parent| *parent > 1)
        && about(parent, "cgroup") == group
    {
        first = parent;
    }
    first
}

/// `None`: the process has ended.
fn stat_of(process: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

fn parent_of(process: u32) -> Option<u32> {
    u32::try_from(stat_of(process)?.ppid).ok()
}

/// How long ago a process started.
pub fn age_of(process: u32) -> Option<Duration> {
    let started = Duration::from_millis(stat_of(process)?.starttime * 1000 / TICKS_PER_S);
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let now = Duration::new(
        u64::try_from(now.tv_sec).ok()?,
        u32::try_from(now.tv_nsec).ok()?,
    );
    Some(now.saturating_sub(started))
}

pub fn about(process: u32, file: &str) -> Option<String> {
    fs::read_to_string(format!("/proc/{process}/{file}")).ok()
}

fn standing_places(
    process: u32,
    mounts: &Mounts,
    targets: &[Target],
) -> io::Result<Vec<FileSystemPlace>> {
    let mut places = Vec::new();
    for link in ["cwd", "root"] {
        let link = format!("/proc/{process}/{link}");
        // Only a likely directory is opened, because another one may be on a network share that hangs.
        let is_likely = |path: &PathBuf| {
            targets
                .iter()
                .any(|target| mounts.may_lead_to(path, &target.place))
        };
        let Some(path) = target_of(&link)?.filter(is_likely) else {
            continue;
        };
        // The path does not show whether the process is above or below the cover.
        let opened = rustix::fs::open(link, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        places.extend(mounts.place(&path, Some(mount_of_own(opened.as_fd())?)));
    }
    Ok(places)
}

fn open_places(process: u32, mounts: &Mounts, access: Access) -> io::Result<Vec<FileSystemPlace>> {
    let mut places = Vec::new();
    for descriptor in open_files::descriptors(process)? {
        if descriptor.target.is_absolute()
            && let Some(opening) = descriptor.opening()?
            && (access == Access::Any || opening.is_writable)
        {
            places.extend(mounts.place(&descriptor.target, Some(opening.mount)));
        }
    }
    Ok(places)
}

/// True when the process can write to the file through a shared mapping, which works even after its descriptor was closed.
fn is_mapped(mappings: &str, mounts: &Mounts, wanted: &FileSystemPlace) -> bool {
    let mut written = open_files::mappings(mappings).filter(|mapping| mapping.is_written);
    written.any(|mapping| {
        let place = mounts.place(mapping.path, None);
        place.is_some_and(|place| wanted.holds(&place))
            || mapping.device == wanted.device && mounts.may_lead_to(mapping.path, wanted)
    })
}

fn mount_of_own(descriptor: BorrowedFd<'_>) -> io::Result<u64> {
    let opening = open_files::opening(std::process::id(), descriptor.as_raw_fd().unsigned_abs())?;
    Ok(opening.ok_or(io::ErrorKind::InvalidData)?.mount)
}

/// The unit in the text of `/proc/PID/cgroup`.
fn unit_of(cgroups: &str) -> Option<String> {
    let parts = cgroups.lines().flat_map(|line| line.split('/'));
    let mut units =
        parts.filter(|part| part.ends_with(".service") || super::cgroup::is_of_daemon(part));
    // Login sessions run below the user's service manager, and modules below the unit of the daemon. Neither is the application.
    units
        .next_back()
        .filter(|unit| unit.ends_with(".service") && !unit.starts_with("user@"))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests;
