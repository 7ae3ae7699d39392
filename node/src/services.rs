//! The gRPC services of this daemon: [`ClusterService`] and [`ModuleService`] for people, [`PeerService`] for other servers.
//!
//! A call first looks up the members and modules that the caller named (`lookup.rs`). A verb that changes the cluster state makes
//! its commands in `change.rs`, which also does the dry run. A verb that another server must run gets there through `reach.rs`.

mod access;
mod agents;
mod arguments;
mod asking;
mod caller;
mod change;
mod cluster;
mod configuring;
mod control;
mod difference;
mod discarding;
mod disk_threads;
mod diverged;
mod errd;
mod expecting;
mod explain;
mod facts;
mod farm;
mod farm_commands;
mod farm_risks;
mod force;
mod former_copies;
mod health;
mod installing;
mod joining;
mod log;
mod lookup;
mod members;
mod module;
mod module_leases;
mod observer;
mod once_only;
mod peer;
mod placing;
mod planning;
mod preflight;
mod progress;
mod reach;
mod refusal;
mod renumbering;
mod state;
mod stopping;
#[cfg(test)]
pub(crate) mod story;
mod switching;
mod tiebreaker;
mod verifying;
mod waiting;
mod watched;

pub use self::cluster::ClusterService;
pub use self::module::ModuleService;
pub use self::peer::PeerService;
pub use health::serve_health;
pub use refusal::Refusal;

use std::sync::Arc;

use api::peer::v1::reporter_server::ReporterServer;
use tonic::service::Routes;

use crate::daemon::Services;

/// All services, for the daemon to offer.
pub const ALL: Services = Services {
    for_operators: |daemon| {
        Routes::new(ClusterService::new(Arc::clone(daemon)).server())
            .add_service(ModuleService::new(Arc::clone(daemon)).server())
            .add_service(farm::FarmService::server(Arc::clone(daemon)))
            .add_service(observer::ObserverService::server(Arc::clone(daemon)))
    },
    for_members: |daemon, member, security| {
        let peer = PeerService::new(Arc::clone(daemon), Arc::clone(member), Arc::clone(security));
        member
            .consensus
            .routes()
            .add_service(ReporterServer::new(peer.clone()))
            .add_service(peer.server())
    },
    ask_server: state::ask_server,
    with_console: access::with_console,
};
