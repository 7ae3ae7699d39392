//! `skcli protect`.
//!
//! The application runs untouched until the cluster state makes this server primary. The module's agent then restarts it, also after a
//! crash or a power cut. A second run continues from what it finds.

use std::net::IpAddr;
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, InstallRequest, ModuleRequest, ProtectReply, ProtectRequest};
use consensus::state::{MirrorRecord, ModuleName, Wanted};
use module::unit_stem as stem;

use super::farms::Farm;
use super::module_request;
use super::proposal::{Proposal, WHAT, require_approved};
use super::runner::Runner;
use crate::core::cluster::operation::{Operation, Step};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::start;
use crate::services::module::setup::{config, install, uninstall};
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::Refusal;

struct Run {
    daemon: Arc<Daemon>,
    member: Arc<Member>,
    module: ModuleName,
    address: Option<IpAddr>,
    request: ProtectRequest,
}

pub(super) async fn protect(
    daemon: Arc<Daemon>,
    mut request: ProtectRequest,
) -> Result<ProtectReply, Refusal> {
    let member = require_member(&daemon, WHAT)?;
    if !request.vm.is_empty() {
        return super::guests::protect(&daemon, &member, request).await;
    }
    let Some(first) = request.compose.first().or(request.units.first()) else {
        return Err(Refusal::invalid(WHAT, "no unit is named").next("skcli protect"));
    };
    if request.module.is_empty() {
        request.module =
            stem(first).replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "-");
    }
    let module: ModuleName = parse(WHAT, "module name", &request.module)
        .map_err(|it| it.next("repeat the command with --name NAME"))?;
    let invalid = |_| {
        Refusal::invalid(WHAT, format!("{:?} is not an IP address", request.address))
            .next("repeat the command with a free address, such as --address 10.0.1.100")
    };
    let address = (request.address != "none")
        .then(|| request.address.parse().map_err(invalid))
        .transpose()?;
    if request.farm {
        let author = request.author.clone();
        let farm = Farm {
            daemon: &daemon,
            member: &member,
            module: &module,
            author: &author,
        };
        let lines = Box::pin(farm.protect(&mut request, address)).await?;
        return Ok(ProtectReply {
            module: request.module,
            plan_digest: request.plan_digest,
            change: Some(ChangeReply::new(lines, 0)),
            is_farm: true,
            has_containers: false,
        });
    }
    let existing = newest_state(&member, WHAT)
        .await?
        .modules
        .get(&module)
        .cloned();
    let mut run = Run {
        daemon,
        member,
        module,
        address,
        request,
    };
    let lines = run.continue_from(existing).await?;
    Ok(ProtectReply {
        module: run.request.module,
        plan_digest: run.request.plan_digest,
        change: Some(ChangeReply::new(lines, 0)),
        is_farm: false,
        has_containers: !run.request.compose.is_empty(),
    })
}

impl Run {
    fn on(&self, server: &str) -> ModuleRequest {
        module_request(&self.request.module, &self.request.author, server)
    }

    async fn continue_from(&mut self, existing: Option<MirrorRecord>) -> Result<Plan, Refusal> {
        if let Some(record) = &existing {
            self.require_same(record).await?;
            if !record.in_sync.is_empty() {
                return self.resume(record).await;
            }
        }
        let proposal = Proposal::create(&self.member, &self.request, self.address).await?;
        require_approved(&mut self.request, proposal.digest())?;
        let mut plan = proposal.plan();
        if existing.is_none() {
            install::install(
                &self.daemon,
                InstallRequest {
                    dry_run: true,
                    ..proposal.installation.clone()
                },
            )
            .await?;
        } else if self.request.dry_run {
            plan.push(Line::notice(format!(
                "this replaces the module {}, which has never run",
                self.module
            )));
        } else {
            uninstall::uninstall(&self.daemon, self.on("")).await?;
        }
        if self.request.dry_run {
            Ok(plan)
        } else {
            self.carry_out(proposal).await
        }
    }

