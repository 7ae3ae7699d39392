//! Connects openraft to the rest: its log and snapshots are in `store`, its calls go over tonic, and the cluster state is its state
//! machine.
//!
//! Only this module uses `openraft::` names, because the API of openraft changes between pre-releases.

pub(crate) mod candidacy;
pub(crate) mod codec;
pub(crate) mod config;
pub(crate) mod dial;
pub(crate) mod flusher;
pub(crate) mod fork;
pub(crate) mod guard;
pub(crate) mod leadership;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod proposals;
pub(crate) mod recent;
pub(crate) mod service;
pub(crate) mod third_voter;
pub(crate) mod trust;
pub(crate) mod types;
pub(crate) mod wire;

#[cfg(test)]
mod conformance;
