//! The kernel's table of Unix sockets (`linux/unix_diag.h`).

use std::io;

use netlink_packet_core::{NLM_F_DUMP, NlasIterator};

use super::socket_table::{SOCK_DIAG_BY_FAMILY, SocketTable};
use super::{Client, bytes_at};

/// The size of `struct unix_diag_msg`, which the attributes follow.
const MESSAGE_BYTES: usize = 16;
const UDIAG_SHOW_NAME: u32 = 1;
const UDIAG_SHOW_VFS: u32 = 2;
const UDIAG_SHOW_PEER: u32 = 4;
const UNIX_DIAG_NAME: u16 = 0;
const UNIX_DIAG_VFS: u16 = 1;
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

/// A socket that accepts connections at a file.
pub struct UnixListener {
    /// The last part of its path. The rest depends on the root and working directory of its server.
    pub file_name: String,
    /// The lower half of the inode number of that file.
    pub file: u32,
    /// The inode of the socket.
    pub socket: u32,
}

/// The connections in the network namespace of the calling thread, without those for datagrams.
///
/// # Errors
/// The kernel lacks `unix_diag`.
pub fn unix_connections() -> io::Result<Vec<UnixConnection>> {
    list(SocketTable::ESTABLISHED, UDIAG_SHOW_PEER, |body| {
        let [_family, kind] = bytes_at(body, 0)?;
        Some(UnixConnection {
            name: name(body).filter(|_| i32::from(kind) != libc::SOCK_DGRAM)?,
            server: u32::from_ne_bytes(bytes_at(body, 4)?),
            client: u32::from_ne_bytes(bytes_at(&attribute(body, UNIX_DIAG_PEER)?, 0)?),
        })
    })
}

/// The listeners in the network namespace of the calling thread.
///
/// # Errors
/// The kernel lacks `unix_diag`.
pub fn unix_listeners() -> io::Result<Vec<UnixListener>> {
    list(SocketTable::LISTENING, UDIAG_SHOW_VFS, |body| {
        Some(UnixListener {
            file_name: name(body)?.rsplit('/').next()?.to_owned(),
            file: u32::from_ne_bytes(bytes_at(&attribute(body, UNIX_DIAG_VFS)?, 0)?),
            socket: u32::from_ne_bytes(bytes_at(body, 4)?),
        })
    })
}

/// `read` gets each socket in `states`, with its name and the attributes of `show`.
fn list<T>(states: u32, show: u32, read: impl Fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    // `struct unix_diag_req`: the states, an inode, the attributes and a cookie.
    let words = [states, 0, UDIAG_SHOW_NAME | show, 0, 0].map(u32::to_ne_bytes);
    let request = [&[libc::AF_UNIX as u8, 0, 0, 0], words.as_flattened()].concat();
    let mut all = Vec::new();
    let each = |_, body: &[u8]| all.extend(read(body));
    Client::open(libc::NETLINK_SOCK_DIAG)?.ask(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &request, each)?;
    Ok(all)
}

fn attribute(body: &[u8], wanted: u16) -> Option<Vec<u8>> {
    let mut all = NlasIterator::new(body.get(MESSAGE_BYTES..)?).ok()?;
    let found = all.find(|each| each.kind_bare() == wanted)?;
    Some(found.value().to_vec())
}

fn name(body: &[u8]) -> Option<String> {
    let name = attribute(body, UNIX_DIAG_NAME)?;
    let name = String::from_utf8_lossy(&name);
    Some(name.trim_end_matches('\0').replace('\0', "@"))
}
