//! Samples the connections between the services of this server. Unlike the calls, a sample needs no eBPF, and has those that are older than the watcher.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use host_net::SocketTable;
use protect::connections::Connection;

use crate::State;
use crate::calls::{Callers, accepts, is_of_system};
use crate::owner::{application, of_sockets};

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a sample is this many times its duration.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A connection by the inodes of its sockets.
#[derive(PartialEq, Eq, Hash)]
struct Ends {
    client: u32,
    /// The listener, for TCP. It has none if the port is forwarded to a container.
    server: Option<u32>,
    address: String,
}

pub(crate) fn run(state: &State) -> io::Result<Infallible> {
    let (mut known, mut number) = (HashMap::new(), 0);
    let mut callers = Callers::start();
    loop {
        let began = Instant::now();
        let sample = all_ends().map(|mut present| {
            known.retain(|ends, _| present.remove(ends));
            let lasting = known.values().flatten().cloned();
            let mut sample = Vec::from_iter(lasting.map(|connection| (connection, false)));
            // Only a new connection makes it read the descriptors of all services.
            let new = attribute(present, application);
            sample.extend(
                new.values()
                    .flatten()
                    .map(|connection| (connection.clone(), true)),
            );
            known.extend(new);
            sample
        });
        number += 1;
        let calls = callers.as_mut().map(|callers| callers.take(application));
        let mut table = state.table.lock();
        table.add_calls(calls.unwrap_or_default(), number);
        table.add_connections(sample, number);
        drop(table);
        std::thread::sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

fn all_ends() -> io::Result<HashSet<Ends>> {
    let mut listeners = Vec::new();
    SocketTable::scan(SocketTable::LISTENING, |socket| {
        listeners.push((socket.local, socket.inode));
    })?;
    let own = host_net::own_addresses()?;
    let is_own = |ip: IpAddr| ip.is_loopback() || own.contains(&ip);
    let listener_at = |address: SocketAddr| {
        let found = listeners.iter().find(|(bound, _)| accepts(*bound, address));
        found.map(|(_, inode)| *inode)
    };
    let mut all = HashSet::new();
    SocketTable::scan(SocketTable::ESTABLISHED, |socket| {
        if is_own(socket.remote.ip()) && listener_at(socket.local).is_none() {
            all.insert(Ends {
                client: socket.inode,
                server: listener_at(socket.remote),
                address: socket.remote.to_string(),
            });
        }
    })?;
    let mut unix = host_net::unix_connections()?;
    unix.retain(|connection| !is_of_system(&connection.name));
    all.extend(unix.into_iter().map(|connection| Ends {
        client: connection.client,
        server: Some(connection.server),
        address: connection.name,
    }));
    Ok(all)
}

/// `owner_of` names the application of a process, given the text of its file `cgroup`.
fn attribute(
    ends: HashSet<Ends>,
    owner_of: impl Fn(&str) -> Option<String>,
) -> HashMap<Ends, Option<Connection>> {
    let owners = match ends.is_empty() {
        true => HashMap::new(),
        false => of_sockets(owner_of),
    };
    let owner = |inode: u32| owners.get(&inode.into()).cloned();
    let connection = |ends: &Ends| {
        Some(Connection {
            client: owner(ends.client)?,
            server: ends.server.and_then(owner),
            address: ends.address.clone(),
        })
    };
    let found = ends.into_iter().map(|ends| (connection(&ends), ends));
    found.map(|(connection, ends)| (ends, connection)).collect()
}

#[test]
fn both_ends_of_a_connection_are_attributed() {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::{UnixListener, UnixStream};
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let (unix, tcp) = (
        UnixListener::bind(&path).unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let port = tcp.local_addr().unwrap();
    let _clients = (
        UnixStream::connect(&path).unwrap(),
        TcpStream::connect(port).unwrap(),
    );
    let _servers = (unix.accept().unwrap(), tcp.accept().unwrap());

    let wanted = [path.display().to_string(), port.to_string()];
    let found = |owner: Option<&str>| {
        let mut ends = all_ends().unwrap();
        ends.retain(|ends| wanted.contains(&ends.address));
        let mut found = Vec::from_iter(attribute(ends, |_| owner.map(str::to_owned)).into_values());
        found.sort();
        found
    };
    let expected = wanted.clone().map(|address| {
        Some(Connection {
            client: "shop.service".to_owned(),
            server: Some("shop.service".to_owned()),
            address,
        })
    });
    assert_eq!(found(Some("shop.service")), expected);
    assert_eq!(found(None), [None, None]);
}
