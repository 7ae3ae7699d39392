//! Connections to other members: their addresses, the LAN that answers, and one connection per purpose.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::machine::Applied;
use crate::heard::Heard;
use crate::liveness::Timing;
use crate::state::ServerId;

/// The time limit for one connection, including TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// The head start of a better LAN before the next one is tried beside it, because a dead LAN must not delay an election.
const STAGGER: Duration = Duration::from_millis(60);
/// Least time between a failure to connect and the next attempt.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Failures to connect that are further apart than this are unrelated. It exceeds the pauses of Raft and of repeated proposals.
const FAILURE_GAP: Duration = Duration::from_secs(3);

/// A connection whose pings are not answered is closed. Calls on it fail then, and the next call dials again. Without this, a call to a
/// member that lost power hangs until TCP gives up.
const PING_INTERVAL: Duration = Duration::from_millis(300);
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two checks whether calls should leave a connection.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a connection and the answer to a ping may take.
#[derive(Clone, Copy)]
pub(crate) struct TimeLimits {
    pub(crate) connect: Duration,
    pub(crate) ping: Duration,
    /// The silence after which a ping is sent.
    pub(crate) idle: Duration,
}

impl TimeLimits {
    pub(crate) fn of(profile: Timing) -> TimeLimits {
        TimeLimits {
            connect: CONNECT_TIMEOUT * profile.connect_factor(),
            ping: PING_TIMEOUT * profile.patience(),
            idle: PING_INTERVAL * profile.patience(),
        }
    }
}

/// A connected, authenticated byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Any [`Stream`].
pub type BoxStream = Box<dyn Stream>;

/// Opens connections to members. The node implements it with TLS.
#[async_trait]
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `peer` at `address`, its address on LAN number `lan`. Small messages must not be delayed (`TCP_NODELAY`).
    ///
    /// # Errors
    /// No machine answers there, or another one than `peer`.
    async fn dial(&self, peer: ServerId, lan: usize, address: SocketAddr) -> io::Result<BoxStream>;
}

/// The purpose of a connection. One stream blocks all others on its connection, so each purpose has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Log entries, snapshots.
    Replication,
    /// Votes and Raft's own heartbeats, which must pass while a snapshot is sent.
    Leadership,
    /// Proposals and reads forwarded to the leader.
    Proposals,
}

/// Why there is no connection to a member.
#[derive(Debug, Clone, Error)]
pub(crate) enum ConnectError {
    /// The member is neither in the applied state nor among those known from the start.
    #[error("no address is known for server {0}")]
    Unknown(ServerId),
    /// The member answers on no LAN.
    #[error("server {peer} does not respond on any of its addresses")]
    Unreachable {
        /// The member.
        peer: ServerId,
        /// The last error.
        #[source]
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The other member says that this one was removed from the cluster for good.
    #[error("server {by} reports that this member was removed from the cluster")]
    Removed {
        /// The other member.
        by: ServerId,
    },
    /// The last attempt has just failed.
    #[error("server {0} did not respond a moment ago")]
    TriedJustNow(ServerId),
}

/// Addresses of members: from the applied state, or, before that has arrived, from the list known at the start.
pub(crate) struct AddressBook {
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) known: BTreeMap<ServerId, Vec<SocketAddr>>,
}

impl AddressBook {
    /// The addresses of `server`; the index is the LAN.
    pub(crate) fn addresses(&self, server: ServerId) -> Vec<SocketAddr> {
        let applied = self.applied.borrow();
        match applied.state.members.get(&server) {
            Some(member) => member.addresses.clone(),
            None => self.known.get(&server).cloned().unwrap_or_default(),
        }
    }
}

/// All connections of this member to others, for requests. Heartbeats have their own.
pub(crate) struct Links {
    dialer: Arc<dyn Dialer>,
    book: AddressBook,
    heard: Arc<Heard>,
    limits: TimeLimits,
    slots: Mutex<BTreeMap<(ServerId, Purpose), SharedSlot>>,
    /// The members to which the last attempt to connect has failed.
    failures: Mutex<BTreeMap<ServerId, Failures>>,
}

/// Consecutive failures to connect.
#[derive(Clone, Copy)]
struct Failures {
    first: Instant,
    last: Instant,
}

/// Locked while dialling, so that all callers that wait share one connection.
type SharedSlot = Arc<tokio::sync::Mutex<ConnectionSlot>>;

/// A connection, or the time of the last failure.
#[derive(Default)]
struct ConnectionSlot {
    connection: Option<Connection>,
    failed_at: Option<Instant>,
}

#[derive(Clone)]
struct Connection {
    lan: usize,
    address: SocketAddr,
    channel: Channel,
}

impl Links {
    pub(crate) fn new(
        dialer: Arc<dyn Dialer>,
        book: AddressBook,
        heard: Arc<Heard>,
        profile: Timing,
    ) -> Arc<Links> {
        Arc::new(Links {
            dialer,
            book,
            heard,
            limits: TimeLimits::of(profile),
            slots: Mutex::default(),
            failures: Mutex::default(),
        })
    }

    /// A connected channel to `peer`. Dialling goes on when the caller stops waiting, so that an impatient caller finds the connection
    /// ready the next time.
    pub(crate) async fn channel(
        self: &Arc<Self>,
        peer: ServerId,
        purpose: Purpose,
    ) -> Result<Channel, ConnectError> {
        let slot = self
            .slots
            .lock()
            .entry((peer, purpose))
            .or_default()
            .clone();
        if let Ok(slot) = slot.try_lock()
            && let Some(connection) = &slot.connection
            && self.is_usable(peer, connection)
        {
            return Ok(connection.channel.clone());
        }
        let links = self.clone();
        let asked_at = Instant::now();
        let dialling = tokio::spawn(async move {
            let mut slot = slot.lock().await;
            links.connect_slot(peer, &mut slot, asked_at).await
        });
        dialling.await.map_err(|error| ConnectError::Unreachable {
            peer,
            source: Arc::new(error),
        })?
    }

