//! Attributes the calls that the kernel has noted. These include short connections, datagrams and the calls of containers, which a sample misses.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use farm_filter::{Calls, SocketCalls};
use host_net::SocketTable;
use protect::connections::Connection;
use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags};

use crate::owner;

/// Every service is connected to the sockets in these.
const OF_SYSTEM: [&str; 3] = ["/run/dbus/", "/run/sidekick/", "/run/systemd/"];

/// The control groups in which Docker and Podman hold the ports that containers publish.
const OF_ENGINES: [&str; 2] = ["/docker.service", "conmon"];

pub(crate) struct Callers {
    calls: Calls,
    /// `None` if the kernel refuses that program.
    socket_calls: Option<SocketCalls>,
    groups: Groups,
    /// The application of each called socket file that still listens, by the inode of the socket.
    listeners: HashMap<u32, Option<String>>,
}

/// The control groups of this server.
struct Groups {
    hierarchy: PathBuf,
    /// By their IDs.
    directories: HashMap<u64, PathBuf>,
}

impl Groups {
    /// Lists them again if one of these is new.
    fn learn(&mut self, mut ids: impl Iterator<Item = u64>) {
        if ids.all(|id| self.directories.contains_key(&id)) {
            return;
        }
        self.directories.clear();
        let mut directories = vec![self.hierarchy.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    self.directories.insert(entry.ino(), entry.path());
                    directories.push(entry.path());
                }
            }
        }
    }

    /// The text of the file `cgroup` of its processes.
    fn text(&self, id: u64) -> Option<String> {
        let path = self.directories.get(&id)?.strip_prefix(&self.hierarchy);
        Some(format!("0::/{}", path.ok()?.display()))
    }

    /// The first result of `read` for the directory in `/proc` of one of its processes.
    fn ask<T>(&self, id: u64, read: impl Fn(&Path) -> Option<T>) -> Option<T> {
        let members = fs::read_to_string(self.directories.get(&id)?.join("cgroup.procs")).ok()?;
        let mut processes = members.lines();
        processes.find_map(|process| read(&Path::new("/proc").join(process)))
    }

    /// Whether its processes have the loopback interface of this server.
    fn shares_network(&self, id: u64) -> bool {
        let network = |process: &Path| fs::read_link(process.join("ns/net")).ok();
        self.ask(id, network) == network("/proc/self".as_ref())
    }

    /// The inode number and the real path of the file that its processes find at `path`. Only the cache of the kernel is consulted,
    /// because a share may hang. A socket keeps its file there.
    fn resolve(&self, id: u64, path: &Path) -> Option<(u64, PathBuf)> {
        let (flags, mode) = (OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let root = self.ask(id, |process| {
            rustix::fs::open(process.join("root"), flags, mode).ok()
        })?;
        let within = ResolveFlags::IN_ROOT | ResolveFlags::CACHED;
        let file = rustix::fs::openat2(root, path, flags, mode, within).ok()?;
        let cached = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let status = rustix::fs::statx(&file, "", cached, StatxFlags::INO).ok()?;
        let real = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
        Some((status.stx_ino, real))
    }
}

impl Callers {
    /// `None` if the kernel refuses the programs. The samples remain.
    pub(crate) fn start() -> Option<Callers> {
        let mounts = mountinfo::read("self").ok()?;
        let mount = mounts.into_iter().rfind(|mount| mount.kind == "cgroup2")?;
        Some(Callers {
            calls: Calls::attach(&mount.point).ok()?,
            socket_calls: SocketCalls::attach().ok(),
            groups: Groups {
                hierarchy: mount.point,
                directories: HashMap::new(),
            },
            listeners: HashMap::new(),
        })
    }

    /// The connections since the last time. `owner_of` names an application, given the text of the file `cgroup` of a process.
    pub(crate) fn take(&mut self, owner_of: impl Fn(&str) -> Option<String>) -> Vec<Connection> {
        let to_files = self
            .socket_calls
            .as_mut()
            .and_then(|calls| calls.take().ok());
        let to_files = self.attribute_files(to_files.unwrap_or_default(), &owner_of);
        let all = [self.take_ports(&owner_of), to_files];
        all.into_iter().flatten().flatten().collect()
    }

