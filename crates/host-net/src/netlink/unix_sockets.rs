//! The kernel's table of Unix sockets (`linux/unix_diag.h`).

use std::io;

use netlink_packet_core::{NLM_F_DUMP, NlasIterator};

use super::socket_table::{SOCK_DIAG_BY_FAMILY, SocketTable};
use super::{Client, bytes_at};

/// The size of `struct unix_diag_msg`, which the attributes follow.
const MESSAGE_BYTES: usize = 16;
const UDIAG_SHOW_NAME: u32 = 1;
const UDIAG_SHOW_PEER: u32 = 4;
const UNIX_DIAG_NAME: u16 = 0;
const UNIX_DIAG_PEER: u16 = 2;

/// A connection that a server has accepted.
#[derive(Debug, PartialEq)]
pub struct UnixConnection {
    /// The path of the listener. An abstract name begins with `@`.
    pub name: String,
    /// The inode of the server's socket.
    pub server: u32,
    /// That of the client's.
    pub client: u32,
}

/// The connections in the network namespace of the calling thread, without those for datagrams.
///
/// # Errors
/// The kernel lacks `unix_diag`.
pub fn unix_connections() -> io::Result<Vec<UnixConnection>> {
    // `struct unix_diag_req`: the states, an inode, the attributes and a cookie.
    let show = UDIAG_SHOW_NAME | UDIAG_SHOW_PEER;
    let words = [SocketTable::ESTABLISHED, 0, show, 0, 0].map(u32::to_ne_bytes);
    let request = [&[libc::AF_UNIX as u8, 0, 0, 0], words.as_flattened()].concat();
    let mut all = Vec::new();
    let each = |_, body: &[u8]| all.extend(read_connection(body));
    Client::open(libc::NETLINK_SOCK_DIAG)?.ask(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &request, each)?;
    Ok(all)
}

fn read_connection(body: &[u8]) -> Option<UnixConnection> {
    let [_family, kind] = bytes_at(body, 0)?;
    let attribute = |wanted| {
        let mut all = NlasIterator::new(body.get(MESSAGE_BYTES..)?).ok()?;
        Some(
            all.find(|each| each.kind_bare() == wanted)?
                .value()
                .to_vec(),
        )
    };
    let name = attribute(UNIX_DIAG_NAME).filter(|_| i32::from(kind) != libc::SOCK_DGRAM)?;
    Some(UnixConnection {
        name: String::from_utf8_lossy(&name)
            .trim_end_matches('\0')
            .replace('\0', "@"),
        server: u32::from_ne_bytes(bytes_at(body, 4)?),
        client: u32::from_ne_bytes(bytes_at(&attribute(UNIX_DIAG_PEER)?, 0)?),
    })
}
