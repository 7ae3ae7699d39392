//! The gRPC services of this daemon: [`ClusterService`] and [`ModuleService`] for people, [`PeerService`] for other servers.
//!
//! `cluster`, `module` and `farm` have the verbs of `skcli` under their names, and `rpc` what all verbs share. `observer` and `access`
//! serve the console, and `health` outside balancers.

mod access;
mod cluster;
mod farm;
mod health;
mod module;
mod observer;
mod peer;
mod restriction;
mod rpc;
#[cfg(test)]
#[path = "../../crates/node-core/src/story.rs"]
pub(crate) mod story;

pub use self::cluster::ClusterService;
pub use self::module::ModuleService;
pub use self::peer::PeerService;
pub use health::serve_health;
pub use rpc::refusal::Refusal;

use std::sync::Arc;

use api::peer::v1::reporter_server::ReporterServer;
use tonic::service::Routes;

use crate::daemon::Services;

/// All services, for the daemon to offer.
pub const ALL: Services = Services {
    for_operators: |daemon| {
        tokio::spawn(cluster::rejoin::run(Arc::clone(daemon)));
        Routes::new(ClusterService::new(Arc::clone(daemon)).server())
            .add_service(ModuleService::new(Arc::clone(daemon)).server())
            .add_service(farm::FarmService::server(Arc::clone(daemon)))
            .add_service(module::protection::ProtectionService::server(Arc::clone(
                daemon,
            )))
            .add_service(module::maintenance::MaintenanceService::server(Arc::clone(
                daemon,
            )))
            .add_service(observer::ObserverService::server(Arc::clone(daemon)))
    },
    for_members: |daemon, member, security| {
        let peer = PeerService::new(Arc::clone(daemon), Arc::clone(member), Arc::clone(security));
        member
            .consensus
            .routes()
            .add_service(
                ReporterServer::new(peer.clone())
                    .max_decoding_message_size(protect::task::BYTES_MAX),
            )
            .add_service(peer.server())
    },
    ask_server: module::status::state::ask_server,
    check_start: module::control::boot_start::checker,
    with_console: access::with_console,
};
