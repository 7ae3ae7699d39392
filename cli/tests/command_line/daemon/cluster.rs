//! Answers to the calls about the cluster.

use super::{Stream, said, stream};
use api::v1::cluster_server::Cluster;
use api::v1::{
    ChangeReply, ClusterPlanReply, ClusterPlanRequest, ClusterStateReply, ClusterStateRequest,
    CreateTokenReply, CreateTokenRequest, EventReply, EventsRequest, Forecast, InitReply,
    InitRequest, JoinReply, JoinRequest, LeaveRequest, MemberReply, Need, RemoveRequest,
    RenewCertificateRequest, SeizeRequest, ServerForecast, SetMemberRequest, SetTiebreakerRequest,
    TestTiebreakerReply, TestTiebreakerRequest, TiebreakerServer, TiebreakerStateRequest,
    TiebreakerView, UnsetTiebreakerRequest,
};
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::{Request, Response, Status};

pub(super) struct Calls {
    is_member: bool,
    has_left: AtomicBool,
}

impl Calls {
    pub(super) fn new(is_member: bool) -> Calls {
        Calls {
            is_member,
            has_left: AtomicBool::new(false),
        }
    }
}

#[tonic::async_trait]
impl Cluster for Calls {
    type EventsStream = Stream<EventReply>;

    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        let request = request.into_inner();
        let ca_fingerprint = format!("{} lease {}", request.addresses.join(" "), request.lease);
        let plan = format!("init {} dry {}", request.cluster, request.dry_run);
        Ok(Response::new(InitReply {
            server_id: 1,
            ca_fingerprint,
            plan: vec![plan],
            typed: None,
        }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenReply>, Status> {
        let request = request.into_inner();
        let kind = match (request.witness, request.restricted) {
            (true, true) => "witness",
            (true, false) => "trusted",
            (false, _) => "server",
        };
        let token = format!("{kind} {} {}", request.valid_for_s, request.author);
        Ok(Response::new(CreateTokenReply {
            token,
            expires_at_unix_s: 1000,
            plan: vec![format!("token dry {}", request.dry_run)],
            typed: None,
            is_restricted: request.restricted,
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let request = request.into_inner();
        Ok(Response::new(JoinReply {
            server_id: 2,
            cluster: "demo".into(),
            plan: vec![format!("join {} dry {}", request.address, request.dry_run)],
            lacks_tiebreaker: request.server == "second",
            ..JoinReply::default()
        }))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        self.has_left.store(!request.dry_run, Ordering::SeqCst);
        said(format!(
            "leave alone {} dry {} by {}",
            request.alone, request.dry_run, request.author
        ))
    }

    async fn upgrade(
        &self,
        request: Request<api::v1::UpgradeRequest>,
    ) -> Result<Response<api::v1::UpgradeReply>, Status> {
        let request = request.into_inner();
        let line = format!("back {} settle {}", request.back, request.settle_s);
        Ok(Response::new(api::v1::UpgradeReply {
            plan: 1,
            lines: vec![line],
            ..api::v1::UpgradeReply::default()
        }))
    }

    async fn upgrade_progress(
        &self,
        _: Request<api::v1::UpgradeProgressRequest>,
    ) -> Result<Response<api::v1::UpgradeReply>, Status> {
        Ok(Response::new(api::v1::UpgradeReply {
            typed: None,
            plan: 1,
            lines: vec!["begun".into(), "stopped".into()],
            outcome: api::v1::UpgradeOutcome::Failed.into(),
            failure: "s2 is down".into(),
            timeout_s: 1,
        }))
    }

    async fn state_with_versions(
        &self,
        request: Request<ClusterStateRequest>,
    ) -> Result<Response<ClusterStateReply>, Status> {
        self.state(request).await
    }

    async fn remove(
        &self,
        request: Request<RemoveRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        said(format!(
            "remove {} loss {} dry {} by {}",
            request.member, request.accept_loss, request.dry_run, request.author
        ))
    }

    async fn renew(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        said(format!("renew dry {}", request.into_inner().dry_run))
    }

    async fn set(
        &self,
        request: Request<SetMemberRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        said(format!(
            "set {} name {} at {} dry {}",
            request.member,
            request.name,
            request.addresses.join(" "),
            request.dry_run
        ))
    }

    async fn state(
        &self,
        _: Request<ClusterStateRequest>,
    ) -> Result<Response<ClusterStateReply>, Status> {
        if self.has_left.load(Ordering::SeqCst) {
            let refusal =
                api::refusal::Refusal::not_now("no state", "this server belongs to no cluster");
            return Err(refusal.kind("no_cluster").into());
        }
        if !self.is_member {
            return Err(Status::failed_precondition("there is no cluster"));
        }
        let member = MemberReply {
            id: 1,
            name: "s1".into(),
            ..MemberReply::default()
        };
        Ok(Response::new(ClusterStateReply {
            answered_by: 1,
            members: vec![member],
            ..ClusterStateReply::default()
        }))
    }

    async fn plan(
        &self,
        _: Request<ClusterPlanRequest>,
    ) -> Result<Response<ClusterPlanReply>, Status> {
        let spare = ServerForecast {
            server: "s2".into(),
            carries: vec!["db".into()],
            processor: Some(Need {
                needed: Some(2500),
                capacity: Some(2000),
                suffices: Some(false),
            }),
            ..ServerForecast::default()
        };
        let loss = Forecast {
            lost: Some("s1".into()),
            servers: vec![spare],
            outages: Vec::new(),
        };
        Ok(Response::new(ClusterPlanReply {
            losses: vec![loss],
            ..ClusterPlanReply::default()
        }))
    }

    async fn set_tiebreaker(
        &self,
        request: Request<SetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let it = request.into_inner();
        let options = std::collections::BTreeMap::from_iter(it.switch_options);
        said(format!(
            "{}|{}|{}|{}|{}|{options:?}|{}|{} dry {} by {}",
            it.store,
            it.endpoint,
            it.region,
            it.secret_file,
            it.switch_agent,
            it.router,
            it.accept_split_brain,
            it.dry_run,
            it.author
        ))
    }

    async fn unset_tiebreaker(
        &self,
        request: Request<UnsetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        said(format!("unset dry {}", request.into_inner().dry_run))
    }

    async fn tiebreaker_state(
        &self,
        _: Request<TiebreakerStateRequest>,
    ) -> Result<Response<TiebreakerView>, Status> {
        Ok(Response::new(failing_router()))
    }

    async fn test_tiebreaker(
        &self,
        request: Request<TestTiebreakerRequest>,
    ) -> Result<Response<TestTiebreakerReply>, Status> {
        Ok(Response::new(TestTiebreakerReply {
            found: (!request.into_inner().dry_run).then(failing_router),
            plan: vec!["ping".into()],
            typed: None,
        }))
    }

    async fn seize(&self, request: Request<SeizeRequest>) -> Result<Response<ChangeReply>, Status> {
        let it = request.into_inner();
        said(format!(
            "seize {:?} dry {} by {}",
            it.reason, it.dry_run, it.author
        ))
    }

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        let request = request.into_inner();
        let event = |id| EventReply {
            id,
            text: format!("event {id} of {}", request.module),
            ..EventReply::default()
        };
        Ok(stream((0..request.newest).map(event).collect()))
    }
}

fn failing_router() -> TiebreakerView {
    TiebreakerView {
        kind: "router".into(),
        name: "10.0.0.254".into(),
        holder: Some("s1".into()),
        is_ready: false,
        servers: vec![TiebreakerServer {
            server: "s2".into(),
            detail: "no answer".into(),
            ..TiebreakerServer::default()
        }],
        risk: Some("both serve".into()),
    }
}
