//! What the processes of this server run, write and listen on. A process that ends meanwhile has none of these.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use open_files::Descriptor;
use procfs_core::net::{TcpNetEntries, TcpNetEntry, TcpState, UdpNetEntries};
use procfs_core::process::Stat;
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI};
use rustix::time::{ClockId, clock_gettime};

use crate::systemd::is_among;
use crate::{Error, Result, tree};

pub(crate) struct Process {
    pub(crate) id: u32,
    pub(crate) name: String,
    /// The system service that it belongs to; empty if there is none.
    pub(crate) unit: String,
    directory: PathBuf,
}

pub(crate) fn all() -> Vec<Process> {
    below_group("")
}

/// The processes of the system container that `unit` runs. Each has the service that it belongs to there.
pub(crate) fn within(unit: &str) -> Vec<Process> {
    below_group(&format!("system.slice/{unit}/payload/"))
}

fn below_group(top: &str) -> Vec<Process> {
    let read = |directory: PathBuf| {
        let id = tree::name(&directory).parse().ok()?;
        let groups = fs::read_to_string(directory.join("cgroup")).ok()?;
        let group = groups
            .lines()
            .find_map(|it| it.strip_prefix("0::/"))
            .unwrap_or_default();
        let unit = group
            .strip_prefix(top)?
            .split('/')
            .find(|it| !it.ends_with(".slice"))
            .filter(|it| it.ends_with(".service"));
        let name = fs::read_to_string(directory.join("comm"))
            .ok()?
            .trim()
            .to_owned();
        Some(Process {
            id,
            name,
            unit: unit.unwrap_or_default().trim_start_matches('_').to_owned(),
            directory,
        })
    };
    tree::children(Path::new("/proc"))
        .into_iter()
        .filter_map(read)
        .collect()
}

impl Process {
    #[cfg(test)]
    pub(crate) fn sample(name: &str, unit: &str) -> Process {
        Process {
            id: u32::MAX,
            name: name.to_owned(),
            unit: unit.to_owned(),
            directory: "/nonexistent".into(),
        }
    }

    fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.directory.join(file)).unwrap_or_default())
            .into_owned()
    }

    /// The target of `exe` or `cwd`. A package upgrade may have replaced it since.
    pub(crate) fn link(&self, name: &str) -> Option<PathBuf> {
        Some(
            fs::read_link(self.directory.join(name))
                .ok()?
                .to_str()?
                .trim_end_matches(" (deleted)")
                .into(),
        )
    }

    pub(crate) fn control_groups(&self) -> String {
        self.read("cgroup")
    }

    pub(crate) fn arguments(&self) -> Vec<String> {
        self.read("cmdline")
            .split('\0')
            .map(str::to_owned)
            .collect()
    }

    /// The daemon starts its children through `/proc/self/exe`, so the kernel names them `exe`.
    fn is_sidekick(&self) -> bool {
        self.name == "sknode" || self.name == "exe" && self.arguments()[0] == "sknode"
    }

    /// The numbers in these lines of its status, such as `Uid:`.
    pub(crate) fn ids(&self, fields: &[&str]) -> BTreeSet<u32> {
        let status = self.read("status");
        let lines = status
            .lines()
            .filter(|line| fields.iter().any(|it| line.starts_with(it)));
        lines
            .flat_map(str::split_whitespace)
            .filter_map(|it| it.parse().ok())
            .collect()
    }

    /// The ID of its parent, and how long it has run.
    pub(crate) fn parent_and_age(&self) -> Option<(u32, Duration)> {
        let stat = Stat::from_read(self.read("stat").as_bytes()).ok()?;
        let started_ms = stat.starttime * 1000 / rustix::param::clock_ticks_per_second();
        let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
        let age = uptime.saturating_sub(Duration::from_millis(started_ms));
        (stat.state != 'Z').then_some((stat.ppid.cast_unsigned(), age))
    }

    /// How many nanoseconds its timers may be late.
    pub(crate) fn timer_slack_ns(&self) -> Option<u32> {
        self.read("timerslack_ns").trim().parse().ok()
    }

    /// Its mapped files, and whether each is a shared mapping that it can write to.
    pub(crate) fn mapped(&self) -> BTreeSet<(PathBuf, bool)> {
        let text = self.read("maps");
        let mappings = open_files::mappings(&text);
        mappings
            .map(|mapping| (mapping.path.to_owned(), mapping.is_written))
            .collect()
    }

    fn descriptors(&self) -> impl Iterator<Item = Descriptor> + use<> {
        open_files::descriptors(self.id).into_iter().flatten()
    }

    /// Its program, its working directory and the files that it has open.
    pub(crate) fn used(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let open = self.descriptors().map(|descriptor| descriptor.target);
        let links = ["exe", "cwd"].map(|name| self.link(name));
        open.chain(links.into_iter().flatten())
            .filter(|path| path.is_absolute())
    }

    /// Whether it carries the packets of the TUN or TAP device `interface`.
    pub(crate) fn has_tunnel(&self, interface: &str) -> bool {
        self.descriptors().any(|descriptor| {
            descriptor.target == Path::new("/dev/net/tun")
                && self
                    .read(&format!("fdinfo/{}", descriptor.number))
                    .contains(&format!("iff:\t{interface}\n"))
        })
    }

    /// The inodes of its sockets.
    fn sockets(&self) -> impl Iterator<Item = u64> {
        self.descriptors()
            .filter_map(|descriptor| descriptor.socket())
    }

    /// The regular files that it can write to, each with whether that is its standard output or error.
    pub(crate) fn written(&self) -> Vec<(PathBuf, bool)> {
        let is_writable = |descriptor: &Descriptor| {
            descriptor.target.is_absolute()
                && matches!(descriptor.opening(), Ok(Some(opening)) if opening.is_writable)
        };
        let open = self.descriptors().filter(is_writable);
        let open = open.map(|descriptor| (descriptor.target, matches!(descriptor.number, 1 | 2)));
        let mapped = self.mapped().into_iter();
        let mapped = mapped.filter_map(|(path, is_written)| is_written.then_some((path, false)));
        open.chain(mapped)
            .filter(|(path, _)| path.is_file())
            .collect()
    }

    /// The files that it has open for appending.
    pub(crate) fn logs(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let appending = self.descriptors().filter(
            |descriptor| matches!(descriptor.opening(), Ok(Some(opening)) if opening.is_appending),
        );
        appending.map(|descriptor| descriptor.target)
    }

    /// Whether it has `file` open for writing, and mounted alone.
    pub(crate) fn can_write_to(&self, file: &Path) -> bool {
        let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        // A file that is mounted alone is a mount point. An access to any other could wait for a mirror.
        let mounts = mountinfo::read(&self.id.to_string()).unwrap_or_default();
        self.descriptors().any(|descriptor| {
            mounts.iter().any(|mount| mount.point == descriptor.target)
                && matches!(descriptor.opening(), Ok(Some(opening)) if opening.is_writable)
                && identity(&descriptor.link()).is_some_and(|open| identity(file) == Some(open))
        })
    }

    pub(crate) fn describe(&self) -> String {
        match self.unit.as_str() {
            "" => format!("{} (process {})", self.name, self.id),
            unit => format!("{} (process {} of {unit})", self.name, self.id),
        }
    }
}

/// The IPv4 and IPv6 tables of `tcp` or `udp`.
fn tables<T: FromReadSI>(protocol: &str) -> impl Iterator<Item = T> {
    // They depend on the byte order alone.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 100,
        page_size: 4096,
        is_little_endian: cfg!(target_endian = "little"),
    };
    ["", "6"].into_iter().filter_map(move |version| {
        T::from_read(
            File::open(format!("/proc/net/{protocol}{version}")).ok()?,
            &system,
        )
        .ok()
    })
}

fn tcp_sockets(state: TcpState) -> impl Iterator<Item = TcpNetEntry> {
    tables::<TcpNetEntries>("tcp")
        .flat_map(|it| it.0)
        .filter(move |it| it.state == state)
}

