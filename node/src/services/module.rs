//! The `Module` service: the verbs of `skcli module`. This file only hands each call to the file of its verb.
//!
//! * [`setup`]: `install`, `config`, `place`, `uninstall`;
//! * [`protection`]: `skcli protect`, `skcli unprotect`, `match`, in a service of their own;
//! * [`maintenance`]: `maintenance`, `adopt`, `backup`, also in a service of their own;
//! * [`control`]: `start`, `stop`, `restart`, `swap`, `prim`, `second`;
//! * [`copies`]: `verify`, `resync`, `diverged`;
//! * [`checks`]: `checkers`, `resources`, `rules`, `set`, `errd`, `failures`;
//! * [`status`]: `state`, `list`, `explain`, `log`, `note`, `ask`.

mod checks;
pub(super) mod control;
pub(super) mod copies;
pub(super) mod maintenance;
pub(super) mod protection;
pub(super) mod setup;
pub(super) mod status;

use std::pin::Pin;
use std::sync::Arc;

use api::v1::module_server::{Module, ModuleServer};
use api::v1::{
    AskReply, AskRequest, ChangeReply, ConfigurationReply, ConfigurationRequest, ConfigureRequest,
    DiscardDivergedRequest, DivergedReply, DivergedRequest, ExplainReply, ForceRequest,
    InstallReply, InstallRequest, LogLine, LogRequest, ModuleListReply, ModuleListRequest,
    ModuleRequest, ModuleStateReply, ModuleStateRequest, NoteRequest, SetResourceRequest,
    SwitchCheckersRequest,
};
use futures_util::Stream;
use tonic::{Request, Response, Status};

use super::access::gate::may_read;
use crate::daemon::Daemon;
use crate::modules::packages;
use checks::{checkers, errd, resources};
use control::{drill, force, prim, restart, start, stop, swap};
use copies::{discard, diverged, verify};
use setup::{config, install, place, uninstall};
use status::{ask, explain, log, note, state};

/// The `Module` service of the administration API.
pub struct ModuleService {
    daemon: Arc<Daemon>,
}

impl ModuleService {
    /// The service of `daemon`.
    pub fn new(daemon: Arc<Daemon>) -> Self {
        Self { daemon }
    }

    /// Wraps the service for tonic's router.
    pub fn server(self) -> ModuleServer<Self> {
        ModuleServer::new(self)
            .max_decoding_message_size(packages::PACKAGE_BYTES_MAX + (1 << 20))
            .max_encoding_message_size(packages::PACKAGE_BYTES_MAX + (1 << 20))
    }
}

#[tonic::async_trait]
impl Module for ModuleService {
    async fn install(
        &self,
        request: Request<InstallRequest>,
    ) -> Result<Response<InstallReply>, Status> {
        let reply = install::install(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn place(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = place::place(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn uninstall(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = uninstall::uninstall(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn configuration(
        &self,
        request: Request<ConfigurationRequest>,
    ) -> Result<Response<ConfigurationReply>, Status> {
        let reply = config::show(&self.daemon, &request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply =
            config::change(&self.daemon, request.into_inner(), config::Missing::Refuse).await?;
        Ok(Response::new(reply))
    }

    async fn list(
        &self,
        _: Request<ModuleListRequest>,
    ) -> Result<Response<ModuleListReply>, Status> {
        Ok(Response::new(state::list(&self.daemon).await?))
    }

    async fn state(
        &self,
        request: Request<ModuleStateRequest>,
    ) -> Result<Response<ModuleStateReply>, Status> {
        let reply = state::state(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn start(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = start::start(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn stop(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = stop::stop(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn restart(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = restart::restart(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn swap(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = swap::swap(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn verify(
        &self,
        request: Request<api::v1::VerifyRequest>,
    ) -> Result<Response<api::v1::VerifyReply>, Status> {
        let reply = verify::verify(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn drill(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = drill::drill(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn resync(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = verify::resync(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn prim(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = prim::prim(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn force(&self, request: Request<ForceRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = force::force(&self.daemon, &request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn diverged(
        &self,
        request: Request<DivergedRequest>,
    ) -> Result<Response<DivergedReply>, Status> {
        let reply = diverged::everywhere(&self.daemon, &request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn discard_diverged(
        &self,
        request: Request<DiscardDivergedRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = discard::discard(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn second(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = prim::second(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    type LogStream = Pin<Box<dyn Stream<Item = Result<LogLine, Status>> + Send>>;

    async fn log(&self, request: Request<LogRequest>) -> Result<Response<Self::LogStream>, Status> {
        Ok(Response::new(
            log::here(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn set_resource(
        &self,
        request: Request<SetResourceRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = resources::set(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn switch_checkers(
        &self,
        request: Request<SwitchCheckersRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = checkers::everywhere(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn switch_class(
        &self,
        request: Request<api::v1::SwitchClassRequest>,
    ) -> Result<Response<api::v1::ClassesReply>, Status> {
        let reply = errd::switch_class(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn count_failures(
        &self,
        request: Request<api::v1::CountFailuresRequest>,
    ) -> Result<Response<api::v1::FailuresReply>, Status> {
        let reply = errd::count_failures(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskReply>, Status> {
        let reply = ask::ask(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn disable_units(
        &self,
        request: Request<api::v1::DisableUnitsRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = setup::units::disable(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn note(&self, request: Request<NoteRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = note::note(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn explain(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ExplainReply>, Status> {
        let module = &request.get_ref().module;
        let reply = explain::explain(&self.daemon, module, may_read(&request, module)).await?;
        Ok(Response::new(reply))
    }
}
