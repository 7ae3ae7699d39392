//! The gRPC services of this daemon: [`ClusterService`] and [`ModuleService`] for people, [`PeerService`] for other servers.
//!
//! A call first looks up the members and modules that the caller named (`lookup.rs`). A verb that changes the cluster state makes
//! its commands in `change.rs`, which also does the dry run. A verb that another server must run gets there through `reach.rs`.

mod agents;
mod arguments;
mod caller;
mod change;
mod cluster;
mod configuring;
mod control;
mod difference;
mod discarding;
mod diverged;
mod errd;
mod explain;
mod force;
mod joining;
mod log;
mod lookup;
mod members;
mod module;
mod module_leases;
mod once_only;
mod peer;
mod placing;
mod preflight;
mod reach;
mod refusal;
mod state;
mod stopping;
#[cfg(test)]
pub(crate) mod story;
mod switching;
mod waiting;
mod watched;

pub use self::cluster::ClusterService;
pub use self::module::ModuleService;
pub use self::peer::PeerService;
pub use refusal::Refusal;
pub(crate) use state::ask_server;
