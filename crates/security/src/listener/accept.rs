//! The common port: accepts, authenticates, hands over.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tracing::{debug, info, warn};

use super::bind::{listen, tune};
use super::budget::{Budget, BudgetTicket, Limits};
use super::connection::{GrpcConnection, MirrorConnection};
use super::peer_layer::PeerLayer;
use crate::{ALPN_GRPC, ALPN_MIRROR, PeerIdentity};

/// A handshake that takes longer is closed.
pub(super) const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(3);
/// Handshakes under way. A primary opens 16 at once for each module, and one for each directory when a LAN fails. Many more come
/// from a broken or hostile machine, and are closed unread.
pub(super) const HANDSHAKES: Limits = Limits {
    total: 1024,
    per_source: 400,
};
/// Connections without a certificate.
const STRANGERS: Limits = Limits {
    total: 32,
    per_source: 8,
};
/// Authenticated connections that tonic has not taken yet; more are closed.
const HANDED_OVER_MAX: usize = 64;
/// Pause after a failure to accept, for example because no descriptors are left.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
/// Failed handshakes are logged at most this often.
const LOG_EVERY: Duration = Duration::from_secs(5);
const ABANDONED: &str = "closed by the client before the handshake";

/// Windows of flow control: large enough for a fast LAN, and a limit for the memory that one connection can take.
const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
const FRAME_MAX: u32 = 1 << 20;
/// Calls under way on one connection.
const CALLS_MAX: u32 = 256;
const PING_EVERY: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the common port cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    /// An address is taken, or cannot be used.
    #[error("listen on {address}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The gRPC server ended.
    #[error("serve gRPC")]
    Serve(#[from] tonic::transport::Error),
}

/// The common port, bound but not yet served.
pub struct Listener {
    sockets: Vec<TcpListener>,
    door: Arc<Door>,
}

/// The parts that every accepted connection needs.
struct Door {
    acceptor: TlsAcceptor,
    handshakes: Arc<Budget>,
    strangers: Arc<Budget>,
    failures: FailureLog,
}

impl Listener {
    /// Binds as many of the addresses as possible, and returns the errors of the others. An address that this machine does not have yet can
    /// be bound.
    ///
    /// # Errors
    /// `Bind`: none can be bound.
    // Asynchronous because sockets register with the runtime they are made in.
    #[expect(clippy::unused_async, reason = "must be called within a runtime")]
    pub async fn bind(
        addresses: &[SocketAddr],
        config: Arc<ServerConfig>,
    ) -> Result<(Listener, Vec<ListenerError>), ListenerError> {
        let (mut sockets, mut failures) = (Vec::new(), Vec::new());
        for &address in addresses {
            match listen(address) {
                Ok(socket) => sockets.push(socket),
                Err(source) => failures.push(ListenerError::Bind { address, source }),
            }
        }
        if sockets.is_empty()
            && let Some(failure) = failures.pop()
        {
            return Err(failure);
        }
        let listener = Listener {
            sockets,
            door: Arc::new(Door {
                acceptor: TlsAcceptor::from(config),
                handshakes: Budget::new(HANDSHAKES),
                strangers: Budget::new(STRANGERS),
                failures: FailureLog::default(),
            }),
        };
        Ok((listener, failures))
    }

    /// The addresses it listens on, with the real port instead of port 0.
    ///
    /// # Errors
    /// Those of the system.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(TcpListener::local_addr).collect()
    }

    /// Serves `routes` over gRPC and gives mirror streams to `on_mirror`, which must not block, until
    /// it is dropped. Requests of members carry `consensus::Peer`.
    ///
    /// # Errors
    /// `Serve`.
    pub async fn serve(
        self,
        routes: Routes,
        on_mirror: impl Fn(MirrorConnection) + Send + Sync + 'static,
    ) -> Result<(), ListenerError> {
        let (hand_over, handed_over) = mpsc::channel(HANDED_OVER_MAX);
        let on_mirror = Arc::new(on_mirror);
        // Dropping this future drops the set and ends all its tasks.
        let mut accepting = JoinSet::new();
        for socket in self.sockets {
            let guest = Handshake {
                door: Arc::clone(&self.door),
                on_mirror: Arc::clone(&on_mirror),
                hand_over: hand_over.clone(),
            };
            accepting.spawn(accept_all(socket, guest));
        }
        drop(hand_over);
        let incoming = ReceiverStream::new(handed_over).map(Ok::<_, io::Error>);
        Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_MAX)
            .max_concurrent_streams(CALLS_MAX)
            .http2_keepalive_interval(Some(PING_EVERY))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .layer(PeerLayer)
            .add_routes(routes)
            .serve_with_incoming(incoming)
            .await?;
        Ok(())
    }
}

