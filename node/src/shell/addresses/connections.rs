//! Ends the TCP connections of a virtual address while the address is still here, so that clients learn at once that they must connect
//! again (`tcpreset`). The kernel sends each of them a reset.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use rtnetlink::sys::{Socket, protocols::NETLINK_SOCK_DIAG};

/// Message types of `linux/sock_diag.h` and `linux/netlink.h`.
const LIST: u16 = 20;
const DESTROY: u16 = 21;
const DONE: u16 = 3;
const ERROR: u16 = 2;
const REQUEST: u16 = 1;
const DUMP: u16 = 0x300;
/// Every state of a connection with another end: all but those of a closed, a listening and a half-made socket.
const CONNECTED: u32 = !(1 << 7 | 1 << 10 | 1 << 12);
const HEADER_BYTES: usize = 16;
/// Where the identity of a socket begins in an answer, after the header.
const ID_AT: usize = HEADER_BYTES + 4;
/// Ports, addresses, interface and cookie: `struct inet_diag_sockid`.
const ID_BYTES: usize = 48;
/// No connection keeps the address here for longer than this, because the next owner may be waiting.
const PATIENCE: Duration = Duration::from_millis(100);

type SocketId = [u8; ID_BYTES];

/// Ends the connections that this machine has under `ip`; returns their number.
///
/// # Errors
/// The kernel has no support for it (`CONFIG_INET_DIAG_DESTROY`).
pub(crate) fn reset(ip: IpAddr) -> io::Result<usize> {
    let deadline = Instant::now() + PATIENCE;
    let mut socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.bind_auto()?;
    let mut count = 0;
    for family in [libc::AF_INET, libc::AF_INET6] {
        let family = family as u8;
        for id in connections(&socket, family, ip)? {
            if Instant::now() >= deadline {
                return Ok(count);
            }
            // The kernel has done it when the call returns, and answers only when it could not.
            socket.send(&request(DESTROY, 0, family, &id), 0)?;
            count += 1;
        }
    }
    Ok(count)
}

fn connections(socket: &Socket, family: u8, ip: IpAddr) -> io::Result<Vec<SocketId>> {
    socket.send(&request(LIST, DUMP, family, &[0; ID_BYTES]), 0)?;
    let mut found = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while let Some((message, after)) = super::netlink::split(rest) {
            rest = after;
            if message[8..12] != sequence_of(LIST) {
                // A connection that should have been ended had ended by itself.
                continue;
            }
            match u16::from_ne_bytes([message[4], message[5]]) {
                DONE => return Ok(found),
                ERROR => return Err(refusal(message)),
                LIST => {
                    found.extend(id_of(message).filter(|id| local_address(family, id) == Some(ip)))
                }
                _ => {}
            }
        }
    }
}

fn request(kind: u16, flags: u16, family: u8, id: &SocketId) -> Vec<u8> {
    let length = (HEADER_BYTES + 8 + ID_BYTES) as u32;
    let mut bytes = Vec::with_capacity(length as usize);
    bytes.extend(length.to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((REQUEST | flags).to_ne_bytes());
    bytes.extend(sequence_of(kind));
    bytes.extend([0; 4]);
    bytes.extend([family, libc::IPPROTO_TCP as u8, 0, 0]);
    bytes.extend(CONNECTED.to_ne_bytes());
    bytes.extend(id);
    bytes
}

/// The number that the kernel repeats in its answers.
fn sequence_of(kind: u16) -> [u8; 4] {
    u32::from(kind).to_ne_bytes()
}

fn refusal(message: &[u8]) -> io::Error {
    let code = message
        .get(HEADER_BYTES..)
        .and_then(|rest| rest.first_chunk());
    io::Error::from_raw_os_error(-code.map_or(-libc::EPROTO, |code| i32::from_ne_bytes(*code)))
}

fn id_of(message: &[u8]) -> Option<SocketId> {
    message.get(ID_AT..)?.first_chunk().copied()
}

/// The address of this end. A socket for both families has IPv4 addresses in their IPv6 form.
fn local_address(family: u8, id: &SocketId) -> Option<IpAddr> {
    let address = id.get(4..)?;
    if i32::from(family) == libc::AF_INET {
        let bytes: [u8; 4] = *address.first_chunk()?;
        return Some(Ipv4Addr::from(bytes).into());
    }
    let bytes: [u8; 16] = *address.first_chunk()?;
    Some(Ipv6Addr::from(bytes).to_canonical())
}