/// Those `processes` that have an established TCP connection.
pub(crate) fn with_connections(processes: &[Process]) -> Vec<&Process> {
    let inodes = BTreeSet::from_iter(tcp_sockets(TcpState::Established).map(|it| it.inode));
    processes
        .iter()
        .filter(|it| it.sockets().any(|inode| inodes.contains(&inode)))
        .collect()
}

/// Whether another machine is connected to a port of `processes`.
pub(crate) fn has_remote_clients(processes: &[Process]) -> bool {
    let ports = BTreeSet::from_iter(listeners(processes).iter().map(|it| it.0.port()));
    tcp_sockets(TcpState::Established).any(|it| {
        ports.contains(&it.local_address.port()) && it.local_address.ip() != it.remote_address.ip()
    })
}

/// The TCP and UDP addresses with fixed ports on which `processes` wait for clients. `true` means TCP.
pub(crate) fn listeners<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
) -> BTreeSet<(SocketAddr, bool)> {
    let mut all = all_listeners(processes);
    all.retain(|(address, _)| module::is_fixed_port(address.port()));
    all
}

/// As [`listeners`], with the ports that the kernel may have assigned.
pub(crate) fn all_listeners<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
) -> BTreeSet<(SocketAddr, bool)> {
    let held = held_listeners(processes).into_iter();
    held.map(|(_, address, is_tcp)| (address, is_tcp)).collect()
}

/// As [`all_listeners`], once for each process that has the socket.
pub(crate) fn held_listeners<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
) -> Vec<(&'a Process, SocketAddr, bool)> {
    let tcp = tcp_sockets(TcpState::Listen).map(|entry| (entry.inode, (entry.local_address, true)));
    let udp = tables::<UdpNetEntries>("udp")
        .flat_map(|table| table.0)
        .filter(|entry| entry.remote_address.port() == 0)
        .map(|entry| (entry.inode, (entry.local_address, false)));
    let by_inode = &BTreeMap::from_iter(tcp.chain(udp));
    let held = processes.into_iter().flat_map(|process| {
        process.sockets().filter_map(move |inode| {
            let (bound, is_tcp) = by_inode.get(&inode)?;
            let address = SocketAddr::new(bound.ip().to_canonical(), bound.port());
            Some((process, address, *is_tcp))
        })
    });
    held.collect()
}

/// The port and the client of each connection that no process has accepted yet. Such a connection has no inode.
pub(crate) fn unaccepted() -> BTreeSet<(u16, SocketAddr)> {
    let entries = tables::<TcpNetEntries>("tcp").flat_map(|table| table.0);
    let waiting = entries.filter(|entry| {
        entry.inode == 0 && matches!(entry.state, TcpState::Established | TcpState::CloseWait)
    });
    waiting
        .map(|entry| (entry.local_address.port(), entry.remote_address))
        .collect()
}

/// The module would wait for a process outside `units` that uses one of its directories, with the application already stopped.
pub(crate) fn require_unused(
    processes: &[Process],
    units: &[String],
    directories: &[PathBuf],
) -> Result<()> {
    // The same path is another directory in a container.
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    for process in processes
        .iter()
        .filter(|it| !is_among(&it.unit, units) && !it.is_sidekick())
    {
        let current = process
            .link("cwd")
            .map(|it| (process.directory.join("cwd"), it));
        let open = process.descriptors();
        let mut used = open
            .map(|descriptor| (descriptor.link(), descriptor.target))
            .chain(current);
        if let Some((_, path)) = used.find(|(link, path)| {
            tree::is_below(path, directories) && identity(link) == identity(path)
        }) {
            let why = format!(
                "{} uses {}, and its writes would not be replicated",
                process.describe(),
                path.display()
            );
            return Err(Error::new(
                why,
                "stop that process, make it leave the directory, or name its unit too; then repeat the command",
            ));
        }
    }
    Ok(())
}

#[test]
fn a_connection_is_unaccepted_until_its_server_takes_it() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let client = std::net::TcpStream::connect(address).unwrap();
    let connection = (address.port(), client.local_addr().unwrap());
    assert!(unaccepted().contains(&connection));
    drop(client);
    assert!(unaccepted().contains(&connection));
    let _accepted = listener.accept().unwrap();
    assert!(!unaccepted().contains(&connection));
}
