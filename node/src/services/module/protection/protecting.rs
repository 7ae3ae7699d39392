//! `skcli protect`: one flow for all kinds of workload, each of which only makes a [`Proposal`].
//!
//! The application runs untouched until the cluster state gives its server the module. The module's agent then restarts it, also after a
//! crash or a power cut. A second run continues from what it finds.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, InstallRequest, ModuleRequest, ProtectReply, ProtectRequest};
use consensus::state::{ClusterState, ModuleName, Outline, Wanted};
use module::Configuration;
use operations::Runner;

use super::proposal::{Proposal, Report, WHAT};
use super::site::Cluster;
use super::{farms, guests, mirrors, systems, unprotecting};
use crate::core::cluster::farm_source::FarmSource;
use crate::core::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::core::cluster::operation::{Step, View};
use crate::daemon::Daemon;
use crate::services::module::control::start;
use crate::services::module::setup::install;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::Refusal;

/// One `protect`.
pub(super) struct Order {
    pub(super) cluster: Cluster,
    pub(super) request: ProtectRequest,
    pub(super) address: Option<IpAddr>,
}

pub(super) async fn protect(
    daemon: Arc<Daemon>,
    mut request: ProtectRequest,
) -> Result<ProtectReply, Refusal> {
    let member = require_member(&daemon, WHAT)?;
    let guest = guests::name_in(&request)?;
    let service = request.compose.first().or(request.units.first());
    let Some(first) = guest
        .clone()
        .or(request
            .whole_server
            .then(|| format!("{}-system", member.name())))
        .or(service.map(|name| module::unit_stem(name).to_owned()))
    else {
        return Err(Refusal::invalid(WHAT, "no unit is named").next("skcli protect"));
    };
    if (request.whole_server || request.farm || guest.is_some())
        && !(request.test.is_empty() && request.expect.is_empty())
    {
        let why = "--test is only for the mirror of units or containers";
        return Err(Refusal::invalid(WHAT, why).next(
            "repeat the command without it, and then: skcli module add MODULE --test COMMAND",
        ));
    }
    if request.module.is_empty() {
        request.module = first.replace(
            |sign: char| !sign.is_ascii_alphanumeric() && sign != '_',
            "-",
        );
    }
    let module: ModuleName = parse(WHAT, "module name", &request.module)
        .map_err(|refusal| refusal.next("repeat the command with --name NAME"))?;
    let invalid = |_| {
        Refusal::invalid(WHAT, format!("{:?} is not an IP address", request.address))
            .next("repeat the command with a free address, such as --address 10.0.1.100")
    };
    let mut order = Order {
        cluster: Cluster::new(&daemon, &member, &module, &request.author),
        address: (guest.is_none() && request.address != "none")
            .then(|| request.address.parse().map_err(invalid))
            .transpose()?,
        request,
    };
    let lines = Box::pin(order.run()).await?;
    Ok(ProtectReply {
        is_farm: order.request.farm,
        has_containers: !order.request.compose.is_empty(),
        module: order.request.module,
        plan_digest: order.request.plan_digest,
        change: Some(ChangeReply::new(lines, 0)),
    })
}

impl Order {
    /// Sets the digest of the plan in the request.
    async fn run(&mut self) -> Result<Plan, Refusal> {
        let Cluster {
            daemon,
            member,
            module,
            ..
        } = &self.cluster;
        let state = newest_state(member, WHAT).await?;
        if let Some(plan) = Maintenance::of(&state).operations.get(module)
            && plan.holds_application(&View::of(&state, module, plan.server))
        {
            let why = format!("an interrupted command for {module} is being completed or undone");
            return Err(Refusal::not_now(WHAT, why).next("skcli status"));
        }
        let existing = state.outline(module);
        if let Some(record) = &existing {
            let package = self.cluster.package(WHAT, record).await?;
            if let Some(lines) = guests::convert(self, &package).await? {
                return Ok(lines);
            }
            let has_run = self.has_run(&state, record);
            self.require_same(package.configuration(), has_run)?;
            if has_run {
                return self.resume(&state, record).await;
            }
        }
        let mut proposal = self.propose().await?;
        let digest = blake3::hash(proposal.approved.as_bytes()).to_string();
        if !["", &digest].contains(&self.request.plan_digest.as_str()) {
            return Err(Refusal::not_now(
                WHAT,
                "the servers have changed since the plan was shown",
            )
            .next(
                "repeat the command; name a directory that is missing from the plan with --dir",
            ));
        }
        self.request.plan_digest = digest;
        match &existing {
            None => {
                let trial = InstallRequest {
                    dry_run: true,
                    ..proposal.preparation.installation.clone()
                };
                install::install(daemon, trial).await?;
            }
            Some(_) if self.request.dry_run => proposal.plan.push(Line::notice(format!(
                "this replaces the module {module}, which has never run"
            ))),
            Some(record) => {
                let host = record.hosts().min_by_key(|host| *host != member.id());
                unprotecting::remove(&self.cluster, record, host.unwrap_or(member.id())).await?;
            }
        }
        if self.request.dry_run {
            return Ok(Plan::from_iter(
                proposal.plan.into_iter().chain(proposal.report.risks),
            ));
        }
        tracing::info!(%module, author = self.cluster.author, plan = ?proposal.plan.printed(), "protecting an application");
        let mut runner = self
            .cluster
            .runner("protect", member.id(), None, proposal.steps);
        runner.memory.preparation = Some(proposal.preparation);
        carry_out(runner, proposal.report).await
    }