async fn accept_all<F>(socket: TcpListener, guest: Handshake<F>)
where
    F: Fn(MirrorConnection) + Send + Sync + 'static,
{
    let mut handshakes = JoinSet::new();
    loop {
        // Finished handshakes are collected when a new connection arrives; the budget limits their number.
        while handshakes.try_join_next().is_some() {}
        match socket.accept().await {
            Ok((stream, from)) if is_abandoned(&stream) => {
                guest.door.failures.note(from, ABANDONED)
            }
            Ok((stream, from)) => {
                // Without a free place the connection is closed unread, which costs nothing.
                if let Some(place) = guest.door.handshakes.take(from.ip()) {
                    handshakes.spawn(guest.clone().welcome(stream, from, place));
                } else {
                    guest
                        .door
                        .failures
                        .note(from, "too many concurrent handshakes");
                }
            }
            Err(error) => {
                warn!(%error, "could not accept a connection");
                tokio::time::sleep(ACCEPT_AGAIN).await;
            }
        }
    }
}

/// Whether the client has closed the connection. Hundreds of those queue up while a daemon is frozen or overloaded. Their handshakes would
/// take the budget and the processor from clients that still wait, which would then give up too.
fn is_abandoned(stream: &TcpStream) -> bool {
    let mut closed = [PollFd::new(stream, PollFlags::RDHUP)];
    poll(&mut closed, Some(&Timespec::default())) == Ok(1)
}

/// A connection during its handshake.
struct Handshake<F> {
    door: Arc<Door>,
    on_mirror: Arc<F>,
    hand_over: mpsc::Sender<GrpcConnection>,
}

impl<F> Clone for Handshake<F> {
    fn clone(&self) -> Self {
        Handshake {
            door: Arc::clone(&self.door),
            on_mirror: Arc::clone(&self.on_mirror),
            hand_over: self.hand_over.clone(),
        }
    }
}

impl<F: Fn(MirrorConnection)> Handshake<F> {
    async fn welcome(self, stream: TcpStream, from: SocketAddr, _place: BudgetTicket) {
        // This task may have waited behind other handshakes.
        if is_abandoned(&stream) {
            return self.door.failures.note(from, ABANDONED);
        }
        if let Err(error) = tune(&stream) {
            debug!(%from, %error, "connection closed during setup");
            return;
        }
        match timeout(HANDSHAKE_DEADLINE, self.door.acceptor.accept(stream)).await {
            Ok(Ok(stream)) => self.dispatch(stream, from),
            Ok(Err(error)) => self.door.failures.note(from, &error.to_string()),
            Err(_elapsed) => self.door.failures.note(from, "handshake took too long"),
        }
    }

    fn dispatch(&self, stream: TlsStream<TcpStream>, from: SocketAddr) {
        let (_, tls) = stream.get_ref();
        let shown = tls.peer_certificates().and_then(|chain| chain.first());
        let peer = shown.and_then(PeerIdentity::of);
        let protocol = tls.alpn_protocol().map(<[u8]>::to_vec);
        match (protocol.as_deref(), peer) {
            (Some(ALPN_MIRROR), Some(peer)) if !peer.is_restricted => {
                match MirrorConnection::new(stream, from, peer.server) {
                    Ok(connection) => (self.on_mirror)(connection),
                    Err(error) => debug!(%from, %error, "mirror stream closed during setup"),
                }
            }
            (Some(ALPN_GRPC), Some(peer)) => {
                self.give(GrpcConnection::of_member(stream, from, peer));
            }
            (Some(ALPN_GRPC), None) if shown_is_none(&stream) => {
                match self.door.strangers.take(from.ip()) {
                    Some(place) => self.give(GrpcConnection::of_stranger(stream, from, place)),
                    None => self
                        .door
                        .failures
                        .note(from, "too many connections without a certificate"),
                }
            }
            _ => self
                .door
                .failures
                .note(from, "no member certificate, or an unknown protocol"),
        }
    }

    fn give(&self, connection: GrpcConnection) {
        if self.hand_over.try_send(connection).is_err() {
            warn!("closed a connection: too many are waiting already");
        }
    }
}

/// True for a stranger, who shows no certificate. A verified certificate that names no member gets no access at all.
fn shown_is_none(stream: &TlsStream<TcpStream>) -> bool {
    stream.get_ref().1.peer_certificates().is_none()
}

/// Logs failed connections, without letting a flood of them fill the log.
#[derive(Debug)]
struct FailureLog {
    start: Instant,
    /// The earliest time of the next line, in milliseconds since `start`.
    next_ms: AtomicU64,
    unsaid: AtomicU64,
}

impl Default for FailureLog {
    fn default() -> Self {
        FailureLog {
            start: Instant::now(),
            next_ms: AtomicU64::new(0),
            unsaid: AtomicU64::new(0),
        }
    }
}

impl FailureLog {
    fn note(&self, from: SocketAddr, why: &str) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        let next = self.next_ms.load(Ordering::Relaxed);
        let after = now.saturating_add(LOG_EVERY.as_millis() as u64);
        let may_write = now >= next
            && self
                .next_ms
                .compare_exchange(next, after, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        if may_write {
            let unsaid = self.unsaid.swap(0, Ordering::Relaxed);
            info!(%from, why, unsaid, "connection refused");
        } else {
            self.unsaid.fetch_add(1, Ordering::Relaxed);
        }
    }
}
