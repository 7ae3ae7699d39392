//! The `Module` service: the verbs of `skcli module`.

mod checks;
pub(super) mod control;
pub(super) mod copies;
pub(super) mod setup;
pub(super) mod status;

use consensus::state::command::{ClaimFirst, SetWanted, UninstallModule};
use std::pin::Pin;
use std::sync::Arc;

use api::v1::module_server::{Module, ModuleServer};
use api::v1::{
    AskReply, AskRequest, ChangeReply, ConfigurationReply, ConfigurationRequest, ConfigureRequest,
    CopyPlace, DiscardDivergedRequest, DivergedReply, DivergedRequest, ExplainReply, ForceRequest,
    InstallReply, InstallRequest, LogLine, LogRequest, ModuleListReply, ModuleListRequest,
    ModuleRequest, ModuleStateReply, ModuleStateRequest, NoteRequest, ServerModuleReply,
    SetResourceRequest, SwitchCheckersRequest,
};
use consensus::state::{Command, Wanted};
use futures_util::Stream;
use tonic::{Request, Response, Status};

use super::access::gate::may_read;
use super::rpc::change::VerbChange;
use super::rpc::disk_threads::STATE;
use super::rpc::lookup::{
    newest_mirror, require_member, require_module, require_outline, servers_named,
};
use super::rpc::preconditions::{check_epoch, check_newest};
use super::rpc::refusal::Refusal;
use crate::daemon::Daemon;
use crate::modules::packages;
use checks::{checkers, resources};
use control::wait::{Until, WaitGoal, settled};
use control::{force, former_copies, stop};
use copies::{discard, diverged, verify};
use setup::{config, install};
use status::{ask, explain, log, state};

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

    /// Commits that the named servers shall run the module, or stop it. Waits for that when the caller asked to.
    async fn set_wanted(
        &self,
        request: ModuleRequest,
        wanted: Wanted,
        what: &str,
    ) -> Result<ChangeReply, Refusal> {
        let member = require_member(&self.daemon, what)?;
        check_newest(&member, what, &request.module, request.expected_epoch).await?;
        let (state, record) = require_outline(&member, what, &request.module).await?;
        let mut servers = servers_named(member.id(), &state, what, &record, &request.server)?;
        let mut change = VerbChange::new(&member, what, &request.author, request.dry_run).awaited();
        if request.from_script {
            change = change.because(stop::BY_SCRIPT);
        }
        let mut done = Vec::new();
        let mirror = state.modules.get(&record.name);
        if let Some(mirror) = mirror.filter(|_| wanted == Wanted::Started) {
            config::refuse_unfinished(what, mirror)?;
        }
        let last = match wanted {
            Wanted::Started => None,
            Wanted::Stopped => mirror.and_then(|mirror| stop::stops_last(mirror, &servers)),
        };
        let stops_last = match last.zip(mirror) {
            Some((secondary, mirror)) if !change.is_dry_run() => {
                stop::tell_to_stop_last(&self.daemon, &member, mirror, secondary, &request).await
            }
            Some(_) | None => false,
        };
        if let Some(last) = last {
            // A dry run tells nobody, and supposes that the secondary can be told.
            stop::put_in_order(&mut servers, last, stops_last || change.is_dry_run());
        }
        for server in &servers {
            if wanted == Wanted::Started
                && !change.is_dry_run()
                && let Some(mirror) = mirror
            {
                stop::tell_to_stay_started(&self.daemon, &member, mirror, *server, &request).await;
            }
            if stops_last && last == Some(*server) {
                let name = state.name_of(*server);
                done.push(format!(
                    "module {} on {name}: stops when the primary has ended",
                    record.name
                ));
                continue;
            }
            let command = Command::SetWanted(SetWanted {
                module: record.name.clone(),
                server: *server,
                wanted,
            });
            change.make(command).await?;
            let name = state.name_of(*server);
            done.push(format!("module {} on {name}: wanted {wanted}", record.name));
        }
        change.count_losses(&self.daemon, &record.name).await;
        let lines = change.lines_or(done);
        let goal = WaitGoal {
            module: &record.name,
            servers: &servers,
            until: Until::of(wanted),
        };
        settled(&self.daemon, &member, &request, &change, goal, lines).await
    }

    async fn claim_first(
        &self,
        request: ModuleRequest,
        what: &str,
    ) -> Result<ChangeReply, Refusal> {
        let member = require_member(&self.daemon, what)?;
        let (state, record) = newest_mirror(&member, what, &request.module).await?;
        check_epoch(&state, what, &record.name, request.expected_epoch)?;
        config::refuse_unfinished(what, &record)?;
        let servers = servers_named(
            member.id(),
            &state,
            what,
            &record.outline(),
            &request.server,
        )?;
        let &[server] = servers.as_slice() else {
            return Err(Refusal::invalid(
                what,
                "only one copy can be the good one: name its server",
            )
            .next("--server NAME"));
        };
        let name = state.name_of(server);
        if record.primary.is_none() {
            let there =
                state::of_server(&self.daemon, &member, &state, &record.outline(), server).await;
            check_in_place(&there, what)?;
        }
        let objection = former_copies::objection(&self.daemon, &member, &record, server).await;
        if let Some(former_copies::Objection::Older(why)) = objection {
            let module = &record.name;
            return Err(Refusal::not_now(what, why).next(format!(
                "type this for the other server; to give its writes up instead (this shows what is lost): skcli module prim -m {module} --server {name} --force"
            )));
        }
        let claim = Command::ClaimFirst(ClaimFirst {
            module: record.name.clone(),
            epoch: record.epoch,
            server,
        });
        let mut change = VerbChange::new(&member, what, &request.author, request.dry_run).awaited();
        let lacks_writes = !record.in_sync.is_empty() && !record.in_sync.contains(&server);
        change.make(claim).await.map_err(|refusal| {
            if lacks_writes {
                refusal.next(format!(
                    "wait for the other copy; to give its writes up instead (this shows what is lost): skcli module prim -m {} --server {name} --force",
                    record.name
                ))
            } else {
                refusal
            }
        })?;
        change.count_losses(&self.daemon, &record.name).await;
        let mut lines = change.lines_or(vec![format!("module {}: {name} is primary", record.name)]);
        if let Some(former_copies::Objection::Unknown(why)) = objection {
            lines.retain(|line| line != super::rpc::change::NO_RISK);
            lines.push(format!("risk: {why}"));
        }
        let goal = WaitGoal {
            module: &record.name,
            servers: &servers,
            until: Until::Leads,
        };
        settled(&self.daemon, &member, &request, &change, goal, lines).await
    }
}

