//! A server that has joined after a module was installed may have the application's default settings, which could serve an empty database
//! or admit anybody. With `follow="on"` it receives the data, but starts no application before it is matched.

use api::alerts::Kind;
use consensus::state::{ClusterState, MirrorRecord, ServerId};
use module::Configuration;

use crate::troubles::{acceptances, test_results_of};

/// When `server` joined the cluster, if that was after the installation of the module.
pub fn joined_late(state: &ClusterState, record: &MirrorRecord, server: ServerId) -> Option<i64> {
    let (entry, at_unix_ms) = *state.facts.joined.get(&server)?;
    at_unix_ms
        .try_into()
        .ok()
        .filter(|_| entry > record.installation)
}

/// Whether `server` has joined late, and has neither been matched nor served since.
pub fn is_unmatched(state: &ClusterState, record: &MirrorRecord, server: ServerId) -> bool {
    joined_late(state, record, server).is_some()
        && !test_results_of(state, record.installation)
            .matched
            .contains(&server.0)
}

/// Whether `server` must not start the application. Accepting the finding permits it, because the other server may be lost.
pub fn is_held(
    state: &ClusterState,
    record: &MirrorRecord,
    configuration: &Configuration,
    server: ServerId,
) -> bool {
    let is_accepted = || {
        let id = format!(
            "{}:{}:{}",
            Kind::Unmatched.name(),
            record.name,
            state.name_of(server)
        );
        acceptances(state)
            .iter()
            .any(|it| it.id == id && it.names == server.0.to_string())
    };
    configuration.matching.follows && is_unmatched(state, record, server) && !is_accepted()
}
