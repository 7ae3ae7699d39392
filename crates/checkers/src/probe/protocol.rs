//! `<tcp protocol="...">`: the application responds to a request. The kernel accepts connections even for a frozen process.
//!
//! No probe needs a password from the module, and any response counts, including an error or a closed connection. A restart would not fix crash recovery, a full
//! connection limit or a changed password. A recognized refusal of new clients is only reported. The requests are chosen so that the servers do
//! not log them.

mod mysql_penalty;
mod mysql_socket;
mod postgresql_slots;
mod redis_password;
mod refusal;

use super::host::Host;
use super::tcp;
use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use host_net::SocketTable;
use module::ProbeProtocol;
use mysql_penalty::Penalty;
use parking_lot::Mutex;
use postgresql_slots::Slots;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// The limit for the steps that do not decide the result.
const OPTIONAL_STEP_MAX: Duration = Duration::from_millis(200);
/// A server that has sent data to a client within this time is busy, not hung.
const PROGRESS_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Request {
    host: Host,
    port: u16,
    protocol: ProbeProtocol,
    programs: Arc<dyn Programs>,
    /// Since the application started.
    has_responded: AtomicBool,
    /// MariaDB has rejected root on its Unix socket, which is not tried again.
    is_root_rejected: AtomicBool,
    /// PostgreSQL has logged the beginning of a login as a failure, so that is not tried again.
    is_login_logged: AtomicBool,
    penalty: Mutex<Penalty>,
    slots: Mutex<Slots>,
    /// Any sign of work excuses a missing response.
    is_lenient: bool,
    /// The source ports of the last probes.
    sources: Mutex<[u16; 4]>,
}

impl Request {
    pub(super) fn new(
        host: &str,
        port: u16,
        protocol: ProbeProtocol,
        programs: Arc<dyn Programs>,
    ) -> Request {
        Request {
            host: Host::new(host, Arc::clone(&programs)),
            port,
            protocol,
            programs,
            has_responded: AtomicBool::new(false),
            is_root_rejected: AtomicBool::new(false),
            is_login_logged: AtomicBool::new(false),
            penalty: Mutex::default(),
            slots: Mutex::default(),
            is_lenient: false,
            sources: Mutex::default(),
        }
    }

    pub(super) fn lenient(self, is_lenient: bool) -> Request {
        Request { is_lenient, ..self }
    }

    async fn send(&self, to: SocketAddr) -> Found {
        if self.penalty.lock().holds() {
            return mysql_penalty::observe(to).await;
        }
        let mut response = Vec::new();
        if self.protocol == ProbeProtocol::Mysql
            && !self.is_root_rejected.load(Ordering::Relaxed)
            && let Some(stream) = mysql_socket::connect(to).await
        {
            self.is_root_rejected.store(
                mysql_socket::rejects_root(stream).await.unwrap_or(false),
                Ordering::Relaxed,
            );
        } else {
            response = self.send_over_tcp(to).await?;
        }
        self.has_responded.store(true, Ordering::Relaxed);
        let is_postgresql = self.protocol == ProbeProtocol::Postgresql;
        if is_postgresql {
            response = self.begin_login(to).await.unwrap_or_default();
        }
        if self.protocol == ProbeProtocol::Redis && response.starts_with(b"-NOAUTH") {
            let ping = timeout(OPTIONAL_STEP_MAX, redis_password::ping(to)).await;
            response = ping.ok().flatten().unwrap_or_default();
        }
        let place = format!("{} port {}", to.ip(), to.port());
        let at_limit =
            || (is_postgresql && self.slots.lock().are_taken(to)).then_some(refusal::AT_LIMIT);
        match refusal::of(self.protocol, &response).or_else(at_limit) {
            Some(why) => Err(Fault::Refusing(format!(
                "{place} refuses new clients: {why}"
            ))),
            None => Ok(format!("{place} responds")),
        }
    }

    /// PostgreSQL refuses a client only after its startup packet. The probe leaves at the request for a password, which is not logged.
    /// A late response proves nothing, because a login reads the catalog.
    async fn begin_login(&self, to: SocketAddr) -> Option<Vec<u8>> {
        if self.is_login_logged.load(Ordering::Relaxed) {
            return None;
        }
        let login = async {
            let (mut stream, mut buffer) = (TcpStream::connect(to).await?, [0; 1024]);
            stream.write_all(refusal::POSTGRESQL_STARTUP).await?;
            let length = stream.read(&mut buffer).await?;
            io::Result::Ok(buffer[..length].to_vec())
        };
        let response = timeout(OPTIONAL_STEP_MAX, login).await.ok()?.ok()?;
        let is_logged = refusal::is_failed_login(&response);
        self.is_login_logged.store(is_logged, Ordering::Relaxed);
        Some(response)
    }

