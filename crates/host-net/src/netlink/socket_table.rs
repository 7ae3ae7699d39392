//! The kernel's tables of TCP and UDP sockets (`linux/inet_diag.h`).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netlink_packet_core::NLM_F_DUMP;

use netlink_packet_core::NlasIterator;

use super::{Client, bytes_at};

pub(super) const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
/// The size of `struct inet_diag_msg`, which the attributes follow.
const MESSAGE_BYTES: usize = 72;
/// The attribute with `struct tcp_info`, and the offset of its field `tcpi_last_data_sent`.
const INET_DIAG_INFO: u16 = 2;
const INET_DIAG_CGROUP_ID: u16 = 21;
const LAST_DATA_SENT: usize = 44;
/// The state bit of UDP sockets without a peer.
const UNCONNECTED: u32 = 1 << 7;

/// Ports, addresses, interface and cookie: `struct inet_diag_sockid`.
type SocketId = [u8; 48];

/// A connection to the table. Every error is the kernel's.
pub struct SocketTable(Client);

/// A socket of this machine. One of IPv6 also holds IPv4 connections, with the addresses in their IPv6 form.
pub struct TcpSocket {
    /// This end.
    pub local: SocketAddr,
    /// The other end.
    pub remote: SocketAddr,
    /// The timer that runs for it: `idiag_timer`.
    pub timer: u8,
    /// The user that created it.
    pub uid: u32,
    /// The number in `/proc/PID/fd`; 0 until the application has accepted the connection.
    pub inode: u32,
    /// The time since it last sent data, or was connected.
    pub idle: Option<Duration>,
    /// The ID of the control group that created it, or its listener.
    pub cgroup: Option<u64>,
    family: u8,
    id: SocketId,
}

impl SocketTable {
    /// The state bit of established connections.
    pub const ESTABLISHED: u32 = 1 << 1;
    /// The state bit of listening sockets.
    pub const LISTENING: u32 = 1 << 10;
    /// The state bit of connections that this end has closed within the last minute.
    pub const TIME_WAIT: u32 = 1 << 6;

    /// Passes the sockets of both families that are in `states` to `each`. IPv4 addresses are in their IPv4 form.
    pub fn scan(states: u32, each: impl FnMut(TcpSocket)) -> io::Result<()> {
        SocketTable::scan_protocol(libc::IPPROTO_TCP, states, each)
    }

    /// As [`SocketTable::scan`], for the UDP sockets that accept datagrams from anyone.
    pub fn scan_udp(each: impl FnMut(TcpSocket)) -> io::Result<()> {
        SocketTable::scan_protocol(libc::IPPROTO_UDP, UNCONNECTED, each)
    }

    fn scan_protocol(
        protocol: i32,
        states: u32,
        mut each: impl FnMut(TcpSocket),
    ) -> io::Result<()> {
        let table = SocketTable::open()?;
        for family in [libc::AF_INET, libc::AF_INET6] {
            table.dump(
                &request(family as u8, protocol, states, &[0; 48]),
                |mut socket| {
                    socket.local.set_ip(socket.local.ip().to_canonical());
                    socket.remote.set_ip(socket.remote.ip().to_canonical());
                    each(socket);
                },
            )?;
        }
        Ok(())
    }

    /// Connects in the network namespace of the calling thread.
    pub fn open() -> io::Result<SocketTable> {
        Client::open(libc::NETLINK_SOCK_DIAG).map(SocketTable)
    }

    /// Hands the sockets of `AF_INET` or `AF_INET6` to `each`, which must not use this table. `states` has one bit for each wanted state.
    pub fn list(&self, family: i32, states: u32, each: impl FnMut(TcpSocket)) -> io::Result<()> {
        self.dump(
            &request(family as u8, libc::IPPROTO_TCP, states, &[0; 48]),
            each,
        )
    }

    fn dump(&self, body: &[u8], mut each: impl FnMut(TcpSocket)) -> io::Result<()> {
        let found = |_: u16, answer: &[u8]| read_socket(answer).into_iter().for_each(&mut each);
        self.0.ask(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, body, found)
    }

    /// Ends a connection with a reset. The kernel has done it when the call returns. It answers only when it could not, as for a
    /// connection that has ended by itself, and that answer is passed over.
    pub fn destroy(&self, socket: &TcpSocket) -> io::Result<()> {
        let body = request(socket.family, libc::IPPROTO_TCP, u32::MAX, &socket.id);
        self.0.send(SOCK_DESTROY, 0, &body).map(drop)
    }
}

/// `struct inet_diag_req_v2`.
fn request(family: u8, protocol: i32, states: u32, id: &SocketId) -> Vec<u8> {
    let header = [family, protocol as u8, 1 << (INET_DIAG_INFO - 1), 0];
    [&header[..], &states.to_ne_bytes(), id].concat()
}

/// `struct inet_diag_msg`.
fn read_socket(body: &[u8]) -> Option<TcpSocket> {
    let [family, _state, timer] = bytes_at(body, 0)?;
    let end = |port_at: usize, address_at: usize| {
        let ip = match i32::from(family) {
            libc::AF_INET => IpAddr::from(bytes_at::<4>(body, address_at)?),
            libc::AF_INET6 => IpAddr::from(bytes_at::<16>(body, address_at)?),
            _other => return None,
        };
        let port = u16::from_be_bytes(bytes_at(body, port_at)?);
        Some(SocketAddr::new(ip, port))
    };
    let idle_ms = NlasIterator::new(body.get(MESSAGE_BYTES..)?)
        .ok()?
        .find(|attribute| attribute.kind_bare() == INET_DIAG_INFO)
        .and_then(|info| bytes_at(info.value(), LAST_DATA_SENT));
    let cgroup = NlasIterator::new(body.get(MESSAGE_BYTES..)?)
        .ok()?
        .find(|attribute| attribute.kind_bare() == INET_DIAG_CGROUP_ID)
        .and_then(|it| bytes_at(it.value(), 0));
    Some(TcpSocket {
        cgroup: cgroup.map(u64::from_ne_bytes),
        uid: u32::from_ne_bytes(bytes_at(body, MESSAGE_BYTES - 8)?),
        inode: u32::from_ne_bytes(bytes_at(body, MESSAGE_BYTES - 4)?),
        idle: idle_ms.map(|ms| Duration::from_millis(u32::from_ne_bytes(ms).into())),
        local: end(4, 8)?,
        remote: end(6, 24)?,
        timer,
        family,
        id: bytes_at(body, 4)?,
    })
}
