//! `skcli protect`.
//!
//! The application runs untouched until the cluster state makes this server primary. The module's agent then restarts it, also after a
//! crash or a power cut. So no step needs a journal, and a second run continues from what it finds.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::plan::{Line, Plan};
use api::v1::{
    ChangeReply, InstallRequest, ModuleRequest, ProtectReply, ProtectRequest, UnprotectRequest,
};
use consensus::state::{MirrorRecord, ModuleName, Wanted};
use protect::accounts::Renumber;
use protect::application::Application;
use protect::discovery::AwaitStart;
use protect::standby::Vacate;

use super::adjustment::replicated_on;
use super::proposal::{Proposal, WHAT};
use super::{joined, module_request, unprotecting};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{prim, start};
use crate::services::module::setup::{config, install, uninstall};
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const UNFINISHED: &str = "the application is not protected yet; repeat the command to continue";
/// The units have their own timeouts for stopping and starting.
const RESTART_DEADLINE: Duration = Duration::from_secs(1800);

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
    let Some(first) = request.units.first() else {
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
    })
}

/// The name of a unit without instance and suffix.
fn stem(unit: &str) -> String {
    let full = module::unit_name(unit).unwrap_or_else(|| unit.to_owned());
    full.split_once('@')
        .or(full.rsplit_once('.'))
        .map_or(unit, |it| it.0)
        .to_owned()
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
        let approved = std::mem::replace(&mut self.request.plan_digest, proposal.digest());
        if !approved.is_empty() && approved != self.request.plan_digest {
            return Err(Refusal::not_now(
                WHAT,
                "the servers have changed since the plan was shown",
            )
            .next(
                "repeat the command; name a directory that is missing from the plan with --dir",
            ));
        }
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
        let is_part = |typed: &String| {
            known.units.names.iter().any(|it| {
                module::unit_name(typed).as_ref() == Some(it)
                    || !typed.contains('@') && stem(it) == stem(typed)
            })
        };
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
        if request.units.iter().all(is_part)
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
            let goal = WaitGoal {
                module: &self.module,
                servers: &[self.member.id()],
                until: Until::TakesPart,
            };
            start::start(&self.daemon, self.on("")).await?;
            if let Err(refusal) =
                wait_until(&self.daemon, &self.member, goal, RESTART_DEADLINE).await
            {
                return Err(self.roll_back(refusal, &self.member.name_of(standby)).await);
            }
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

    async fn carry_out(&self, proposal: Proposal) -> Result<Plan, Refusal> {
        let (member, module) = (&self.member, &self.request.module);
        let (steps, risks) = (proposal.standby_steps(), proposal.risks());
        let Proposal {
            application,
            adjustment,
            standby_data,
            installation,
            ..
        } = proposal;
        let (standby, standby_name) = (adjustment.target.id, adjustment.target.name.clone());
        let moves = Vec::from_iter(adjustment.accounts.on_primary.iter().map(|it| it.0.clone()));
        tracing::info!(
            module,
            author = self.request.author,
            ?steps,
            "protecting an application"
        );
        task::run(
            member,
            standby,
            UNFINISHED,
            Vacate {
                module: module.clone(),
                units: application.guarded.clone(),
                data: standby_data,
            },
        )
        .await?;
        adjustment
            .apply(member, UNFINISHED, module, application.enabled.clone())
            .await?;
        let renumber = Renumber {
            rounds: vec![moves],
            units: application.units.clone(),
            skipped: replicated_on(member, member.id()),
        };
        task::run(member, member.id(), UNFINISHED, renumber).await?;
        install::install(&self.daemon, installation).await?;
        let closed = match self.restart(application).await {
            Ok(closed) => closed,
            Err(refusal) => return Err(self.roll_back(refusal, &standby_name).await),
        };
        prim::second(&self.daemon, self.on(&standby_name))
            .await
            .map_err(|it| it.also(UNFINISHED))?;
        let mut lines = Plan::from_iter([format!(
            "the application runs on {} as module {module}, and {standby_name} is its standby",
            member.name()
        )]);
        lines.extend(self.address.map(|it| format!("point its clients to {it}")));
        lines.extend((!closed.is_empty()).then(|| {
            Line::risk(format!(
                "it has not opened these ports again yet: {}",
                joined(closed)
            ))
        }));
        lines.extend(risks);
        Ok(lines)
    }

    /// Fails at the first problem, because the application is down meanwhile. Returns the ports that are still closed.
    async fn restart(&self, application: Application) -> Result<Vec<u16>, Refusal> {
        let (daemon, member) = (&self.daemon, &self.member);
        prim::prim(daemon, self.on("")).await?;
        let goal = WaitGoal {
            module: &self.module,
            servers: &[member.id()],
            until: Until::Leads,
        };
        let problem = async {
            let mut reports = daemon.agent(&self.module)?.report();
            let report = reports
                .wait_for(|it| it.trouble.is_some() || it.application_trouble.is_some())
                .await
                .ok()?;
            report
                .application_trouble
                .clone()
                .or(report.trouble.clone())
        };
        tokio::select! {
            started = wait_until(daemon, member, goal, RESTART_DEADLINE) => started?,
            Some(why) = problem => return Err(Refusal::failed(UNFINISHED, why)),
        };
        task::run(member, member.id(), UNFINISHED, AwaitStart(application)).await
    }

    async fn roll_back(&self, cause: Refusal, standby: &str) -> Refusal {
        let module = &self.request.module;
        tracing::warn!(
            module,
            why = cause.why(),
            "the application does not run as a module; undoing"
        );
        let request = UnprotectRequest {
            module: module.clone(),
            author: self.request.author.clone(),
            ..UnprotectRequest::default()
        };
        let log = Vec::from_iter(
            self.request
                .units
                .iter()
                .map(|it| format!("--unit={}*", stem(it))),
        );
        match unprotecting::unprotect(Arc::clone(&self.daemon), request).await {
            Ok(_) => Refusal::failed(
                "the application did not start as a module, and was restarted as before",
                cause.why(),
            )
            .also(&format!("its units stay blocked on {standby}"))
            .next(format!("journalctl -e {}", module::shell_words(&log))),
            Err(failure) => failure.also(&format!(
                "this was to undo the protection, which failed: {}",
                cause.why()
            )),
        }
    }
}
