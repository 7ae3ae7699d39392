//! The `Protection` service: applications that were installed without Sidekick.
//!
//! The crate `protect` reads and changes the servers. Each kind of workload makes a proposal here, which the crate `operations` carries out.

mod adding;
mod adjustment;
pub(in crate::services) mod containers;
mod copying;
mod coverage;
mod farm_matching;
pub(in crate::services) mod following;
pub(in crate::services) mod host_settings;
pub(in crate::services) mod logins;
mod matching;
mod proposal;
mod protecting;
pub(in crate::services) mod replacement;
pub(in crate::services) mod rollout;
mod saved;
mod site;
pub(in crate::services) mod unblocking;
mod unprotecting;

use std::sync::Arc;

use api::v1::protection_server::{Protection, ProtectionServer};
use api::v1::{
    AddPathsRequest, ChangeReply, CoverageRequest, CoverageView, ListServicesRequest, MatchRequest,
    ModuleRequest, ProtectReply, ProtectRequest, RestoreFilesRequest, SavedRequest, SavedView,
    ServiceView, ServicesView, UnprotectRequest,
};
use protect::discovery::ListServices;
use tonic::{Request, Response, Status};

use self::proposal::{farms, guests, mirrors, systems};
use crate::daemon::Daemon;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

pub(crate) struct ProtectionService {
    daemon: Arc<Daemon>,
}

impl ProtectionService {
    pub(crate) fn server(daemon: Arc<Daemon>) -> ProtectionServer<Self> {
        daemon.spawn_for_server(task::resume(daemon.paths.root().to_owned()));
        daemon.spawn_for_server(task::keep_recovering_copies(daemon.paths.root().to_owned()));
        daemon.spawn_for_server(site::keep_resuming(Arc::clone(&daemon)));
        ProtectionServer::new(Self { daemon })
    }

    /// Runs `work` to its end, even if the caller disconnects.
    async fn detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let (turn, work) = (site::TURN.lock().await, Box::pin(work));
        Ok(Response::new(
            super::maintenance::detached(async move { (work.await, turn).0 }).await?,
        ))
    }
}

#[tonic::async_trait]
impl Protection for ProtectionService {
    async fn list_services(
        &self,
        _: Request<ListServicesRequest>,
    ) -> Result<Response<ServicesView>, Status> {
        const WHAT: &str = "the services were not listed";
        let member = require_member(&self.daemon, WHAT)?;
        let services = task::run(&member, member.id(), WHAT, ListServices)
            .await?
            .into_iter();
        let services = services.map(|it| ServiceView {
            unit: it.unit,
            description: it.description,
            ports: it.ports.into_iter().map(u32::from).collect(),
        });
        Ok(Response::new(ServicesView {
            server: member.name().to_string(),
            services: services.collect(),
            guests: guests::list(&member).await,
            projects: containers::list(&member).await,
        }))
    }

    async fn coverage(
        &self,
        request: Request<CoverageRequest>,
    ) -> Result<Response<CoverageView>, Status> {
        Ok(Response::new(
            coverage::show(&self.daemon, &request.get_ref().module).await?,
        ))
    }

    async fn list_saved(
        &self,
        request: Request<SavedRequest>,
    ) -> Result<Response<SavedView>, Status> {
        Ok(Response::new(
            saved::list(&self.daemon, request.get_ref()).await?,
        ))
    }

    async fn restore_files(
        &self,
        request: Request<RestoreFilesRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let daemon = Arc::clone(&self.daemon);
        self.detached(async move { saved::restore(&daemon, request.into_inner()).await })
            .await
    }

    async fn cancel_move(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            guests::cancel_move(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn add_paths(
        &self,
        request: Request<AddPathsRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        self.detached(adding::add(Arc::clone(&self.daemon), request.into_inner()))
            .await
    }

    async fn protect(
        &self,
        request: Request<ProtectRequest>,
    ) -> Result<Response<ProtectReply>, Status> {
        self.detached(protecting::protect(
            Arc::clone(&self.daemon),
            request.into_inner(),
        ))
        .await
    }

    async fn unprotect(
        &self,
        request: Request<UnprotectRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        self.detached(unprotecting::unprotect(
            Arc::clone(&self.daemon),
            request.into_inner(),
        ))
        .await
    }

    async fn match_servers(
        &self,
        request: Request<MatchRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        self.detached(matching::run(
            Arc::clone(&self.daemon),
            request.into_inner(),
            matching::Caller::Operator,
        ))
        .await
    }
}

/// For automatic changes: `None` while a command is changing the servers. Other modules may be copying their settings, which is brief.
pub(in crate::services) async fn try_turn() -> Option<tokio::sync::MutexGuard<'static, ()>> {
    const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(10);
    tokio::time::timeout(WAIT_MAX, site::TURN.lock()).await.ok()
}

pub(super) fn module_request(module: &str, author: &str, server: &str) -> ModuleRequest {
    ModuleRequest {
        module: module.to_owned(),
        author: author.to_owned(),
        server: server.to_owned(),
        ..ModuleRequest::default()
    }
}

/// Those of all modules.
pub(in crate::services) fn virtual_ips(member: &crate::member::Member) -> Vec<std::net::IpAddr> {
    member
        .state()
        .outlines()
        .flat_map(|module| module.addresses)
        .collect()
}

/// Those of `server` in its cluster.
pub(in crate::services) fn addresses_of(
    member: &crate::member::Member,
    server: consensus::state::ServerId,
) -> Vec<std::net::IpAddr> {
    let state = member.state();
    let known = state.members.get(&server).into_iter();
    known
        .flat_map(|known| &known.addresses)
        .map(std::net::SocketAddr::ip)
        .collect()
}

/// The first `limit` items, and the number of the others.
fn abridged(items: impl IntoIterator<Item = impl ToString>, limit: usize) -> String {
    let mut items = items.into_iter();
    let first = joined(items.by_ref().take(limit));
    match items.count() {
        0 => first,
        more => format!("{first}, and {more} more"),
    }
}

fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|it| it.to_string())).join(", ")
}
