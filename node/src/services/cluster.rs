//! The `Cluster` service: the verbs of `skcli cluster`.

mod events;
pub(super) mod invitation;
pub(super) mod join;
mod leave;
pub(super) mod members;
mod names;
pub(super) mod plan;
pub(super) mod rejoin;
mod renumbering;
mod state;
pub(super) mod tiebreaker;
pub(super) mod token;
pub(super) mod upgrade;

use std::sync::Arc;

use api::v1::cluster_server::{Cluster, ClusterServer};
use api::v1::{
    ChangeReply, ClusterPlanReply, ClusterPlanRequest, ClusterStateReply, ClusterStateRequest,
    CreateTokenReply, CreateTokenRequest, EventsRequest, InitReply, InitRequest, JoinReply,
    JoinRequest, LeaveRequest, RemoveRequest, RenewCertificateRequest, SeizeRequest,
    SetMemberRequest, SetTiebreakerRequest, TestTiebreakerReply, TestTiebreakerRequest,
    TiebreakerStateRequest, TiebreakerView, UnsetTiebreakerRequest,
};
use tonic::{Request, Response, Status};

use super::rpc::lookup::require_member;
use crate::daemon::Daemon;
use tiebreaker::{set, takeover};

/// The `Cluster` service of the administration API.
pub struct ClusterService {
    daemon: Arc<Daemon>,
}

impl ClusterService {
    /// The service of `daemon`.
    pub fn new(daemon: Arc<Daemon>) -> Self {
        Self { daemon }
    }

    /// Wraps the service for tonic's router. The daemon takes part in upgrades from then on, so it has one such service.
    pub fn server(self) -> ClusterServer<Self> {
        tokio::spawn(upgrade::runner::take_part(Arc::clone(&self.daemon)));
        ClusterServer::new(self)
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        Ok(Response::new(
            join::init(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenReply>, Status> {
        let reply = token::create(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        Ok(Response::new(join::join(&self.daemon, request).await?))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            leave::leave(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn remove(
        &self,
        request: Request<RemoveRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::remove(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn set(
        &self,
        request: Request<SetMemberRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::set(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn renew(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::renew(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn state(
        &self,
        _: Request<ClusterStateRequest>,
    ) -> Result<Response<ClusterStateReply>, Status> {
        Ok(Response::new(state::state(&self.daemon).await?))
    }

    async fn state_with_versions(
        &self,
        _: Request<ClusterStateRequest>,
    ) -> Result<Response<ClusterStateReply>, Status> {
        Ok(Response::new(state::with_versions(&self.daemon).await?))
    }

    async fn plan(
        &self,
        _: Request<ClusterPlanRequest>,
    ) -> Result<Response<ClusterPlanReply>, Status> {
        let member = require_member(&self.daemon, "there is no plan to show")?;
        let members = state::cluster_state(&member).members;
        Ok(Response::new(
            plan::plan(&self.daemon, &member, &members).await,
        ))
    }

    async fn upgrade(
        &self,
        request: Request<api::v1::UpgradeRequest>,
    ) -> Result<Response<api::v1::UpgradeReply>, Status> {
        let reply = upgrade::upgrade(&self.daemon, request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn upgrade_progress(
        &self,
        _: Request<api::v1::UpgradeProgressRequest>,
    ) -> Result<Response<api::v1::UpgradeReply>, Status> {
        Ok(Response::new(upgrade::progress(&self.daemon)?))
    }

    async fn set_tiebreaker(
        &self,
        request: Request<SetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            set::set(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn unset_tiebreaker(
        &self,
        request: Request<UnsetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            set::unset(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn tiebreaker_state(
        &self,
        _: Request<TiebreakerStateRequest>,
    ) -> Result<Response<TiebreakerView>, Status> {
        Ok(Response::new(tiebreaker::state(&self.daemon).await?))
    }

    async fn test_tiebreaker(
        &self,
        request: Request<TestTiebreakerRequest>,
    ) -> Result<Response<TestTiebreakerReply>, Status> {
        let dry_run = request.get_ref().dry_run;
        Ok(Response::new(
            tiebreaker::test(&self.daemon, dry_run).await?,
        ))
    }

    async fn seize(&self, request: Request<SeizeRequest>) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            takeover::seize(&self.daemon, request.into_inner()).await?,
        ))
    }

    type EventsStream = events::EventStream;

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        let stream = events::stream(&self.daemon, request.get_ref())?;
        Ok(Response::new(stream))
    }
}
