//! Connections to other members; each one is verified to reach the right member.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream as BlockingStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use consensus::liveness::Timing;
use consensus::state::ServerId;
use consensus::{BoxStream, Dialer};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::future::select_ok;
use futures_util::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::RwLock;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::accept::HANDSHAKE_DEADLINE;
use super::bind::{SEGMENT_BYTES_MAX, tune};
use super::dial_error::DialError;
use crate::{
    ALPN_GRPC, ALPN_MIRROR, JoinToken, PeerIdentity, Security, join_config, sha256, stranger_config,
};

/// On a LAN, a running machine answers within a millisecond.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// The handshake is computation on two machines that may be busy.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// The head start of each LAN before the next one. The first LAN is used while it works, and costs only this time when it is down.
const HEAD_START: Duration = Duration::from_millis(50);
/// The further head start of a LAN whose handshake is running. A second one would only add load to a busy member.
const HANDSHAKE_HEAD_START: Duration = Duration::from_millis(300);
const PING_EVERY: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// Dials members of the cluster.
pub struct MemberDialer {
    security: Arc<Security>,
    own: Arc<ArcSwap<Vec<SocketAddr>>>,
    /// New addresses of members that the cluster state does not have yet.
    moved: Arc<Mutex<BTreeMap<ServerId, Vec<SocketAddr>>>>,
    is_held_back: AtomicBool,
    /// The handshake limit of a call.
    call_handshake: Duration,
}

impl MemberDialer {
    /// Dials from `own`, the addresses of this member; the position is the number of the LAN.
    #[must_use]
    pub fn new(security: Arc<Security>, own: Vec<SocketAddr>) -> MemberDialer {
        MemberDialer {
            security,
            own: Arc::new(ArcSwap::from_pointee(own)),
            moved: Arc::default(),
            is_held_back: AtomicBool::new(false),
            call_handshake: HANDSHAKE_TIMEOUT,
        }
    }

    /// Gives the handshakes of calls more time with a long lease.
    #[must_use]
    pub fn with_lease(mut self, lease_ms: u64) -> MemberDialer {
        self.call_handshake = HANDSHAKE_TIMEOUT * Timing::new(lease_ms).patience();
        self
    }

    /// Dials from other addresses from now on.
    pub fn set_own(&self, own: Vec<SocketAddr>) {
        self.own.store(Arc::new(own));
    }

    /// While this is set, it opens no connection for Raft, heartbeats or a mirror, because this member may be a clone (R19).
    pub fn hold_back(&self, is_held_back: bool) {
        self.is_held_back.store(is_held_back, Ordering::SeqCst);
    }

    fn check_not_held_back(&self, peer: ServerId) -> io::Result<()> {
        if self.is_held_back.load(Ordering::SeqCst) {
            let why = format!("server {peer} has not responded since this daemon started");
            return Err(io::Error::new(io::ErrorKind::NotConnected, why));
        }
        Ok(())
    }

    /// The addresses that it dials from.
    #[must_use]
    pub fn own(&self) -> Vec<SocketAddr> {
        self.own.load().to_vec()
    }

    /// Looks for `peer` at these addresses as well as at those that callers name.
    pub fn also_try(&self, peer: ServerId, addresses: Vec<SocketAddr>) {
        self.moved.lock().insert(peer, addresses);
    }

    /// Ends `also_try` for the members whose addresses `are_recorded`.
    pub fn forget_moves(&self, are_recorded: impl Fn(ServerId, &[SocketAddr]) -> bool) {
        self.moved
            .lock()
            .retain(|peer, addresses| !are_recorded(*peer, addresses));
    }

    /// Opens the stream of a mirror to `peer`, over the LAN that answers first; `preferred_lan` has a head start.
    /// The returned socket blocks, and the handshake is complete.
    ///
    /// # Errors
    /// A [`DialError`] inside, that of the address that failed last.
    pub async fn dial_mirror(
        &self,
        peer: ServerId,
        addresses: &[SocketAddr],
        preferred_lan: usize,
    ) -> io::Result<(BlockingStream, ClientConnection)> {
        self.check_not_held_back(peer)?;
        let stream = self
            .dial_any(peer, addresses, preferred_lan, ALPN_MIRROR)
            .await?;
        let (socket, tls) = stream.into_inner();
        let socket = socket.into_std()?;
        socket.set_nonblocking(false)?;
        Ok((socket, tls))
    }

