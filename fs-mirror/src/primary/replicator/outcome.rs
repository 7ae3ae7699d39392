//! The reasons that end, refuse or delay a session, for the node.

use std::io;
use std::time::Duration;

use crate::Epoch;
use crate::primary::replicator::window::NotInFlight;
use crate::stream::link::LinkError;
use crate::stream::wire::{RefusalReason, WireError};

/// Events that the node must handle.
#[derive(Debug)]
pub enum ReplicatorEvent {
    /// A session is over. Sent once per session. While the record names the peer, waiting requests go on waiting.
    SessionLost {
        /// The session.
        session: u64,
        /// Why.
        cause: LossCause,
    },
    /// Nothing is heard over the link. Another link may work ([`crate::primary::replicator::Replicator::resume`]). Sent again while the
    /// silence lasts.
    LinkQuiet {
        /// The session.
        session: u64,
    },
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub enum LossCause {
    /// Nothing was heard of the peer.
    #[error("the secondary did not respond for {silent:?}")]
    Silent {
        /// For how long.
        silent: Duration,
    },
    /// The peer is alive but does not apply a change.
    #[error("the secondary has not acknowledged change {seq} for {limit:?}")]
    TooSlow {
        /// The change.
        seq: u64,
        /// The limit.
        limit: Duration,
    },
    /// The peer is alive but does not take what is sent.
    #[error("sending to the secondary took longer than {limit:?}")]
    NotReading {
        /// The limit.
        limit: Duration,
    },
    /// The peer could not apply a change: its copy leaves the in-sync set (R11).
    #[error("the secondary could not apply change {seq}: {}", io::Error::from_raw_os_error(*errno))]
    Refused {
        /// The change.
        seq: u64,
        /// Why, as in `errno(3)`.
        errno: i32,
    },
    /// The connection failed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The peer acknowledged a change that is not in flight.
    #[error("the secondary violated the protocol")]
    Acknowledgement(#[from] NotInFlight),
    /// The peer answers in a later epoch: this server is not the primary any more.
    #[error("the secondary is at epoch {theirs}, ours is {ours}")]
    NewerEpoch {
        /// Epoch of the frame.
        theirs: Epoch,
        /// Ours.
        ours: Epoch,
    },
    /// The file system could not name a change to the secondary.
    #[error("{0}")]
    Abandoned(&'static str),
    /// The peer would not go on over another link.
    #[error("the secondary did not accept another link: {0}")]
    NotResumed(RefusalReason),
    /// The link was silent, and no other one could be used in its place.
    #[error(
        "the link to the secondary stopped responding, and the session could not continue over another one: {0}"
    )]
    NotMoved(String),
    /// We ended it.
    #[error("the primary closed the session")]
    Ended,
}

impl From<WireError> for LossCause {
    fn from(error: WireError) -> LossCause {
        LossCause::Link(error.into())
    }
}

/// Why a session did not begin.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// Another one runs or is beginning.
    #[error("session {session} is still running")]
    Busy {
        /// Its number; 0 when it is only beginning.
        session: u64,
    },
    /// The session that should go on over another link is over.
    #[error("session {session} is not running")]
    NotRunning {
        /// Its number.
        session: u64,
    },
    /// The greeting's epoch is not ours.
    #[error("greeting of epoch {given}, the record is at {current}")]
    StaleEpoch {
        /// In the greeting.
        given: Epoch,
        /// Ours.
        current: Epoch,
    },
    /// Session numbers only grow.
    #[error("session {given} is not newer than {last}")]
    SessionNotNew {
        /// In the greeting.
        given: u64,
        /// The last one used.
        last: u64,
    },
    /// A session in sync was asked for and the copies may differ: attach with a resync.
    #[error("the copies may differ: the session must resync")]
    Diverged,
    /// The record still counts the peer, although changes that were answered may have been lost with the last session.
    #[error(
        "the secondary may be missing queued changes: the cluster state must mark it out of date first"
    )]
    NotDropped,
    /// This server may not serve any more.
    #[error("this server is not primary any more")]
    Fenced,
    /// The peer refused the session.
    #[error("the secondary refused: {0}")]
    Refused(RefusalReason),
    /// The connection failed.
    #[error("greet the secondary")]
    Link(#[from] LinkError),
    /// The system gives no thread.
    #[error("start a thread for the session")]
    Thread(#[source] io::Error),
}

/// Why the addition of the peer must not be proposed, or a wait ended without success.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WaitError {
    /// No session runs, or it ended meanwhile.
    #[error("no session with the secondary")]
    NoSession,
    /// Not everything was acknowledged in time.
    #[error("the secondary did not acknowledge everything within {waited:?}")]
    TimedOut {
        /// How long we waited.
        waited: Duration,
    },
}

/// The record is older than the one in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("record of epoch {given}, the current one is {current}")]
pub struct StaleRecord {
    /// Epoch of the record.
    pub given: Epoch,
    /// Epoch in force.
    pub current: Epoch,
}

/// Called with no lock held, from any thread; must not block.
pub type EventSink = Box<dyn Fn(ReplicatorEvent) + Send + Sync>;
