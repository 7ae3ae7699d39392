//! What the processes and containers of a module listen on, and where they write outside the mirror.
//!
//! It reads `/proc`, and accesses a file only after the table of mounts has shown it on a local disk. So it never waits for a mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use host_net::SocketTable;
use mountinfo::Mount;
use parking_lot::Mutex;
use protect::coverage::Coverage;
use protect::paths::{is_data, is_local_disk, is_on_local_disk};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

use super::{about, plugins};
use crate::cgroup::Cgroup;

/// A longer scan fails, because a part of the processes proves nothing.
const SCAN_MAX: Duration = Duration::from_secs(20);
/// The most places outside the mirror that are reported.
pub const PLACES_MAX: usize = 8;

/// The modules share one list of the machine's processes.
static MACHINE: Mutex<Option<Arc<Machine>>> = Mutex::new(None);

/// What belongs to a module.
pub struct Scope {
    pub module: String,
    /// The root directory of the daemon.
    pub root: PathBuf,
    pub units: Vec<String>,
    /// The files of its containers are checked through their engine.
    pub has_own_mounts: bool,
    pub mirrored: Vec<PathBuf>,
    pub coverage: Coverage,
    /// Files below these paths are local by design.
    pub local: Vec<PathBuf>,
}

#[derive(Clone, Default)]
pub struct Footprint {
    /// The listening sockets of the module; `None` without the kernel module `tcp_diag`.
    pub listeners: Option<Vec<SocketAddr>>,
    /// The ports among those of each unit that has processes.
    pub ports_of_units: BTreeMap<String, BTreeSet<u16>>,
    /// The listening sockets of other programs.
    pub foreign: Vec<SocketAddr>,
    /// Directories and volumes with data that is not replicated.
    pub outside: BTreeSet<String>,
    /// See `plugins::loaded_by`.
    pub plugins: BTreeSet<String>,
    pub has_processes: bool,
    /// The processor time of its processes and their finished children, plus a second for each 10 MB that they have read or written.
    pub work: Duration,
    pub has_containers: bool,
    /// A Redis of the module has no append-only file open.
    pub is_redis_in_memory: bool,
}

struct Machine {
    listed_at: Instant,
    mounts: Vec<Mount>,
    /// By the name of a systemd service, without its suffix.
    units: BTreeMap<String, Vec<u32>>,
    /// The mount namespaces that do not have the root file system of this machine, with their processes.
    containers: Vec<(Vec<Mount>, Vec<u32>)>,
}

impl Machine {
    fn listed_since(since: Instant) -> io::Result<Arc<Machine>> {
        let mut shared = MACHINE.lock();
        match shared.as_ref().filter(|it| it.listed_at >= since) {
            Some(machine) => Ok(Arc::clone(machine)),
            None => Ok(Arc::clone(shared.insert(Arc::new(Machine::list()?)))),
        }
    }

    fn list() -> io::Result<Machine> {
        let (listed_at, mounts) = (Instant::now(), mountinfo::read("self")?);
        let mut units = BTreeMap::<_, Vec<_>>::new();
        let mut namespaces = BTreeMap::<_, Vec<_>>::new();
        for process in numbers_in("/proc") {
            if let Ok(namespace) = fs::read_link(format!("/proc/{process}/ns/mnt")) {
                namespaces.entry(namespace).or_default().push(process);
            }
            let groups = about(process, "cgroup").unwrap_or_default();
            if let Some(unit) = groups
                .split(['/', '\n'])
                .find_map(|it| it.strip_suffix(".service"))
            {
                units.entry(unit.to_owned()).or_default().push(process);
            }
        }
        let root = mounts.iter().rfind(|it| it.point == Path::new("/"));
        let is_root = |mount: &Mount| {
            root.is_none_or(|it| (it.device, &it.root) == (mount.device, &mount.root))
        };
        let containers = namespaces.into_values().filter_map(|processes| {
            let mounts = mountinfo::read(&processes[0].to_string()).ok()?;
            (!mounts.iter().any(is_root)).then_some((mounts, processes))
        });
        Ok(Machine {
            listed_at,
            units,
            containers: containers.collect(),
            mounts,
        })
    }
}

