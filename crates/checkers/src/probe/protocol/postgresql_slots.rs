//! Detects a local PostgreSQL whose only free connection slots are the reserved ones.
//!
//! Such a server refuses an ordinary user only after authentication, which the probe never completes. So `psql` reads the limit once
//! after each start, over the Unix socket, and the probe compares it with the number of connections that the kernel lists.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use host_net::SocketTable;
use tokio::process::Command;

/// These settings change only at a start. `reserved_connections` exists since PostgreSQL 16.
const QUERY: &str = "select current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
    - coalesce(current_setting('reserved_connections', true)::int, 0)";
const QUERY_MAX: Duration = Duration::from_secs(10);
const NO_GROUP: u32 = 65534;
/// `SS_CONNECTED`, in `/proc/net/unix`.
const CONNECTED: &str = "03";

/// The connection limit of one start of the server.
#[derive(Default)]
pub(super) struct Slots {
    /// The inode of the listening socket, which differs after each start.
    listener: u32,
    limit: Arc<OnceLock<usize>>,
    checks: u64,
}

impl Slots {
    /// False while the limit is unknown. Does not wait for `psql`, because a slow login must not look like a hang.
    pub(super) fn are_taken(&mut self, to: SocketAddr) -> bool {
        let Some(sockets) = Sockets::of(to) else {
            return false;
        };
        if sockets.listener != self.listener {
            *self = Slots::default();
            self.listener = sockets.listener;
        }
        if let Some(limit) = self.limit.get() {
            return sockets.clients >= *limit;
        }
        // The pause doubles, because the server logs each rejected login.
        self.checks += 1;
        if self.checks.is_power_of_two() {
            let known = Arc::clone(&self.limit);
            tokio::spawn(async move {
                if let Some(limit) = read_limit(&sockets, to.port()).await {
                    known.get_or_init(|| limit);
                }
            });
        }
        false
    }
}

#[derive(Default)]
struct Sockets {
    /// The inode and the user of the listening TCP socket.
    listener: u32,
    owner: u32,
    /// The directory of the Unix socket.
    directory: Option<String>,
    clients: usize,
}

impl Sockets {
    /// `None` unless a user other than root listens on `to` on this machine. Root would be a proxy, such as Docker's.
    fn of(to: SocketAddr) -> Option<Sockets> {
        let mut sockets = Sockets::default();
        let is_local = host_net::own_addresses().ok()?.contains(&to.ip());
        SocketTable::scan(SocketTable::LISTENING | SocketTable::ESTABLISHED, |it| {
            if it.local.port() != to.port() {
                return;
            }
            if it.remote.port() != 0 {
                sockets.clients += 1;
            } else if it.local.ip().is_unspecified() || it.local.ip() == to.ip() {
                (sockets.listener, sockets.owner) = (it.inode, it.uid);
            }
        })
        .ok()?;
        if !is_local || sockets.owner == 0 {
            return None;
        }
        let name = format!("/.s.PGSQL.{}", to.port());
        let table = BufReader::new(File::open("/proc/net/unix").ok()?);
        for line in table.split(b'\n').map_while(Result::ok) {
            sockets.add_unix(&String::from_utf8_lossy(&line), &name);
        }
        Some(sockets)
    }

    /// An accepted socket has the path of its listener.
    fn add_unix(&mut self, line: &str, name: &str) {
        let Some((fields, path)) = line.strip_suffix(name).and_then(|it| it.split_once(" /"))
        else {
            return;
        };
        if fields.split_whitespace().nth(5) == Some(CONNECTED) {
            self.clients += 1;
        } else {
            self.directory = Some(format!("/{path}"));
        }
    }
}

async fn read_limit(sockets: &Sockets, port: u16) -> Option<usize> {
    let output = Command::new("psql")
        .args(["--no-psqlrc", "--no-password", "-Atc", QUERY, "postgres"])
        .env_clear()
        .envs([
            ("PATH", "/usr/bin:/bin:/usr/local/bin"),
            ("PGHOST", sockets.directory.as_ref()?),
            ("PGPORT", &port.to_string()),
            ("PGAPPNAME", "sidekick_probe"),
            // Any local user can create a socket of this name.
            ("PGREQUIREPEER", "postgres"),
        ])
        .current_dir("/")
        .uid(sockets.owner)
        .gid(NO_GROUP)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(QUERY_MAX, output).await.ok()?.ok()?;
    str::from_utf8(&output.stdout).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_accepted_sockets_of_the_port_are_clients() {
        let mut sockets = Sockets::default();
        for line in [
            "0000: 00000002 00000000 00010000 0001 01  8141 /run/my db/.s.PGSQL.5432",
            "0000: 00000003 00000000 00000000 0001 03 18142 /run/my db/.s.PGSQL.5432",
            "0000: 00000003 00000000 00000000 0001 03 18143",
            "0000: 00000003 00000000 00000000 0001 03 18144 /run/other/.s.PGSQL.54321",
        ] {
            sockets.add_unix(line, "/.s.PGSQL.5432");
        }
        assert_eq!(sockets.directory.as_deref(), Some("/run/my db"));
        assert_eq!(sockets.clients, 1);
    }
}