    fn take_ports(&mut self, owner_of: impl Fn(&str) -> Option<String>) -> Option<Vec<Connection>> {
        let loopback = [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let own = host_net::own_addresses().ok()?;
        self.calls.watch(own.into_iter().chain(loopback)).ok()?;
        let calls = self.calls.take().ok().filter(|calls| !calls.is_empty())?;
        let mut listeners = Vec::new();
        SocketTable::scan(SocketTable::LISTENING, |socket| {
            listeners.push((true, socket))
        })
        .ok()?;
        // A kernel without udp_diag still shows the others.
        let _ = SocketTable::scan_udp(|socket| listeners.push((false, socket)));
        let calls = calls.into_iter().filter_map(|call| {
            let (_, listener) = listeners.iter().find(|(is_tcp, socket)| {
                *is_tcp == call.is_tcp && accepts(socket.local, call.address)
            })?;
            let server = listener.cgroup.filter(|server| *server != call.client)?;
            Some(([call.client, server], call.address))
        });
        let calls = Vec::from_iter(calls);
        self.groups.learn(calls.iter().flat_map(|(ends, _)| *ends));
        let owner = |group| owner_of(&self.groups.text(group)?);
        let connections = calls.into_iter().filter_map(|([client, server], address)| {
            let holder = self.groups.text(server)?;
            let connection = Connection {
                client: owner(client)?,
                server: owner(server),
                address: address.to_string(),
            };
            let is_published = OF_ENGINES.iter().any(|name| holder.contains(name));
            let is_local = !address.ip().is_loopback() || self.groups.shares_network(client);
            (is_local && (connection.server.is_some() || is_published)).then_some(connection)
        });
        Some(connections.collect())
    }

    /// Each of the `calls` has a control group and the path of a socket file.
    fn attribute_files(
        &mut self,
        mut calls: Vec<(u64, PathBuf)>,
        owner_of: impl Fn(&str) -> Option<String>,
    ) -> Option<Vec<Connection>> {
        calls.retain(|(_, path)| !is_of_system(&path.to_string_lossy()));
        self.groups.learn(calls.iter().map(|(group, _)| *group));
        let calls = Vec::from_iter(calls.into_iter().filter_map(|(group, path)| {
            let client = owner_of(&self.groups.text(group)?)?;
            Some((client, self.groups.resolve(group, &path)?, path))
        }));
        if calls.is_empty() {
            return None;
        }
        let listeners = host_net::unix_listeners().ok()?;
        self.listeners
            .retain(|socket, _| listeners.iter().any(|other| other.socket == *socket));
        // Only a new listener makes it read the descriptors of all services.
        let owners = std::cell::LazyCell::new(|| owner::of_sockets(&owner_of));
        let connections = calls
            .into_iter()
            .filter_map(|(client, (file, real), path)| {
                // Btrfs and overlays give a file another device than its socket shows, so the name has to confirm the number.
                let listener = listeners.iter().find(|listener| {
                    listener.file == file as u32 && real.ends_with(&listener.file_name)
                })?;
                let server = self.listeners.entry(listener.socket);
                let server = server.or_insert_with(|| owners.get(&listener.socket.into()).cloned());
                Some(Connection {
                    client,
                    server: Some(server.clone()?),
                    address: path.display().to_string(),
                })
            });
        Some(connections.collect())
    }
}

pub(crate) fn is_of_system(socket: &str) -> bool {
    let socket = socket.strip_prefix("/var").unwrap_or(socket);
    OF_SYSTEM.iter().any(|top| socket.starts_with(top))
}

/// Whether a listener that is `bound` to one address accepts connections to `called`.
pub(crate) fn accepts(bound: SocketAddr, called: SocketAddr) -> bool {
    bound.port() == called.port() && (bound.ip() == called.ip() || bound.ip().is_unspecified())
}

#[test]
#[ignore = "needs root and control groups"]
fn regression_a_call_that_has_ended_is_attributed() {
    use std::process::{Command, Stdio};
    let mut callers = Callers::start().unwrap();
    let name_of = |groups: &str| {
        let path = groups.lines().find(|line| line.starts_with("0::"))?;
        Some(path.rsplit('/').next()?.to_owned())
    };
    callers.take(name_of);
    let [client, server] = ["client", "server"].map(|end| format!("{end}-{}", std::process::id()));
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("link");
    std::os::unix::fs::symlink("socket", &link).unwrap();
    let start = |name: &str, script: &str| {
        let group = callers.groups.hierarchy.join(name);
        fs::create_dir(&group).unwrap();
        let script = format!(
            "import os, sys\nfrom socket import *\nopen(sys.argv[1], 'w').write(str(os.getpid()))\n{script}\nsys.stdin.read()"
        );
        let mut child = Command::new("python3")
            .args(["-u", "-c", &script])
            .arg(group.join("cgroup.procs"))
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
        (lines.next().unwrap().unwrap(), child, group)
    };
    // The port of the datagrams must not look random.
    let udp = 20000 + std::process::id() % 10000;
    let listening = start(
        &server,
        &format!(
            "tcp = create_server(('127.0.0.1', 0)); unix = create_server('socket', family=AF_UNIX)\n\
            udp = socket(type=SOCK_DGRAM); udp.bind(('127.0.0.1', {udp})); print(tcp.getsockname()[1])"
        ),
    );
    let (tcp, file) = (&listening.0, link.display().to_string());
    let addresses = [format!("127.0.0.1:{tcp}"), format!("127.0.0.1:{udp}"), file];
    let calling = start(
        &client,
        &format!(
            "create_connection(('127.0.0.1', {tcp})).close(); socket(AF_UNIX).connect('link')\n\
            socket(type=SOCK_DGRAM).sendto(b'', ('127.0.0.1', {udp})); print()"
        ),
    );

    let mut found = callers.take(name_of);
    // Not every machine permits the program that notes such a call. `testbed/check-watcher` runs that.
    let group = std::os::unix::fs::MetadataExt::ino(&calling.2.metadata().unwrap());
    found.extend(
        callers
            .attribute_files(vec![(group, link)], name_of)
            .unwrap(),
    );
    for (_, mut child, group) in [listening, calling] {
        child.wait().unwrap();
        fs::remove_dir(group).unwrap();
    }
    for address in addresses {
        let connection = Connection {
            client: client.clone(),
            server: Some(server.clone()),
            address,
        };
        assert!(found.contains(&connection), "{connection:?} in {found:?}");
    }
}