    async fn propose(&self) -> Result<Proposal, Refusal> {
        match &self.request {
            request if request.whole_server => Box::pin(systems::propose(self)).await,
            request if !request.vm.is_empty() => Box::pin(guests::propose(self)).await,
            request if request.farm => Box::pin(farms::propose(self)).await,
            _ => Box::pin(mirrors::propose(self)).await,
        }
    }

    /// The source of a farm is the last server that `protect` starts.
    fn has_run(&self, state: &ClusterState, record: &Outline) -> bool {
        let me = self.cluster.member.id();
        if let Some(mirror) = state.modules.get(&record.name) {
            return !mirror.in_sync.is_empty();
        }
        FarmSource::of(state, &record.name).is_some_and(|source| {
            source.server != me || record.hosts().all(|host| source.matched.contains(&host))
        }) || record.wanted_on(me) == Wanted::Started
    }

    /// A module that has never run is replaced, so only its workload must be the same.
    fn require_same(&self, known: &Configuration, has_run: bool) -> Result<(), Refusal> {
        let (request, module) = (&self.request, &self.cluster.module);
        let has_workload = known.runs(&request.units, &request.compose, &request.vm, request.farm)
            && known.is_whole_server() == request.whole_server;
        let directories =
            Vec::from_iter(known.rfs.directories.iter().chain(&known.matching.content));
        let files = Vec::from_iter(&known.matching.files);
        let are_below = |paths: &[String], tops: &[&PathBuf]| {
            paths
                .iter()
                .all(|path| tops.iter().any(|top| Path::new(path).starts_with(top)))
        };
        let is_listed = |path: &String| {
            directories
                .iter()
                .chain(&files)
                .any(|top| *top == Path::new(path))
        };
        let has_options = are_below(&request.directories, &directories)
            && are_below(&request.files, &files)
            && !request.local.iter().any(is_listed)
            && !request
                .without
                .iter()
                .any(|unit| known.units.names.contains(unit))
            && (known.has_own_address() || known.addresses() == Vec::from_iter(self.address));
        if has_workload && (has_options || !has_run) {
            return Ok(());
        }
        if let ([present], Some(wanted)) = (&known.addresses()[..], self.address)
            && has_workload
            && request.whole_server
            && *present != wanted
        {
            let why = format!("the system {module} is protected with the address {present}");
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "repeat the command with --address {present}; after skcli unprotect {module}, it accepts another address on the server that runs the system"
            )));
        }
        let why = format!(
            "a module {module} exists, of another kind or with other units, paths or addresses"
        );
        Err(Refusal::not_now(WHAT, why).next(format!(
            "repeat the command with --name NAME, or after: skcli unprotect {module}"
        )))
    }

    async fn resume(&self, state: &ClusterState, record: &Outline) -> Result<Plan, Refusal> {
        let (cluster, me, dry_run) = (
            &self.cluster,
            self.cluster.member.id(),
            self.request.dry_run,
        );
        if record
            .hosts()
            .all(|host| record.wanted_on(host) == Wanted::Started)
        {
            let subject = if self.request.vm.is_empty() {
                "application"
            } else {
                "guest"
            };
            let mut lines = Plan::from_iter([format!(
                "the {subject} is already protected as module {}",
                record.name
            )]);
            lines.extend(systems::ignored_options(&self.request));
            return Ok(lines);
        }
        // An interrupted run has not seen the application start.
        if let [standby] = &View::of(state, &record.name, me).others[..]
            && standby.is_unfilled
            && !cluster
                .package(WHAT, record)
                .await?
                .configuration()
                .has_memory()
            && !dry_run
        {
            start::start(&cluster.daemon, cluster.on("")).await?;
            let runner = cluster.runner(
                "protect",
                me,
                Some(record),
                &[Step::AwaitStart, Step::StartPeer],
            );
            return carry_out(
                runner,
                mirrors::report(self, &state.name_of(standby.server), None),
            )
            .await;
        }
        let request = ModuleRequest {
            dry_run,
            ..cluster.on("*")
        };
        Ok(start::start(&cluster.daemon, request).await?.into_plan())
    }
}

async fn carry_out(mut runner: Runner<Cluster>, report: Report) -> Result<Plan, Refusal> {
    let result = runner.run(false).await;
    let is_preparing = runner.plan.is_at(Step::Prepare);
    match (result, runner.memory.cause) {
        (Ok(()), None) => Ok(Plan::from_iter(
            report
                .done
                .into_iter()
                .chain(runner.memory.lines)
                .chain(report.risks),
        )),
        (Err(refusal), None) if is_preparing => {
            let refusal = refusal.also("the application is not protected yet, and some steps of the plan may have been carried out, such as blocking its units on the other server");
            Err(match refusal.next_command() {
                "" => refusal.next("remove the cause, and repeat the command"),
                _ => refusal,
            })
        }
        (Err(refusal), None) => Err(refusal),
        (Ok(()), Some(cause)) => Err(Refusal::failed(report.undone, cause.why())
            .also(&report.remains)
            .next(report.diagnosis.as_deref().unwrap_or(cause.next_command()))),
        (Err(refusal), Some(cause)) => Err(refusal.also(&format!(
            "this was to undo the protection, which failed: {}",
            cause.why()
        ))),
    }
}
