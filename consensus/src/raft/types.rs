//! The types for openraft.

use bytes::Bytes;
use openraft::EmptyNode;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};

use crate::position::LogPosition;
use crate::state::{Accepted, Proposal, Rejection};

openraft::declare_raft_types!(
    /// One Raft group for the cluster. The cluster state holds the addresses, not the Raft configuration, so that a server can get a new
    /// address without a membership change.
    pub(crate) TypeConfig:
        D = Record,
        R = Outcome,
        NodeId = u64,
        Node = EmptyNode,
        // One leader per term. The advanced default allows several, which would make the log harder to read.
        LeaderId = leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;
/// A snapshot is the encoded cluster state: small enough to be handled whole.
pub(crate) type SnapshotData = Vec<u8>;
pub(crate) type Raft = openraft::Raft<TypeConfig, super::machine::Machine>;

/// The position of an entry in our own type; `None` is before the first.
pub(crate) fn position_of(log_id: Option<LogId>) -> LogPosition {
    log_id.map_or_else(LogPosition::default, |log_id| LogPosition {
        term: log_id.leader_id.term,
        index: log_id.index,
    })
}

/// The content of a log entry. A restricted witness also keeps its signature, which is stored and sent apart from it.
#[derive(Debug, Clone, Serialize, Deserialize, derive_more::Display)]
#[display("{_0:?}")]
pub(crate) struct Record(pub(crate) Proposal, #[serde(skip)] pub(crate) Bytes);

impl Record {
    pub(crate) fn unsigned(proposal: Proposal) -> Record {
        Record(proposal, Bytes::new())
    }
}

/// The result of applying an entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome(pub Result<Accepted, Rejection>);
