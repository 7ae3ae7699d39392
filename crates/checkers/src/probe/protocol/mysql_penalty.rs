//! MySQL counts each probe as a failed login, and its plugin `connection_control` then delays the next ones and keeps their connections.
//! Such a server is probed only once an hour. In between, its clients show whether it hangs.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use host_net::{PortState, SocketTable};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::look::{Fault, Found};

/// The shortest delay that the plugin permits is a second.
const LOGIN_MAX: Duration = Duration::from_millis(900);
const ACCEPT_MAX: Duration = Duration::from_secs(3);
/// A client that has given up stays in the queue in this state.
const CLOSE_WAIT: u32 = 1 << 8;
const PROTOCOL_VERSION: u8 = 10;

const PAUSE: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Penalty {
    was_delayed: bool,
    since: Option<Instant>,
}

impl Penalty {
    /// A single delay may be due to load.
    pub(super) fn note(&mut self, is_delayed: bool) {
        self.since =
            (std::mem::replace(&mut self.was_delayed, is_delayed) && is_delayed).then(Instant::now);
    }

    pub(super) fn holds(&self) -> bool {
        self.since.is_some_and(|it| it.elapsed() < PAUSE)
    }
}

/// MariaDB has no such plugin.
pub(super) fn is_possible(greeting: &[u8]) -> bool {
    greeting.get(4) == Some(&PROTOCOL_VERSION) && !greeting.windows(7).any(|it| it == b"MariaDB")
}

/// Whether the server keeps the connection after this `login`.
pub(super) async fn is_imposed(mut stream: TcpStream, login: &[u8]) -> bool {
    let exchange = async {
        stream.write_all(login).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    timeout(LOGIN_MAX, exchange).await.is_err()
}

/// Makes no connection. Like a probe, it does not return while the server hangs.
pub(super) async fn observe(to: SocketAddr) -> Found {
    let place = format!("{} port {}", to.ip(), to.port());
    let unclear = |error| Fault::Unclear(format!("could not check {place}: {error}"));
    let mut has_waiting_client = false;
    SocketTable::scan(SocketTable::ESTABLISHED | CLOSE_WAIT, |it| {
        has_waiting_client |=
            it.local.port() == to.port() && it.inode == 0 && it.idle > Some(ACCEPT_MAX);
    })
    .map_err(unclear)?;
    match host_net::probe_port(to, 3, Duration::from_millis(300))
        .await
        .map_err(unclear)?
    {
        PortState::Closed => Err(Fault::Down(format!("{place} refuses connections"))),
        PortState::Open if !has_waiting_client => Ok(format!(
            "{place} is open and no client is waiting; it delays failed logins, so it gets no request"
        )),
        PortState::Open | PortState::Filtered => std::future::pending().await,
    }
}
