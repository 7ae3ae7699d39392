//! The `Reporter` service: what this member tells the observers of the others.

use api::console::v1::{DaemonLogReply, DaemonLogRequest, RingsReply, RingsRequest};
use api::peer::v1::reporter_server::Reporter;
use api::peer::v1::{
    ClientConnections, ClientConnectionsReply, ClockReply, ClockRequest, ImagePart, LoadImageReply,
    ModuleReport, ModuleSurvey, Needs, Reports, ServerSurvey, StandbyProbeReply,
    StandbyProbeRequest, SurveyRequest, TaskMessage, TunnelMessage, WatchReportsRequest,
};
use api::v1::{LogLine, LogRequest};
use futures_util::stream::{BoxStream, unfold};
use std::sync::Arc;
use tonic::{Request, Response, Status};

use super::{connections, graphs, own, probes, readiness};
use crate::core::troubles::Reported;
use crate::daemon::log_buffer;
use crate::member::unix_ms;
use crate::services::cluster::upgrade::programs;
use crate::services::module::control::arrival;
use crate::services::module::protection::containers;
use crate::services::module::status::log;
use crate::services::rpc::caller::PeerCaller;
use crate::services::rpc::task;
use crate::services::{PeerService, Refusal};

const NO_SURVEY: &str = "there is no survey";

#[tonic::async_trait]
impl Reporter for PeerService {
    type WatchReportsStream = BoxStream<'static, Result<Reports, Status>>;

    async fn watch_reports(
        &self,
        request: Request<WatchReportsRequest>,
    ) -> Result<Response<Self::WatchReportsStream>, Status> {
        let caller = self.require_peer(PeerCaller::of(&request)).await?;
        let start = (
            own::subscribe(&self.daemon, &self.member),
            Arc::<Reported>::default(),
            Arc::clone(&self.member),
        );
        let reports = unfold(start, move |(mut own, sent, member)| async move {
            let now = own.changed().await?;
            let is_removed = member.state().removed.contains(&caller);
            (!is_removed).then(|| (Ok(changes(&sent, &now)), (own, now, member)))
        });
        Ok(Response::new(Box::pin(reports)))
    }