    async fn require_same(&self, record: &MirrorRecord) -> Result<(), Refusal> {
        let package = config::read_package(&self.member, WHAT, &record.package).await?;
        let (request, module, known) = (&self.request, &self.module, package.configuration());
        let has_paths = request.directories.iter().all(|it| {
            known
                .rfs
                .directories
                .iter()
                .any(|top| std::path::Path::new(it).starts_with(top))
        }) && request.files.iter().all(|it| {
            known
                .matching
                .files
                .iter()
                .any(|top| std::path::Path::new(it).starts_with(top))
        });
        let is_listed = |path: &String| {
            known
                .rfs
                .directories
                .iter()
                .chain(&known.matching.files)
                .any(|it| it == std::path::Path::new(path))
        };
        let has_excluded = request.local.iter().any(is_listed)
            || request
                .without
                .iter()
                .any(|it| known.units.names.contains(it));
        if request.units.iter().all(|it| known.units.has(it))
            && request.compose.iter().all(|name| {
                known
                    .compose
                    .as_ref()
                    .is_some_and(|it| it.projects.contains(name))
            })
            && (record.in_sync.is_empty()
                || has_paths && !has_excluded && record.addresses == Vec::from_iter(self.address))
        {
            return Ok(());
        }
        let why = format!("a module {module} exists, with other units, paths or addresses");
        Err(Refusal::not_now(WHAT, why).next(format!(
            "repeat the command with --name NAME, or after: skcli unprotect {module}"
        )))
    }

    async fn resume(&self, record: &MirrorRecord) -> Result<Plan, Refusal> {
        if record
            .servers
            .iter()
            .all(|it| record.wanted_on(*it) == Wanted::Started)
        {
            return Ok(Plan::from_iter([format!(
                "the application is already protected as module {}",
                self.module
            )]));
        }
        // An interrupted run has not seen the application start.
        if let Some(standby) = record
            .peer_of(self.member.id())
            .filter(|it| !self.request.dry_run && record.unfilled.contains(it))
        {
            start::start(&self.daemon, self.on("")).await?;
            let runner = self.runner(
                Some(record.installation),
                &[Step::AwaitStart, Step::StartPeer],
            );
            return self.finish(runner, &self.member.name_of(standby)).await;
        }
        Ok(start::start(
            &self.daemon,
            ModuleRequest {
                dry_run: self.request.dry_run,
                ..self.on("*")
            },
        )
        .await?
        .into_plan())
    }

    fn runner(&self, installation: Option<u64>, steps: &[Step]) -> Runner {
        let plan = Operation::new(
            "protect",
            &self.request.author,
            self.member.id(),
            installation,
            steps,
        );
        Runner::new(&self.daemon, &self.member, &self.module, plan)
    }

    async fn carry_out(&self, proposal: Proposal) -> Result<Plan, Refusal> {
        let (standby, risks) = (proposal.adjustment.target.name.clone(), proposal.risks());
        let mut runner = self.runner(None, Step::PROTECT);
        runner.memory.proposal = Some(proposal);
        let mut lines = self.finish(runner, &standby).await?;
        lines.extend(risks);
        Ok(lines)
    }

    async fn finish(&self, mut runner: Runner, standby: &str) -> Result<Plan, Refusal> {
        let result = runner.run(false).await;
        if let Some(cause) = runner.plan.undoes {
            result.map_err(|it| {
                it.also(&format!(
                    "this was to undo the protection, which failed: {cause}"
                ))
            })?;
            let units = self.request.units.iter();
            let log = Vec::from_iter(units.map(|it| format!("--unit={}*", stem(it))));
            return Err(Refusal::failed(
                "the application did not start as a module, and was restarted as before",
                cause,
            )
            .also(&format!("its units stay blocked on {standby}"))
            .next(format!("journalctl -e {}", module::shell_words(&log)).trim_end()));
        }
        result?;
        let (server, module) = (self.member.name(), &self.module);
        let mut lines = Plan::from_iter([format!(
            "the application runs on {server} as module {module}, and {standby} is its standby"
        )]);
        lines.extend(self.address.map(|it| format!("point its clients to {it}")));
        lines.extend(runner.memory.lines);
        Ok(lines)
    }
}