    /// Returns the beginning of the response.
    async fn send_over_tcp(&self, to: SocketAddr) -> Result<Vec<u8>, Fault> {
        let local = match self.protocol {
            ProbeProtocol::Mysql => from_loopback(to).await.ok(),
            _ => None,
        };
        let mut stream = match local {
            Some(stream) => stream,
            None => tcp::open(to).await?,
        };
        if let Ok(source) = stream.local_addr() {
            let mut sources = self.sources.lock();
            sources.rotate_right(1);
            sources[0] = source.port();
        }
        // An error means that the application has closed the connection, which is a response.
        let mut response = Vec::new();
        if self.protocol == ProbeProtocol::Mysql {
            response.reserve(1024);
            let _ = stream.read_buf(&mut response).await;
            if mysql_penalty::is_possible(&response) {
                let is_imposed = mysql_penalty::is_imposed(stream, &request(self.protocol)).await;
                self.penalty.lock().note(is_imposed);
                return Ok(response);
            }
        }
        let _ = exchange(&mut stream, self.protocol, &mut response).await;
        Ok(response)
    }

    /// Why a missing response does not prove a hang.
    fn excuse(&self) -> Option<&'static str> {
        // The other servers respond with an error at their connection limit. These may stop accepting instead.
        let may_queue = matches!(self.protocol, ProbeProtocol::Http | ProbeProtocol::Generic);
        if !self.has_responded.load(Ordering::Relaxed) {
            Some("the application may still be starting")
        } else if !self.programs.may_serve() || self.programs.waits_for_secondary() {
            Some("the application may be waiting for the mirror")
        } else if may_queue && serves_others(self.port)
            || self.is_lenient && shows_work(self.port, *self.sources.lock()).unwrap_or(true)
        {
            Some("the application is busy with other clients")
        } else {
            None
        }
    }
}

#[async_trait]
impl Look for Request {
    async fn look(&self) -> Found {
        self.host.try_all(self.port, |to| self.send(to)).await
    }

    fn silence(&self) -> Fault {
        let text = format!("{} port {} does not respond", self.host.name(), self.port);
        match self.excuse() {
            Some(excuse) => Fault::Unclear(format!("{excuse}: {text}")),
            None => self.host.silence(text),
        }
    }

    fn reset(&self) {
        self.has_responded.store(false, Ordering::Relaxed);
        self.is_login_logged.store(false, Ordering::Relaxed);
        self.penalty.lock().note(false);
    }
}

/// MariaDB neither blocks the loopback address after incomplete logins, nor waits for DNS to resolve it.
async fn from_loopback(to: SocketAddr) -> io::Result<TcpStream> {
    if !host_net::own_addresses()?.contains(&to.ip()) {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    let (socket, source) = match to {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::LOCALHOST)),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, IpAddr::from(Ipv6Addr::LOCALHOST)),
    };
    socket.bind(SocketAddr::new(source, 0))?;
    timeout(OPTIONAL_STEP_MAX, socket.connect(to)).await?
}

async fn exchange(
    stream: &mut TcpStream,
    protocol: ProbeProtocol,
    response: &mut Vec<u8>,
) -> io::Result<()> {
    let mut buffer = [0; 1024];
    if protocol == ProbeProtocol::Generic {
        stream.shutdown().await?;
    }
    stream.write_all(&request(protocol)).await?;
    let length = stream.read(&mut buffer).await?;
    response.extend(&buffer[..length]);
    // Closing with unread data would send a reset, which servers log.
    stream.shutdown().await?;
    timeout(
        OPTIONAL_STEP_MAX,
        tokio::io::copy(stream, &mut tokio::io::sink()),
    )
    .await??;
    Ok(())
}

fn request(protocol: ProbeProtocol) -> Vec<u8> {
    let words = |words: &[u32]| words.iter().flat_map(|it| it.to_be_bytes()).collect();
    match protocol {
        // GSSENCRequest, which a new backend handles before it reads pg_hba.conf.
        ProbeProtocol::Postgresql => words(&[8, 80_877_104]),
        // The plugin is unknown, so the server asks for another one, and MariaDB counts no failed login.
        ProbeProtocol::Mysql => mysql_handshake(b"sidekick_probe\0\0none\0"),
        ProbeProtocol::Redis => b"PING\r\n".to_vec(),
        // It reaches no page and no backend.
        ProbeProtocol::Http => b"OPTIONS * HTTP/1.0\r\n\r\n".to_vec(),
        ProbeProtocol::Smb => smb_negotiate(),
        // The NULL procedure of NFS 4, in one RPC record without credentials (RFC 5531).
        ProbeProtocol::Nfs => words(&[0x8000_0028, 1, 0, 2, 100_003, 4, 0, 0, 0, 0, 0]),
        // op_disconnect
        ProbeProtocol::Firebird => words(&[6]),
        ProbeProtocol::Generic => Vec::new(),
    }
}

/// `login` is the user, an empty password and the authentication plugin.
fn mysql_handshake(login: &[u8]) -> Vec<u8> {
    // CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH
    let capabilities = 0x0008_8201_u32.to_le_bytes();
    let (packet_max, latin1) = (1024_u32.to_le_bytes(), [8]);
    let body = [&capabilities[..], &packet_max, &latin1, &[0; 23], login].concat();
    [&[body.len() as u8, 0, 0, 1], &body[..]].concat()
}