    async fn survey_server(
        &self,
        request: Request<SurveyRequest>,
    ) -> Result<Response<ServerSurvey>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        let survey = readiness::renewed(&self.member).await;
        let survey = survey.ok_or_else(|| Refusal::unavailable(NO_SURVEY, "it takes too long"))?;
        Ok(Response::new(
            probes::added_to(survey, &self.daemon, &self.member).await,
        ))
    }

    async fn probe_from_standby(
        &self,
        request: Request<StandbyProbeRequest>,
    ) -> Result<Response<StandbyProbeReply>, Status> {
        let caller = self.require_peer(PeerCaller::of(&request)).await?;
        let reply =
            probes::standby::probe(&self.daemon, &self.member, caller, request.get_ref()).await;
        let reply = reply.ok_or_else(|| {
            Refusal::not_now(
                "nothing was probed",
                "this server is not the standby of that module",
            )
        })?;
        Ok(Response::new(reply))
    }

    async fn record_connections(
        &self,
        request: Request<ClientConnections>,
    ) -> Result<Response<ClientConnectionsReply>, Status> {
        let caller = self.require_peer(PeerCaller::of(&request)).await?;
        connections::record(&self.member, caller, request.into_inner());
        Ok(Response::new(ClientConnectionsReply {}))
    }

    async fn survey_needs(
        &self,
        request: Request<Needs>,
    ) -> Result<Response<ModuleSurvey>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        let survey = readiness::try_out(&self.member, request.get_ref()).await;
        let survey =
            survey.ok_or_else(|| Refusal::not_now(NO_SURVEY, "a directory cannot be opened"))?;
        Ok(Response::new(survey))
    }

    async fn run_task(
        &self,
        request: Request<TaskMessage>,
    ) -> Result<Response<TaskMessage>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        let json = task::here(
            self.member.paths.root(),
            "the task was not run",
            request.into_inner().json.into(),
        )
        .await?
        .into();
        Ok(Response::new(TaskMessage { json }))
    }

    async fn load_image(
        &self,
        request: Request<tonic::Streaming<ImagePart>>,
    ) -> Result<Response<LoadImageReply>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        containers::receive(request.into_inner())
            .await
            .map_err(Status::failed_precondition)?;
        Ok(Response::new(LoadImageReply {}))
    }

    type TunnelStream = BoxStream<'static, Result<TunnelMessage, Status>>;

    async fn tunnel(
        &self,
        request: Request<tonic::Streaming<TunnelMessage>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let caller = self.require_peer(PeerCaller::of(&request)).await?;
        let accepted =
            arrival::accept(&self.daemon, &self.member, caller, request.into_inner()).await;
        Ok(Response::new(
            accepted.map_err(Status::failed_precondition)?,
        ))
    }

    async fn read_clock(
        &self,
        request: Request<ClockRequest>,
    ) -> Result<Response<ClockReply>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        Ok(Response::new(ClockReply { unix_ms: unix_ms() }))
    }

    async fn read_rings(
        &self,
        request: Request<RingsRequest>,
    ) -> Result<Response<RingsReply>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        let rings = graphs::copies::give(&self.member, request.get_ref()).await?;
        Ok(Response::new(rings))
    }

    async fn read_program(
        &self,
        request: Request<api::peer::v1::ProgramRequest>,
    ) -> Result<Response<api::peer::v1::ProgramReply>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        let program = programs::own(&self.daemon, request.into_inner()).await;
        Ok(Response::new(program))
    }

    async fn read_manifest(
        &self,
        request: Request<api::peer::v1::ManifestRequest>,
    ) -> Result<Response<api::peer::v1::Manifest>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        Ok(Response::new(
            crate::services::module::maintenance::adopt::manifest_here(
                &self.daemon,
                request.into_inner(),
            )
            .await?,
        ))
    }

    type LogStream = BoxStream<'static, Result<LogLine, Status>>;

    async fn log(&self, request: Request<LogRequest>) -> Result<Response<Self::LogStream>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        Ok(Response::new(
            log::here(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn daemon_log(
        &self,
        request: Request<DaemonLogRequest>,
    ) -> Result<Response<DaemonLogReply>, Status> {
        self.require_servers(PeerCaller::of(&request)).await?;
        Ok(Response::new(DaemonLogReply {
            lines: log_buffer::lines(),
        }))
    }
}

impl PeerService {
    /// Logs travel between servers alone, because a witness may serve other clusters too.
    async fn require_servers(&self, caller: PeerCaller) -> Result<(), Refusal> {
        let caller = self.require_peer(caller).await?;
        let kind = self
            .member
            .state()
            .members
            .get(&caller)
            .map(|each| each.kind);
        if self.daemon.is_witness() || kind != Some(consensus::state::MemberKind::Server) {
            let why = "a witness neither sends nor receives logs, because it may serve other clusters too";
            return Err(Refusal::not_now(log::NO_LOG, why));
        }
        Ok(())
    }
}

fn changes(sent: &Reported, now: &Reported) -> Reports {
    let changed = now
        .modules
        .iter()
        .filter(|(name, report)| sent.modules.get(*name) != Some(*report));
    Reports {
        member: Some(now.member.clone()),
        modules: changed
            .map(|(name, report)| (name.clone(), ModuleReport::clone(report)))
            .collect(),
        gone: sent
            .modules
            .keys()
            .filter(|name| !now.modules.contains_key(*name))
            .cloned()
            .collect(),
        revision: now.revision,
        survey: now
            .survey
            .as_deref()
            .filter(|_| now.survey != sent.survey)
            .cloned(),
    }
}
