//! `skcli unprotect`.

use std::net::IpAddr;
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, UnprotectRequest};
use consensus::state::{ClusterState, MirrorRecord, ModuleName, Outline, ServerId};
use module::Configuration;
use operations::Workload;

use super::joined;
use super::site::Cluster;
use super::unblocking::unblock;
use crate::core::cluster::operation::Step;
use crate::core::mirror::start_choice::last_primary;
use crate::daemon::Daemon;
use crate::membership::leave;
use crate::services::cluster::join::host_name;
use crate::services::module::control::copy_check;
use crate::services::module::maintenance::backup;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::disk_threads::STATE;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "nothing was changed";

pub(super) async fn unprotect(
    daemon: Arc<Daemon>,
    request: UnprotectRequest,
) -> Result<ChangeReply, Refusal> {
    let module: ModuleName = parse(WHAT, "module name", &request.module)?;
    let paths = daemon.paths.clone();
    if daemon.member().is_none() && STATE.run(WHAT, move || Ok(leave::is_clean(&paths))).await? {
        return unblock(daemon.paths.root(), &host_name(), request).await;
    }
    let member = require_member(&daemon, WHAT)?;
    let state = newest_state(&member, WHAT).await?;
    let Some(record) = state.outline(&module) else {
        return unblock(daemon.paths.root(), member.name().as_str(), request).await;
    };
    let cluster = Cluster::new(&daemon, &member, &module, &request.author);
    let package = cluster.package(WHAT, &record).await?;
    let workload = Workload::of(module.as_str(), package.configuration());
    let released = workload.when_released().ok_or_else(|| {
        let why =
            format!("{module} has no <systemd>, so its application cannot run without Sidekick");
        Refusal::not_now(WHAT, why).next(format!("skcli module uninstall {module} --dry-run"))
    })?;
    let outcome = match state.modules.get(&module) {
        Some(mirror) => of_mirror(&cluster, &state, mirror, package.configuration()).await?,
        None => of_farm(&state, &record, member.id()),
    };
    let steps = outcome.place.map(|place| format!("on {place}, {released}"));
    let steps = steps
        .into_iter()
        .chain([format!("module {module} is uninstalled")]);
    let mut lines = Plan::from_iter(steps.map(if request.dry_run {
        Line::step
    } else {
        Line::info
    }));
    lines.extend(outcome.remainder);
    if request.dry_run {
        lines.push(Line::risk(outcome.interruption));
        return Ok(ChangeReply::new(lines, record.epoch.0));
    }
    remove(&cluster, &record, outcome.server).await?;
    Ok(ChangeReply::new(lines, 0))
}

/// Gives the application back, and uninstalls the module. In a mirror, `server` keeps it.
pub(super) async fn remove(
    cluster: &Cluster,
    record: &Outline,
    server: ServerId,
) -> Result<(), Refusal> {
    let steps = Step::removal(cluster.member.state().farm(&record.name).is_some());
    cluster
        .runner("unprotect", server, Some(record), steps)
        .run(false)
        .await
}

/// How an `unprotect` ends.
struct Outcome {
    /// It continues an interrupted plan.
    server: ServerId,
    /// Where the application runs afterwards; `None` if it has never run as a module.
    place: Option<String>,
    remainder: Vec<Line>,
    interruption: String,
}

fn of_farm(state: &ClusterState, record: &Outline, me: ServerId) -> Outcome {
    let (up, down): (Vec<_>, Vec<_>) = record.hosts().partition(|host| state.is_up(*host));
    let mut remainder = Vec::from_iter(risk_of_addresses(&record.addresses, "one of the servers"));
    remainder.extend(down.into_iter().map(|host| {
        Line::advice(format!(
            "{} is down, so its units stay blocked; run there: skcli unprotect {} --force",
            state.name_of(host),
            record.name
        ))
    }));
    remainder.push(Line::info(
        "remains: the settings and content on each server, which no longer follow",
    ));
    Outcome {
        server: me,
        place: Some(joined(up.into_iter().map(|host| state.name_of(host)))),
        remainder,
        interruption: "the application restarts on each server".to_owned(),
    }
}

async fn of_mirror(
    cluster: &Cluster,
    state: &ClusterState,
    record: &MirrorRecord,
    configuration: &Configuration,
) -> Result<Outcome, Refusal> {
    let (module, keeper) = (&record.name, keeper(state, record)?);
    let workload = Workload::of(module.as_str(), configuration);
    let mut remainder = Vec::from_iter(backup::risk_of_removal(state, record));
    if let Some(keeper) = keeper {
        copy_check::require(&cluster.daemon, &cluster.member, record, keeper, WHAT).await?;
        let risk = risk_of_addresses(&record.addresses, &state.name_of(keeper));
        remainder.extend(risk.filter(|_| !workload.keeps_address()));
    }
    for server in record.hosts().filter(|host| Some(*host) != keeper) {
        let (name, (guards, them)) = (state.name_of(server), workload.guards());
        remainder.push(Line::advice(format!(
            "remains on {name}: {guards}; to remove {them}, run there: skcli unprotect {module} --force"
        )));
        if keeper.is_some() && record.has_files() {
            remainder.push(Line::info(format!(
                "remains on {name}: a copy of {}, which is no longer updated",
                joined(&record.directories)
            )));
        }
    }
    remainder.extend(workload.other_remains().map(Line::info));
    remainder.extend(configuration.host_name_of_units().map(|name| Line::risk(format!("the application may find its data only on the host {name}; if it runs elsewhere, first run: skcli module switchover {module}"))));
    Ok(Outcome {
        server: keeper
            .or(record.hosts().next())
            .unwrap_or(cluster.member.id()),
        place: keeper.map(|server| format!("{}, which has the newest data", state.name_of(server))),
        remainder,
        interruption: format!(
            "{}, and no longer survives the loss of its server",
            workload.interruption()
        ),
    })
}

fn risk_of_addresses(addresses: &[IpAddr], server: &str) -> Option<Line> {
    (!addresses.is_empty()).then(|| {
        Line::risk(format!(
            "no server has the address {} any more: point the clients to {server}",
            joined(addresses)
        ))
    })
}

/// The server with the newest data; `None` if the module has never run.
fn keeper(state: &ClusterState, record: &MirrorRecord) -> Result<Option<ServerId>, Refusal> {
    let last = last_primary(state, record).filter(|last| record.in_sync.contains(last));
    match record.primary.or(last).or(record.in_sync.first().copied()) {
        Some(server) if !state.is_up(server) => Err(Refusal::not_now(
            WHAT,
            format!("{} has the newest data, and is down", state.name_of(server)),
        )
        .next("skcli status")),
        keeper => Ok(keeper),
    }
}
