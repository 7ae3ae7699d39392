//! Attributes the TCP connections that the kernel has noted. These include short ones and those of containers, which a sample misses.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use farm_filter::Calls;
use host_net::SocketTable;
use protect::connections::Connection;

pub(crate) struct Callers {
    calls: Calls,
    hierarchy: PathBuf,
    /// The directory of each control group, by its ID.
    groups: HashMap<u64, PathBuf>,
}

impl Callers {
    /// `None` if the kernel refuses the programs. The samples remain.
    pub(crate) fn start() -> Option<Callers> {
        let mounts = mountinfo::read("self").ok()?;
        let mount = mounts.into_iter().rfind(|mount| mount.kind == "cgroup2")?;
        Some(Callers {
            calls: Calls::attach(&mount.point).ok()?,
            hierarchy: mount.point,
            groups: HashMap::new(),
        })
    }

    fn list_groups(&mut self) {
        self.groups.clear();
        let mut directories = vec![self.hierarchy.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    self.groups.insert(entry.ino(), entry.path());
                    directories.push(entry.path());
                }
            }
        }
    }

    /// The connections since the last time. `owner_of` names an application, given the text of the file `cgroup` of a process.
    pub(crate) fn take(
        &mut self,
        owner_of: impl Fn(&str) -> Option<String>,
    ) -> Option<Vec<Connection>> {
        let loopback = [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let own = host_net::own_addresses().ok()?;
        self.calls.watch(own.into_iter().chain(loopback)).ok()?;
        let calls = self.calls.take().ok().filter(|calls| !calls.is_empty())?;
        let mut listeners = Vec::new();
        SocketTable::scan(SocketTable::LISTENING, |socket| {
            listeners.extend(socket.cgroup.map(|group| (socket.local, group)));
        })
        .ok()?;
        let calls = calls.into_iter().filter_map(|(client, address)| {
            let (_, server) = listeners
                .iter()
                .find(|(bound, _)| accepts(*bound, address))?;
            (client != *server).then_some(([client, *server], address))
        });
        let calls = Vec::from_iter(calls);
        if calls
            .iter()
            .flat_map(|(ends, _)| ends)
            .any(|group| !self.groups.contains_key(group))
        {
            self.list_groups();
        }
        let owner = |group| {
            let path = self
                .groups
                .get(&group)?
                .strip_prefix(&self.hierarchy)
                .ok()?;
            owner_of(&format!("0::/{}", path.display()))
        };
        let connections = calls.into_iter().filter_map(|([client, server], address)| {
            let connection = Connection {
                client: owner(client)?,
                server: Some(owner(server)?),
                address: address.to_string(),
            };
            (!address.ip().is_loopback() || shares_network(self.groups.get(&client)?))
                .then_some(connection)
        });
        Some(connections.collect())
    }
}

/// Whether a listener that is `bound` to one address accepts connections to `called`.
pub(crate) fn accepts(bound: SocketAddr, called: SocketAddr) -> bool {
    bound.port() == called.port() && (bound.ip() == called.ip() || bound.ip().is_unspecified())
}

/// Whether the processes of a control group have the loopback interface of this server.
fn shares_network(group: &Path) -> bool {
    let network = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    members.lines().find_map(network) == network("self")
}

#[test]
#[ignore = "needs root and control groups"]
fn regression_a_connection_that_has_ended_is_attributed() {
    use std::process::{Command, Stdio};
    let mut callers = Callers::start().unwrap();
    let name_of = |groups: &str| Some(groups.rsplit('/').next()?.to_owned());
    callers.take(name_of);
    let [client, server] = ["client", "server"].map(|end| format!("{end}-{}", std::process::id()));
    let start = |name: &str, script: &str| {
        let group = callers.hierarchy.join(name);
        fs::create_dir(&group).unwrap();
        let script = format!(
            "import os, socket, sys\nopen(sys.argv[1], 'w').write(str(os.getpid()))\n{script}\nsys.stdin.read()"
        );
        let mut command = Command::new("python3");
        command
            .args(["-u", "-c", &script])
            .arg(group.join("cgroup.procs"));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
        (lines.next().unwrap().unwrap(), child, group)
    };
    let listening = start(
        &server,
        "held = socket.create_server(('127.0.0.1', 0)); print(held.getsockname()[1])",
    );
    let address = format!("127.0.0.1:{}", listening.0);
    let calling = start(
        &client,
        &format!(
            "socket.create_connection(('127.0.0.1', {})).close(); print()",
            listening.0
        ),
    );

    let found = callers.take(name_of).unwrap_or_default();
    for (_, mut child, group) in [listening, calling] {
        child.wait().unwrap();
        fs::remove_dir(group).unwrap();
    }
    let server = Some(server);
    assert!(
        found.contains(&Connection {
            client,
            server,
            address
        }),
        "{found:?}"
    );
}
