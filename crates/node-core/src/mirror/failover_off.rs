//! Decides who may lead a module with `failover="off"`: the server that led it last, until an operator chooses another one.
//!
//! The cluster names a successor for every primary that is lost, and the record has no field that could forbid it: a member of the first
//! release would not read one. So the successor gives the role back without having led. That leaves both copies in the in-sync set, and the
//! former primary leads again when it returns.

use consensus::state::{ClusterState, MirrorRecord, ServerId};

/// True when an operator has made `me` the primary of `record`.
pub fn is_chosen(state: &ClusterState, record: &MirrorRecord, me: ServerId) -> bool {
    let choice = state
        .facts
        .module(&record.name)
        .and_then(|it| it.last_choice);
    record.primary == Some(me) && choice == Some(record.last_cause)
}