/// Refuses a copy whose directory is missing, because the copy of the other server would not count any more, and could not lead either.
fn check_in_place(there: &ServerModuleReply, what: &str) -> Result<(), Refusal> {
    if there.copy() != CopyPlace::Missing {
        return Ok(());
    }
    let why = format!("the copy of {} is missing: {}", there.server, there.detail);
    Err(Refusal::not_now(what, why))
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
        let reply = install::place(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn uninstall(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        const WHAT: &str = "the module was not uninstalled";
        let request = request.into_inner();
        let member = require_member(&self.daemon, WHAT)?;
        check_newest(&member, WHAT, &request.module, request.expected_epoch).await?;
        let record = require_module(&member, WHAT, &request.module).await?;
        let name = record.name;
        let mirror = member.state().modules.get(&name).cloned();
        let files = if mirror.is_some() {
            "; the replicated files stay"
        } else {
            ""
        };
        let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run);
        change
            .make(Command::UninstallModule(UninstallModule {
                name: name.clone(),
            }))
            .await?;
        let done = format!("module {name} removed{files}");
        let mut lines = change.lines_or(vec![done]);
        let warning = mirror.and_then(|mirror| former_copies::warning(&member, &mirror));
        lines.extend(warning.map(|warning| format!("risk: {warning}")));
        Ok(Response::new(ChangeReply {
            lines,
            epoch: record.epoch.0,
        }))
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
        let reply = config::change(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn list(
        &self,
        _: Request<ModuleListRequest>,
    ) -> Result<Response<ModuleListReply>, Status> {
        let member = require_member(&self.daemon, "there are no modules to show")?;
        let mut modules = Vec::new();
        let state = member.state();
        for record in &state.outlines().collect::<Vec<_>>() {
            modules.push(state::of_module(&self.daemon, &member, &state, record).await);
        }
        Ok(Response::new(ModuleListReply { modules }))
    }

    async fn state(
        &self,
        request: Request<ModuleStateRequest>,
    ) -> Result<Response<ModuleStateReply>, Status> {
        const WHAT: &str = "there is no state to show";
        let request = request.into_inner();
        let member = require_member(&self.daemon, WHAT)?;
        let (state, record) = require_outline(&member, WHAT, &request.module).await?;
        Ok(Response::new(
            state::of_module(&self.daemon, &member, &state, &record).await,
        ))
    }

    async fn start(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let reply = self
            .set_wanted(
                request.into_inner(),
                Wanted::Started,
                "the module was not started",
            )
            .await?;
        Ok(Response::new(reply))
    }

    async fn stop(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = self
            .set_wanted(
                request.into_inner(),
                Wanted::Stopped,
                "the module was not stopped",
            )
            .await?;
        Ok(Response::new(reply))
    }

    async fn restart(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        const WHAT: &str = "the application was not restarted";
        let verb = api::peer::v1::Verb::Restart;
        let reply = control::at_primary(&self.daemon, request.into_inner(), verb, WHAT).await?;
        Ok(Response::new(reply))
    }

    async fn swap(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        const WHAT: &str = "the roles were not exchanged";
        let verb = api::peer::v1::Verb::Swap;
        let reply = control::at_primary(&self.daemon, request.into_inner(), verb, WHAT).await?;
        Ok(Response::new(reply))
    }

    async fn verify(
        &self,
        request: Request<api::v1::VerifyRequest>,
    ) -> Result<Response<api::v1::VerifyReply>, Status> {
        let reply = verify::verify(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn resync(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let (verb, what) = (api::peer::v1::Verb::Resync, verify::NOT_RESYNCED);
        let reply = control::at_primary(&self.daemon, request.into_inner(), verb, what).await?;
        Ok(Response::new(reply))
    }

    async fn prim(&self, request: Request<ModuleRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = self
            .claim_first(request.into_inner(), "no primary was made")
            .await?;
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
        const WHAT: &str = "no secondary was made";
        let request = request.into_inner();
        let member = require_member(&self.daemon, WHAT)?;
        let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
        check_epoch(&state, WHAT, &record.name, request.expected_epoch)?;
        let servers = servers_named(
            member.id(),
            &state,
            WHAT,
            &record.outline(),
            &request.server,
        )?;
        if record.primary.is_none() {
            let why = "the module has no primary to copy from";
            return Err(Refusal::not_now(WHAT, why)
                .next(format!("skcli module prim -m {}", record.name))
                .into());
        }
        if servers.iter().any(|server| record.primary == Some(*server)) {
            let why = "this server is the primary";
            return Err(Refusal::not_now(WHAT, why)
                .next(format!("skcli module swap -m {}", record.name))
                .into());
        }
        let reply = self.set_wanted(request, Wanted::Started, WHAT).await?;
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
        let reply = checks::errd::switch_class(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn count_failures(
        &self,
        request: Request<api::v1::CountFailuresRequest>,
    ) -> Result<Response<api::v1::FailuresReply>, Status> {
        let reply = checks::errd::count_failures(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskReply>, Status> {
        let reply = ask::ask(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn note(&self, request: Request<NoteRequest>) -> Result<Response<ChangeReply>, Status> {
        let reply = resources::note(&self.daemon, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn explain(
        &self,
        request: Request<ModuleRequest>,
    ) -> Result<Response<ExplainReply>, Status> {
        const WHAT: &str = "there is nothing to explain";
        let member = require_member(&self.daemon, WHAT)?;
        let shows_notes = may_read(&request, &request.get_ref().module);
        let module = request.into_inner().module;
        let (state, record) = require_outline(&member, WHAT, &module).await?;
        let notes = if shows_notes {
            let directory = member.paths.scripts(&record.name);
            let notes = STATE.run(WHAT, move || log::notes(&directory, explain::NOTES_MAX));
            notes.await.unwrap_or_default()
        } else {
            Vec::new()
        };
        Ok(Response::new(ExplainReply {
            notes,
            steps: explain::steps(&state, &record.name),
            now: explain::now(&state::of_module(&self.daemon, &member, &state, &record).await),
        }))
    }
}
