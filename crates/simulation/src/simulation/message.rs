//! The messages between members.

use std::sync::Arc;

use consensus::liveness::{BootTime, RunTime, Stance};
use consensus::state::{Epoch, Incarnation, Proposal};

use super::raft;

/// Position of a member; its number in the cluster is one more.
pub(super) type Place = usize;

/// Which connection a message travels on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    /// Heartbeats and their answers.
    Beats,
    /// Raft and proposals.
    Control,
    /// The stream of a module.
    Mirror,
}

/// The connection that a message needs, as a firewall sees it. A member keeps the first three open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    Beats,
    Raft,
    Proposals,
    /// That of an attached stream.
    Stream,
    /// One that is opened for this call.
    New,
}

#[derive(Debug, Clone)]
pub(super) enum Message {
    Beat(Beat),
    BeatAnswer {
        lan: usize,
        sent: BootTime,
        lease_ns: Option<u64>,
        /// How far the voter knows the run of the sender.
        known: RunTime,
    },
    Raft(raft::RaftMessage),
    /// The server of a pair has started, and asks for the stance of the other.
    Recall {
        asked: BootTime,
    },
    Recalled {
        asked: BootTime,
    },
    /// A call between the servers of a pair, or the answer to a call of the run `to_run`.
    InPair {
        stance: Stance,
        to_run: Option<Incarnation>,
        message: Box<Message>,
    },
    /// Goes to the presumed leader, which may relay it once.
    Propose {
        id: u64,
        origin: Place,
        is_relayed: bool,
        proposal: Arc<Proposal>,
    },
    /// `is_decided`: committed and applied, or refused. Otherwise the answering member does not lead, and kept nothing.
    Answered {
        id: u64,
        is_decided: bool,
    },
    Mirror {
        module: usize,
        session: u64,
        mirror: Mirror,
    },
}

/// A heartbeat.
#[derive(Debug, Clone, Copy)]
pub(super) struct Beat {
    pub(super) incarnation: Incarnation,
    pub(super) sent: BootTime,
    pub(super) applied: u64,
    pub(super) lan: usize,
    /// The members that the sender hears, one bit for each place.
    pub(super) hears: u8,
}

/// On the stream of a module.
#[derive(Debug, Clone)]
pub(super) enum Mirror {
    Hello {
        epoch: Epoch,
        is_identical: bool,
    },
    HelloAnswer {
        is_accepted: bool,
    },
    Frame {
        seq: u64,
        epoch: Epoch,
        payload: Payload,
    },
    /// Acknowledges every frame up to `seq`.
    Ack {
        seq: u64,
    },
}

#[derive(Debug, Clone)]
pub(super) enum Payload {
    Ping,
    Write(u32),
    /// A part of the tree as it stands at the primary.
    Part {
        part: u32,
        writes: Vec<u32>,
    },
    /// Acknowledged when everything before it is on disk.
    Barrier,
}

impl Message {
    pub(super) fn channel(&self) -> Channel {
        match self {
            Self::Beat(_) | Self::BeatAnswer { .. } => Channel::Beats,
            Self::Raft(_) | Self::Propose { .. } | Self::Answered { .. } => Channel::Control,
            Self::Recall { .. } | Self::Recalled { .. } => Channel::Control,
            Self::Mirror { .. } => Channel::Mirror,
            Self::InPair { message, .. } => message.channel(),
        }
    }

    pub(super) fn connection(&self) -> Connection {
        match self {
            Self::Beat(_) | Self::BeatAnswer { .. } => Connection::Beats,
            Self::Raft(_) => Connection::Raft,
            Self::Propose { .. } | Self::Answered { .. } => Connection::Proposals,
            Self::Recall { .. } | Self::Recalled { .. } => Connection::New,
            Self::Mirror { mirror, .. } => match mirror {
                Mirror::Hello { .. } | Mirror::HelloAnswer { .. } => Connection::New,
                Mirror::Frame { .. } | Mirror::Ack { .. } => Connection::Stream,
            },
            Self::InPair { message, .. } => message.connection(),
        }
    }

    pub(super) fn is_answer(&self) -> bool {
        use raft::RaftMessage::{AppendAnswer, PreVoteAnswer, VoteAnswer};
        matches!(
            self,
            Self::BeatAnswer { .. }
                | Self::Recalled { .. }
                | Self::Answered { .. }
                | Self::InPair {
                    to_run: Some(_),
                    ..
                }
                | Self::Mirror {
                    mirror: Mirror::HelloAnswer { .. } | Mirror::Ack { .. },
                    ..
                }
                | Self::Raft(PreVoteAnswer { .. } | VoteAnswer { .. } | AppendAnswer { .. })
        )
    }
}