    /// The longest time for which every attempt to connect to one member has failed; zero if no such attempts continue.
    pub(crate) fn failing_for(&self) -> Duration {
        let failures = self.failures.lock();
        let current = failures
            .values()
            .filter(|run| run.last.elapsed() <= FAILURE_GAP);
        current
            .map(|run| run.last - run.first)
            .max()
            .unwrap_or_default()
    }

    fn note_failure(&self, peer: ServerId) {
        let (mut failures, now) = (self.failures.lock(), Instant::now());
        let earlier = failures
            .get(&peer)
            .filter(|run| now - run.last <= FAILURE_GAP);
        let first = earlier.map_or(now, |run| run.first);
        failures.insert(peer, Failures { first, last: now });
    }

    /// Forgets the connection after a call on it has failed; the next call dials again.
    pub(crate) fn forget(&self, peer: ServerId, purpose: Purpose) {
        let slot = self.slots.lock().get(&(peer, purpose)).cloned();
        // When another caller holds the slot, it is dialling, so there is nothing to forget.
        if let Some(slot) = slot
            && let Ok(mut slot) = slot.try_lock()
        {
            slot.connection = None;
        }
    }

    /// Returns when callers should stop waiting for answers of `peer` on the connection they use.
    pub(crate) async fn until_left(&self, peer: ServerId, purpose: Purpose) {
        let slot = self
            .slots
            .lock()
            .entry((peer, purpose))
            .or_default()
            .clone();
        loop {
            sleep(LOOK_INTERVAL).await;
            let slot = slot.lock().await;
            if !slot
                .connection
                .as_ref()
                .is_some_and(|connection| self.is_usable(peer, connection))
            {
                return;
            }
        }
    }

    /// False when the connection's address is not the member's any more, or when its LAN is silent while another is alive.
    fn is_usable(&self, peer: ServerId, connection: &Connection) -> bool {
        let addresses = self.book.addresses(peer);
        let is_current = addresses.get(connection.lan) == Some(&connection.address);
        let is_alive = |lan| self.heard.is_fresh(peer, lan);
        is_current && (is_alive(connection.lan) || !(0..addresses.len()).any(is_alive))
    }

    async fn connect_slot(
        &self,
        peer: ServerId,
        slot: &mut ConnectionSlot,
        asked_at: Instant,
    ) -> Result<Channel, ConnectError> {
        if let Some(connection) = slot
            .connection
            .take_if(|connection| self.is_usable(peer, connection))
        {
            let channel = connection.channel.clone();
            slot.connection = Some(connection);
            return Ok(channel);
        }
        if slot
            .failed_at
            .is_some_and(|at| at > asked_at || at.elapsed() < RETRY_AFTER)
        {
            return Err(ConnectError::TriedJustNow(peer));
        }
        let last_lan = slot.connection.take().map(|connection| connection.lan);
        match self.dial_lans(peer, last_lan).await {
            Ok(connection) => {
                self.failures.lock().remove(&peer);
                let channel = connection.channel.clone();
                *slot = ConnectionSlot {
                    connection: Some(connection),
                    failed_at: None,
                };
                Ok(channel)
            }
            Err(error) => {
                self.note_failure(peer);
                slot.failed_at = Some(Instant::now());
                Err(error)
            }
        }
    }

    /// Dials the LANs of `peer`, the most promising first and the others a little later. Takes the first that answers.
    async fn dial_lans(
        &self,
        peer: ServerId,
        last_lan: Option<usize>,
    ) -> Result<Connection, ConnectError> {
        let mut lans: Vec<_> = self.book.addresses(peer).into_iter().enumerate().collect();
        lans.sort_by_key(|(lan, _)| {
            (
                !self.heard.is_fresh(peer, *lan),
                Some(*lan) == last_lan,
                *lan,
            )
        });
        let mut attempts: FuturesUnordered<_> = (0_u32..)
            .zip(lans)
            .map(|(turn, (lan, address))| async move {
                sleep(STAGGER * turn).await;
                let channel = connect(self.dialer.clone(), peer, lan, address, self.limits).await?;
                Ok(Connection {
                    lan,
                    address,
                    channel,
                })
            })
            .collect();
        let mut failure = ConnectError::Unknown(peer);
        while let Some(outcome) = attempts.next().await {
            match outcome {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// A channel over one new connection of the dialer. It never reconnects by itself, because this file chooses the next LAN.
pub(crate) async fn connect(
    dialer: Arc<dyn Dialer>,
    peer: ServerId,
    lan: usize,
    address: SocketAddr,
    limits: TimeLimits,
) -> Result<Channel, ConnectError> {
    let unreachable = |source| ConnectError::Unreachable { peer, source };
    let dialling = timeout(limits.connect, dialer.dial(peer, lan, address));
    let stream = dialling
        .await
        .map_err(|error| unreachable(Arc::new(error)))?;
    let mut stream = Some(stream.map_err(|error| unreachable(Arc::new(error)))?);
    let connector = service_fn(move |_| {
        let stream = stream
            .take()
            .ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        async move { stream.map(TokioIo::new) }
    });
    // Nobody looks this name up: the connector already has its stream, and TLS has verified the member.
    let endpoint = Endpoint::from_static("http://member")
        .http2_keep_alive_interval(limits.idle)
        .keep_alive_timeout(limits.ping)
        .keep_alive_while_idle(true);
    endpoint
        .connect_with_connector(connector)
        .await
        .map_err(|error| unreachable(Arc::new(error)))
}