    /// A connected gRPC channel to `peer`; it reconnects when the connection is lost.
    ///
    /// # Errors
    /// The error of the address that failed last.
    pub fn channel<'a>(
        &'a self,
        peer: ServerId,
        addresses: &'a [SocketAddr],
    ) -> BoxFuture<'a, Result<Channel, DialError>> {
        // Boxed for a shorter build: it has many callers.
        Box::pin(self.open_channel(peer, addresses))
    }

    /// Like `channel`, but also accepts a newer member at that address, and returns the number of the one that it has reached. A member with
    /// an old state does not know that `peer` was replaced.
    ///
    /// # Errors
    /// As `channel`.
    pub async fn channel_or_successor(
        &self,
        peer: ServerId,
        addresses: &[SocketAddr],
    ) -> Result<(ServerId, Channel), DialError> {
        let result = self.channel(peer, addresses).await;
        if let Err(DialError::OtherServer { address, .. }) = result
            && let Some(successor) = chain_at(address)
                .await?
                .first()
                .and_then(|it| PeerIdentity::of(it))
                .filter(|it| it.server > peer)
        {
            return Ok((
                successor.server,
                self.channel(successor.server, addresses).await?,
            ));
        }
        Ok((peer, result?))
    }

    async fn open_channel(
        &self,
        peer: ServerId,
        addresses: &[SocketAddr],
    ) -> Result<Channel, DialError> {
        let first = self.dial_any(peer, addresses, 0, ALPN_GRPC).await?;
        let dialer = MemberDialer {
            security: Arc::clone(&self.security),
            own: Arc::clone(&self.own),
            moved: Arc::clone(&self.moved),
            is_held_back: AtomicBool::new(false),
            call_handshake: self.call_handshake,
        };
        let (dialer, known) = (Arc::new(dialer), Arc::new(addresses.to_vec()));
        over(first, move || {
            let (dialer, known) = (Arc::clone(&dialer), Arc::clone(&known));
            async move { dialer.dial_any(peer, &known, 0, ALPN_GRPC).await }
        })
        .await
    }

    async fn dial_any(
        &self,
        peer: ServerId,
        addresses: &[SocketAddr],
        preferred_lan: usize,
        protocol: &[u8],
    ) -> Result<TlsStream<TcpStream>, DialError> {
        let mut lans: Vec<usize> = (0..addresses.len()).collect();
        lans.sort_by_key(|lan| *lan != preferred_lan);
        let handshakes = &RwLock::new(());
        let mut dialling: FuturesUnordered<_> = (0u32..)
            .zip(lans)
            .map(async |(turn, lan)| {
                sleep(HEAD_START * turn).await;
                // A mirror has only a second to move to another LAN.
                let limit = if protocol == ALPN_MIRROR {
                    HANDSHAKE_TIMEOUT
                } else {
                    let _ = timeout(HANDSHAKE_HEAD_START, handshakes.write()).await;
                    self.call_handshake
                };
                self.dial_one(peer, lan, addresses[lan], protocol, limit, handshakes)
                    .await
            })
            .collect();
        let mut failure = DialError::NoAddress(peer);
        while let Some(dialled) = dialling.next().await {
            match dialled {
                Ok(stream) => return Ok(stream),
                Err(_) if matches!(failure, DialError::OtherServer { .. }) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Holds a read lock on `handshakes` during the handshake.
    async fn dial_one(
        &self,
        peer: ServerId,
        lan: usize,
        address: SocketAddr,
        protocol: &[u8],
        limit: Duration,
        handshakes: &RwLock<()>,
    ) -> Result<TlsStream<TcpStream>, DialError> {
        let moved = self
            .moved
            .lock()
            .get(&peer)
            .and_then(|to| to.get(lan).or(to.first()).copied());
        let dial = |address| {
            Box::pin(async move {
                let stream = connect(address, self.own.load().get(lan).copied()).await?;
                let _running = handshakes.try_read();
                let config = self.security.client_config(protocol);
                let name = self.security.member_name(peer);
                handshake(stream, address, config, name, limit).await
            })
        };
        let both = [address]
            .into_iter()
            .chain(moved.filter(|to| *to != address));
        let (stream, _slower) = select_ok(both.map(dial)).await?;
        Ok(stream)
    }
}

#[async_trait]
impl Dialer for MemberDialer {
    async fn dial(&self, peer: ServerId, lan: usize, address: SocketAddr) -> io::Result<BoxStream> {
        self.check_not_held_back(peer)?;
        // The caller has a shorter limit, which depends on the lease.
        let stream = self
            .dial_one(
                peer,
                lan,
                address,
                ALPN_GRPC,
                HANDSHAKE_DEADLINE,
                &RwLock::new(()),
            )
            .await?;
        Ok(Box::new(stream))
    }
}

/// A gRPC channel to the member at `contact`, of which this server knows only the token. Refuses every machine that is not a member of the
/// token's cluster.
///
/// # Errors
/// `OtherCluster`, among others.
pub async fn join_channel(contact: SocketAddr, token: &JoinToken) -> Result<Channel, DialError> {
    let config = join_config(token)?;
    let name = ServerName::try_from("any.sidekick").expect("a constant DNS name");
    let dial = move || {
        let (config, name) = (Arc::clone(&config), name.clone());
        async move {
            handshake(
                connect(contact, None).await?,
                contact,
                config,
                name,
                HANDSHAKE_TIMEOUT,
            )
            .await
        }
    };
    over(dial().await?, dial).await
}

/// The fingerprint of the authority that the member at `contact` shows. It proves nothing yet, and nothing is sent.
///
/// # Errors
/// No member answers there.
pub async fn authority_at(contact: SocketAddr) -> Result<[u8; 32], DialError> {
    let authority = chain_at(contact)
        .await?
        .get(1)
        .map(|certificate| sha256(certificate));
    authority.ok_or(DialError::OtherCluster { address: contact })
}

/// The unverified certificates of the machine at `contact`.
async fn chain_at(contact: SocketAddr) -> Result<Vec<CertificateDer<'static>>, DialError> {
    let name = ServerName::try_from("any.sidekick").expect("a constant DNS name");
    let config = stranger_config(None)?;
    let stream = handshake(
        connect(contact, None).await?,
        contact,
        config,
        name,
        HANDSHAKE_TIMEOUT,
    )
    .await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    Ok(chain.to_vec())
}

/// A channel that uses an existing connection first, so that a failure to connect keeps its own error. It opens new ones when that is lost.
async fn over<D, F>(first: TlsStream<TcpStream>, dial: D) -> Result<Channel, DialError>
where
    D: Fn() -> F + Clone + Send + 'static,
    F: Future<Output = Result<TlsStream<TcpStream>, DialError>> + Send,
{
    let address = first.get_ref().0.peer_addr();
    let address = address.unwrap_or_else(|_| SocketAddr::from(([0; 4], 0)));
    let first = Arc::new(Mutex::new(Some(first)));
    let connector = service_fn(move |_uri| {
        let (first, dial) = (first.lock().take(), dial.clone());
        async move {
            let stream = match first {
                Some(stream) => stream,
                None => dial().await?,
            };
            Ok::<_, DialError>(TokioIo::new(stream))
        }
    });
    Endpoint::from_static("http://member.sidekick")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .connect_with_connector(connector)
        .await
        .map_err(|source| DialError::Http { address, source })
}

/// A TCP connection that leaves by the LAN of `own`. Otherwise the routing table could use one LAN for all connections, and a dead LAN
/// would go unnoticed. When this machine does not have that address, the routing table decides.
async fn connect(address: SocketAddr, own: Option<SocketAddr>) -> Result<TcpStream, DialError> {
    let failed = |source| DialError::Unreachable { address, source };
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }
    .map_err(failed)?;
    socket2::SockRef::from(&socket)
        .set_tcp_mss(SEGMENT_BYTES_MAX)
        .map_err(failed)?;
    let leaves_by =
        own.filter(|own| own.is_ipv4() == address.is_ipv4() && !own.ip().is_unspecified());
    if let Some(mut own) = leaves_by {
        own.set_port(0);
        match socket.bind(own) {
            Ok(()) => {}
            // The machine has a new address, or has lost this LAN. Connect all the same, because only the others can tell it its new
            // address.
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
            Err(error) => return Err(failed(error)),
        }
    }
    let stream = timeout(CONNECT_TIMEOUT, socket.connect(address))
        .await
        .map_err(|_elapsed| DialError::TimedOut {
            address,
            waited: CONNECT_TIMEOUT,
        })?
        .map_err(failed)?;
    tune(&stream).map_err(failed)?;
    Ok(stream)
}

async fn handshake(
    stream: TcpStream,
    address: SocketAddr,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    limit: Duration,
) -> Result<TlsStream<TcpStream>, DialError> {
    let expected = name.to_str().into_owned();
    timeout(limit, TlsConnector::from(config).connect(name, stream))
        .await
        .map_err(|_elapsed| DialError::TimedOut {
            address,
            waited: limit,
        })?
        .map_err(|source| DialError::from_handshake(address, &expected, source))
}
