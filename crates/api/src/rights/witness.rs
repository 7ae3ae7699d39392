//! The calls of a restricted witness. Both lists name what is open, so a new call is closed until somebody adds it here.

/// What a server accepts from it. `consensus` also checks the content of entries and proposals, which it cannot do for a snapshot.
pub const TO_SERVERS: &[&str] = &[
    "/sidekick.consensus.v1.Raft/AppendEntries",
    "/sidekick.consensus.v1.Raft/Vote",
    "/sidekick.consensus.v1.Raft/PreVote",
    "/sidekick.consensus.v1.Raft/TransferLeader",
    "/sidekick.consensus.v1.Heartbeats/Exchange",
    "/sidekick.consensus.v1.Proposals/Propose",
    "/sidekick.consensus.v1.Proposals/ReadIndex",
    "/sidekick.peer.v1.Peer/Recall",
    "/sidekick.peer.v1.Peer/PermitRejoin",
    "/sidekick.peer.v1.Peer/Renew",
    "/sidekick.peer.v1.Reporter/ReadClock",
];

/// What its own daemon accepts from `skcli`. This list only makes the refusals clear, because root there can replace the daemon.
pub const FROM_OPERATORS: &[&str] = &[
    "/sidekick.admin.v1.Cluster/State",
    "/sidekick.admin.v1.Cluster/StateWithVersions",
    "/sidekick.admin.v1.Cluster/Events",
    "/sidekick.admin.v1.Cluster/Init",
    "/sidekick.admin.v1.Cluster/Join",
    "/sidekick.admin.v1.Cluster/Leave",
    "/sidekick.admin.v1.Cluster/Renew",
    "/sidekick.admin.v1.Cluster/Set",
    "/sidekick.admin.v1.Maintenance/BeginPackageUpdate",
];