fn work(process: u32) -> Option<Duration> {
    // utime, stime, cutime and cstime of proc_pid_stat(5), in hundredths of a second.
    let status = about(process, "stat")?;
    let fields = status.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: u64 = fields.flat_map(str::parse::<u64>).sum();
    // rchar and wchar
    let transfers = about(process, "io").unwrap_or_default();
    let bytes: u64 = transfers
        .split_whitespace()
        .flat_map(str::parse::<u64>)
        .take(2)
        .sum();
    Some(Duration::from_millis(10 * ticks + bytes / 10_000))
}

impl Scope {
    /// Units and containers that have started after `since` may be missed. Blocks.
    pub fn scan(&self, since: Instant) -> io::Result<Footprint> {
        let machine = Machine::listed_since(since)?;
        // Each socket has the processes that hold it.
        let (mut footprint, mut sockets) = (Footprint::default(), BTreeMap::new());
        let cgroup = Cgroup::of_root(&self.root)
            .map_err(io::Error::other)?
            .existing_child(&self.module);
        let members = cgroup
            .map(|it| it.members())
            .transpose()
            .map_err(io::Error::other)?;
        let mut processes =
            BTreeSet::from_iter(members.into_iter().flatten().map(i32::cast_unsigned));
        let mut units = BTreeMap::new();
        for unit in &self.units {
            let members = machine.units.get(unit.trim_end_matches(".service"));
            for process in members.into_iter().flatten() {
                units.insert(*process, unit);
                footprint.ports_of_units.entry(unit.clone()).or_default();
            }
        }
        processes.extend(units.keys());
        // The image of a container brings its own files.
        let is_contained =
            |process: &u32| machine.containers.iter().any(|it| it.1.contains(process));
        let on_host = processes.iter().copied().filter(|it| !is_contained(it));
        footprint.plugins = plugins::loaded_by(on_host, &self.mirrored);
        for (mounts, members) in machine
            .containers
            .iter()
            .filter(|(mounts, _)| self.owns(&machine, mounts))
        {
            processes.extend(members);
            if self.has_own_mounts {
                continue;
            }
            footprint.has_containers = true;
            let volumes = mounts.iter().filter(|it| {
                it.is_writable && is_local_disk(&it.kind) && volume_name(it).is_some()
            });
            let volumes = volumes.filter(|it| {
                is_data(
                    &Path::new("/volume").join(it.point.strip_prefix("/").unwrap_or(&it.point)),
                    &[],
                )
            });
            footprint.outside.extend(volumes.map(volume_text));
        }
        let began = Instant::now();
        for process in &processes {
            if began.elapsed() > SCAN_MAX {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let mut unused = BTreeSet::new();
            let outside = if self.has_own_mounts && is_contained(process) {
                &mut unused
            } else {
                &mut footprint.outside
            };
            self.scan_process(*process, &mut sockets, outside);
        }
        footprint.is_redis_in_memory =
            !self.mirrored.is_empty() && processes.iter().any(|it| is_redis_in_memory(*it));
        footprint.has_processes = !processes.is_empty();
        footprint.work = processes.iter().filter_map(|it| work(*it)).sum();
        let mut own = Vec::new();
        let listed = SocketTable::scan(SocketTable::LISTENING, |it| {
            let Some(holders) = sockets.get(&it.inode) else {
                return footprint.foreign.push(it.local);
            };
            own.push(it.local);
            for unit in holders.iter().filter_map(|holder| units.get(holder)) {
                let ports = footprint.ports_of_units.entry((*unit).clone());
                ports.or_default().insert(it.local.port());
            }
        });
        footprint.listeners = listed.is_ok().then_some(own);
        Ok(footprint)
    }

    /// The names by which the watcher knows its processes. Blocks.
    pub fn owners(&self) -> io::Result<Vec<String>> {
        let daemon = Cgroup::of_root(&self.root).map_err(io::Error::other)?;
        let scripts = format!(
            "{}/{}",
            daemon.path().file_name().unwrap_or_default().display(),
            self.module
        );
        let mut owners = protect::guard::Guard::new(&self.root, &self.module).units();
        owners.extend(
            self.units
                .iter()
                .filter_map(|it| module::unit_name(it))
                .chain([scripts]),
        );
        Ok(owners)
    }

    /// The paths whose files are local by design, or in a replicated image. Blocks.
    pub fn exempt(&self) -> Vec<PathBuf> {
        let mut mounts = mountinfo::read("self").unwrap_or_default();
        mounts.retain(|it| is_local_disk(&it.kind));
        // Once the mirror covers a bind mount, the watcher finds the last accesses before that only at its source.
        let sources = self
            .mirrored
            .iter()
            .flat_map(|it| mountinfo::aliases(it, &mounts));
        mounts
            .iter()
            .filter(|it| self.has_image(it))
            .map(|it| it.point.clone())
            .chain(sources)
            .chain(self.local.clone())
            .collect()
    }

    /// A container belongs to the module if it can write to the mirror, or has a volume of the Compose project of that name.
    fn owns(&self, machine: &Machine, mounts: &[Mount]) -> bool {
        let mirrors = machine
            .mounts
            .iter()
            .filter(|it| it.kind.starts_with("fuse") && self.mirrored.contains(&it.point));
        let devices = Vec::from_iter(mirrors.map(|it| it.device));
        let prefix = format!("{}_", self.module);
        mounts.iter().any(|it| {
            it.is_writable && devices.contains(&it.device)
                || volume_name(it).is_some_and(|name| name.starts_with(&prefix))
        })
    }

    fn scan_process(
        &self,
        process: u32,
        sockets: &mut BTreeMap<u32, Vec<u32>>,
        outside: &mut BTreeSet<String>,
    ) {
        let (mut mounts, mut output) = (None, Vec::new());
        for descriptor in open_files::descriptors(process).unwrap_or_default() {
            let path = descriptor.target.clone();
            if let Some(Ok(inode)) = descriptor.socket().map(u32::try_from) {
                sockets.entry(inode).or_default().push(process);
            }
            if descriptor.number <= 2 {
                output.push(path.clone());
            }
            let is_candidate = outside.len() < PLACES_MAX
                && !self.mirrored.is_empty()
                && (is_data(&path, &self.mirrored)
                    || self.coverage.matching.follows
                        && path.is_absolute()
                        && self.coverage.of_write(&path).is_some())
                && !self.local.iter().any(|it| path.starts_with(it))
                && !output.contains(&path);
            if is_candidate
                && let Ok(Some(opening)) = descriptor.opening()
                && opening.is_writable
            {
                let mounts = mounts.get_or_insert_with(|| {
                    mountinfo::read(&process.to_string()).unwrap_or_default()
                });
                let mount = mounts.iter().find(|it| {
                    it.id == opening.mount && is_local_disk(&it.kind) && !self.has_image(it)
                });
                // An empty file is a lock, and a deleted one is temporary.
                if let Some(mount) = mount
                    && fs::metadata(descriptor.link())
                        .is_ok_and(|it| it.is_file() && it.len() > 0 && it.nlink() > 0)
                {
                    outside.insert(match volume_name(mount) {
                        Some(_) => volume_text(mount),
                        None => path.parent().unwrap_or(&path).display().to_string(),
                    });
                }
            }
        }
    }

    /// Whether `mount` is a loop mount of a replicated file.
    fn has_image(&self, mount: &Mount) -> bool {
        let (major, minor) = mount.device;
        let image = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/loop/backing_file"));
        image.is_ok_and(|image| {
            self.mirrored
                .iter()
                .any(|top| Path::new(&image).starts_with(top))
        })
    }
}

fn is_redis_in_memory(process: u32) -> bool {
    if !about(process, "comm")
        .iter()
        .any(|it| protect::databases::is_redis(it.trim()))
    {
        return false;
    }
    let files = open_files::descriptors(process).unwrap_or_default();
    // A process that has exited has no files. One that starts reads `NAME.aof.1.base.rdb` first.
    !files.is_empty()
        && !files
            .iter()
            .any(|file| file.target.to_string_lossy().contains(".aof"))
}

/// Whether `path` exists on a local disk. One that leads through a symbolic link counts, because following that could block.
pub fn exists_locally(path: &Path, mounts: &[Mount]) -> bool {
    is_on_local_disk(path, mounts)
        && openat2(
            CWD,
            path,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            ResolveFlags::NO_SYMLINKS,
        )
        .err()
            != Some(rustix::io::Errno::NOENT)
}

/// Docker and Podman keep a volume in `volumes/NAME/_data`.
fn volume_name(mount: &Mount) -> Option<&str> {
    mount
        .root
        .parent()
        .filter(|_| mount.root.ends_with("_data"))?
        .file_name()?
        .to_str()
}

/// Without the name of the volume, because an anonymous one gets another at each start.
fn volume_text(mount: &Mount) -> String {
    format!("the container volume at {}", mount.point.display())
}

fn numbers_in(directory: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .map_while(Result::ok);
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