/// SMB2 NEGOTIATE with the dialects 2.0.2, 2.1, 3.0 and 3.0.2.
fn smb_negotiate() -> Vec<u8> {
    let header = [&b"\xfeSMB\x40"[..], &[0; 59]].concat();
    let body = [
        &[36, 0, 4, 0, 1, 0][..],
        &[0; 30],
        &[2, 2, 0x10, 2, 0, 3, 2, 3],
    ]
    .concat();
    [
        &[0, 0, 0, (header.len() + body.len()) as u8],
        &header[..],
        &body,
    ]
    .concat()
}

/// Whether the service at `port` has just sent data on any of its connections, or has lately closed one there that was no probe.
fn shows_work(port: u16, probes: [u16; 4]) -> io::Result<bool> {
    let (mut service, mut works) = (None, false);
    SocketTable::scan(SocketTable::LISTENING, |it| {
        service = service.or(it.cgroup.filter(|_| it.local.port() == port))
    })?;
    SocketTable::scan(SocketTable::ESTABLISHED, |it| {
        works |=
            it.inode != 0 && it.cgroup == service && it.idle.is_some_and(|it| it < PROGRESS_WITHIN)
    })?;
    SocketTable::scan(SocketTable::TIME_WAIT, |it| {
        works |= it.local.port() == port && !probes.contains(&it.remote.port())
    })?;
    Ok(works)
}

fn serves_others(port: u16) -> bool {
    let mut has_sent = false;
    let scanned = SocketTable::scan(SocketTable::ESTABLISHED, |socket| {
        let is_accepted = socket.local.port() == port && socket.inode != 0;
        has_sent |= is_accepted && socket.idle.is_some_and(|idle| idle < PROGRESS_WITHIN);
    });
    scanned.is_ok() && has_sent
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look::once;
    use crate::testing::Nobody;
    use tokio::net::TcpListener;

    const SHORT: Duration = Duration::from_millis(100);

    /// A server that has rejected one probe, and accepts no further connection by itself.
    async fn after_one_response(protocol: ProbeProtocol) -> (TcpListener, Request) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let probe = Request::new("127.0.0.1", port, protocol, Nobody::at_all());
        let reject = async {
            let (mut client, _) = listener.accept().await.unwrap();
            client.write_all(b"too many connections").await.unwrap();
        };
        let (found, ()) = tokio::join!(once(&probe, Duration::from_secs(10)), reject);
        assert_eq!(found, Ok(format!("127.0.0.1 port {port} responds")));
        (listener, probe)
    }

    #[tokio::test]
    async fn silence_is_a_hang_only_after_a_first_response() {
        for protocol in [
            ProbeProtocol::Postgresql,
            ProbeProtocol::Mysql,
            ProbeProtocol::Generic,
        ] {
            let (_frozen, probe) = after_one_response(protocol).await;
            assert!(matches!(once(&probe, SHORT).await, Err(Fault::Down(_))));
            probe.reset();
            assert!(matches!(once(&probe, SHORT).await, Err(Fault::Unclear(_))));
        }
    }

    #[tokio::test]
    async fn regression_a_server_that_refuses_clients_is_neither_well_nor_hung() {
        let too_many = b"E\0\0\0\x14SFATAL\0C53300\0\0";
        for (protocol, responses) in [
            (ProbeProtocol::Postgresql, &[&b"N"[..], too_many][..]),
            (ProbeProtocol::Redis, &[b"-LOADING Redis is loading\r\n"]),
            (
                ProbeProtocol::Redis,
                &[b"-MISCONF Redis is configured to save"],
            ),
        ] {
            let (listener, probe) = after_one_response(protocol).await;
            let port = listener.local_addr().unwrap();
            // It may hold the connection of an unanswered login.
            drop(listener);
            let listener = TcpListener::bind(port).await.unwrap();
            let respond = async {
                for response in responses {
                    let (mut client, _) = listener.accept().await.unwrap();
                    _ = client.read(&mut [0; 64]).await.unwrap();
                    client.write_all(response).await.unwrap();
                }
            };
            let (found, ()) = tokio::join!(once(&probe, Duration::from_secs(10)), respond);
            assert!(
                matches!(&found, Err(Fault::Refusing(why)) if why.contains("refuses new clients")),
                "{found:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_web_server_at_its_connection_limit_is_not_hung() {
        let (listener, probe) = after_one_response(ProbeProtocol::Http).await;
        let _client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        assert!(matches!(once(&probe, SHORT).await, Err(Fault::Down(_))));
        let (mut download, _) = listener.accept().await.unwrap();
        download.write_all(b"data").await.unwrap();
        assert!(matches!(once(&probe, SHORT).await, Err(Fault::Unclear(_))));
    }
}
