//! Ends the TCP connections of a virtual address while the address is still here, so that clients learn at once that they must connect
//! again (`tcpreset`). The kernel sends each of them a reset.

use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use host_net::SocketTable;

/// Every state of a connection with another end: all but those of a closed, a listening and a half-made socket.
const CONNECTED: u32 = !(1 << 7 | 1 << 10 | 1 << 12);
/// No connection keeps the address here for longer than this, because the next owner may be waiting.
const PATIENCE: Duration = Duration::from_millis(100);

/// Ends the connections that this machine has under `ip`; returns their number.
///
/// # Errors
/// The kernel has no support for it (`CONFIG_INET_DIAG_DESTROY`).
pub fn reset(ip: IpAddr) -> io::Result<usize> {
    let deadline = Instant::now() + PATIENCE;
    let table = SocketTable::open()?;
    let mut count = 0;
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut found = Vec::new();
        table.list(family, CONNECTED, |socket| {
            if socket.local.ip().to_canonical() == ip {
                found.push(socket);
            }
        })?;
        for socket in found {
            if Instant::now() >= deadline {
                return Ok(count);
            }
            table.destroy(&socket)?;
            count += 1;
        }
    }
    Ok(count)
}
