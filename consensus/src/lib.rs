//! `consensus`: the members of the cluster, and the role of each server in each module.
//!
//! One Raft group replicates the [`state::ClusterState`]; its `apply` alone decides roles (rule R1). Servers exchange heartbeats with the
//! voters, hold leases by majority, and count as down when a majority declares them (rule R7). The node uses all of it through
//! [`Consensus`], provides the connections ([`Dialer`]) and mounts [`Consensus::routes`] in its listener.
//!
//! * [`state`] and [`liveness`] are pure: no socket, clock or task.
//! * `raft` and `liveness_shell` are their shells.
//!
//! **Invariant:** nothing outside `raft` and this crate's handle names openraft; nothing here names sled.

mod admission;
mod clock;
mod handle;
mod heard;
pub mod liveness;
mod liveness_shell;
mod position;
pub mod precedence;
mod raft;
pub mod state;
pub mod untrusted;

pub use clock::{now as boot_time, unix_ms};
pub use handle::{
    BootstrapError, Consensus, Options, SeizeError, StartError, Status, ThirdVoteStatus,
};
pub use liveness_shell::{Arbiter, Lease, Pulse};
pub use position::LogPosition;
pub use raft::dial::{BoxStream, Dialer, Stream};
pub use raft::guard::Peer;
pub use raft::leadership::better_leader;
pub use raft::machine::Applied;
pub use raft::proposals::{ProposeError, ReadError};
pub use raft::trust::{Restricted, Trust};
pub use store::{BindError, OpenError, StoreHistory};

/// The messages of a forwarded proposal, for the tests of this package.
#[doc(hidden)]
pub mod wire {
    pub use crate::proto::ProposeRequest;
    pub use crate::proto::proposals_client::ProposalsClient;
    pub use crate::raft::codec::{DecodeError, decode, encode};
    pub use crate::raft::proposals::Attempt;
    pub use crate::raft::types::Outcome;
}

#[expect(unreachable_pub, missing_docs, reason = "generated code")]
pub(crate) mod proto {
    tonic::include_proto!("sidekick.consensus.v1");
}
