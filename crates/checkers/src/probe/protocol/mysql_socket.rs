//! Probes a distribution's MariaDB as root, over its Unix socket. With its default settings it logs each connection that does not log in.

use std::net::SocketAddr;
use std::{fs, io};

use host_net::SocketTable;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// Red Hat has its socket in the data directory, which the daemon must not access through its own mount.
const SOCKET: &str = "/run/mysqld/mysqld.sock";
const PID_FILE: &str = "/run/mysqld/mysqld.pid";
const OK: u8 = 0;
const ERROR: u8 = 0xff;
const COM_QUIT: [u8; 5] = [1, 0, 0, 0, 1];

/// `None` unless the distribution's server is the one that listens on `to`.
pub(super) async fn connect(to: SocketAddr) -> Option<UnixStream> {
    let process: u32 = fs::read_to_string(PID_FILE).ok()?.trim().parse().ok()?;
    let (is_local, mut listeners) = (
        host_net::own_addresses().ok()?.contains(&to.ip()),
        Vec::new(),
    );
    SocketTable::scan(SocketTable::LISTENING, |it| {
        if is_local
            && it.local.port() == to.port()
            && (it.local.ip().is_unspecified() || it.local.ip() == to.ip())
        {
            listeners.push(u64::from(it.inode));
        }
    })
    .ok()?;
    let descriptors = open_files::descriptors(process).ok()?;
    let mut sockets = descriptors
        .iter()
        .filter_map(open_files::Descriptor::socket);
    sockets.find(|inode| listeners.contains(inode))?;
    UnixStream::connect(SOCKET).await.ok()
}

/// Logs in without a password, and out again.
pub(super) async fn rejects_root(mut stream: UnixStream) -> io::Result<bool> {
    // Three bytes of length and a sequence number precede the type of a packet.
    let mut packet = [0; 1024];
    if stream.read(&mut packet).await? == 0 || packet[4] == ERROR {
        return Ok(false);
    }
    stream
        .write_all(&super::mysql_handshake(b"root\0\0mysql_native_password\0"))
        .await?;
    if stream.read(&mut packet).await? > 0 && packet[4] != OK {
        return Ok(true);
    }
    stream.write_all(&COM_QUIT).await?;
    stream.read(&mut packet).await.map(|_| false)
}
