//! What each kind of workload proposes to `skcli protect`, and the parts that kinds share. Everything that can be refused is refused while
//! the proposal is made, before the first change.

pub(super) mod farms;
pub(super) mod guests;
pub(super) mod mirrors;
pub(super) mod systems;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{InstallRequest, ProtectRequest};
use consensus::state::{MemberKind, ServerId};
use module::{Configuration, Package, Test};
use operations::Preparation;
use protect::application::{Application, Reach};
use protect::discovery::{Discover, ListUnits};
use protect::system::runtime;
use watcher::{Activity, Query};

use super::adjustment::Adjustment;
use super::protecting::Order;
use super::{abridged, joined};
use crate::core::cluster::operation::Step;
use crate::member::Member;
use crate::services::module::setup::preflight;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;

const PACKAGES_SHOWN_MAX: usize = 6;
pub(super) const WHAT: &str = "nothing was changed";

pub(super) struct Proposal {
    /// What a dry run prints before the risks of the report.
    pub(super) plan: Plan,
    /// The parts of the plan that must not change between its approval and the run.
    pub(super) approved: String,
    pub(super) steps: &'static [Step],
    pub(super) preparation: Preparation<Adjustment>,
    pub(super) report: Report,
}

/// What the command says at its end.
pub(super) struct Report {
    pub(super) done: Plan,
    /// What stays true once the application is protected.
    pub(super) risks: Vec<Line>,
    /// The first words after an undo.
    pub(super) undone: &'static str,
    /// What an undo leaves.
    pub(super) remains: String,
    /// The next command after an undo, unless its cause has the right one.
    pub(super) diagnosis: Option<String>,
}

impl Order {
    /// The module on this server and `others`.
    pub(super) fn installation(&self, package: Vec<u8>, others: &[ServerId]) -> InstallRequest {
        let member = &self.cluster.member;
        let servers = [member.id()].into_iter().chain(others.iter().copied());
        InstallRequest {
            takes_address: false,
            module: self.request.module.clone(),
            package: package.into(),
            servers: servers.map(|server| member.name_of(server)).collect(),
            makes_directories: !self.request.farm,
            dry_run: false,
            author: self.request.author.clone(),
        }
    }
}

pub(super) fn risk_of_one_voter(member: &Member) -> Option<String> {
    let [voter] = Vec::from_iter(member.state().voters())[..] else {
        return None;
    };
    Some(format!(
        "the cluster has no tie-breaker, so it cannot fail over if {} is lost; see: skcli cluster tiebreaker status",
        member.name_of(voter)
    ))
}

/// A brief plan has the same paths in fewer lines, without their reasons.
pub(super) fn findings(
    found: &Application,
    address: Option<IpAddr>,
    module: &str,
    is_brief: bool,
) -> Vec<String> {
    let kind = if found.is_farm {
        "content"
    } else {
        "replicated"
    };
    let mut lines = Vec::from_iter(
        (!found.units.is_empty())
            .then(|| format!("units, in start order: {}", joined(&found.units))),
    );
    lines.extend(found.compose.iter().map(|compose| {
        format!(
            "containers, in {}: {}",
            compose.engine.name(),
            joined(&found.needs.names)
        )
    }));
    if is_brief && found.replicated.len() > 1 {
        lines.push(format!(
            "{kind}: {}",
            joined(found.replicated.keys().map(|path| path.display()))
        ));
    } else {
        let replicated = found.replicated.iter();
        lines.extend(replicated.map(|(path, why)| format!("{kind}: {} ({why})", path.display())));
    }
    for (label, places) in [("compared", &found.compared), ("local", &found.local)] {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (path, why) in places {
            by_reason.entry(why).or_default().push(path.display());
        }
        if is_brief && by_reason.len() > 1 {
            lines.push(format!(
                "{label}: {}",
                joined(places.keys().map(|path| path.display()))
            ));
            continue;
        }
        lines.extend(
            by_reason
                .iter()
                .map(|(why, paths)| format!("{label}: {} ({why})", joined(paths))),
        );
    }
    let required = &found.matching.required;
    lines.extend((!required.is_empty()).then(|| {
        format!(
            "local: {} (a program that is too large to copy; update it on both servers)",
            joined(required.iter().map(|program| program.display()))
        )
    }));
    let open = found
        .ports(address)
        .into_iter()
        .filter(|(_, reach)| *reach == Reach::Everywhere)
        .map(|(port, _)| port);
    let probes = found
        .probes(address)
        .into_iter()
        .map(|(protocol, at)| format!("{protocol} at {at}"));
    let lists = [
        ("accounts", joined(&found.matching.accounts)),
        (
            "packages",
            abridged(&found.matching.packages, PACKAGES_SHOWN_MAX),
        ),
        ("virtual IP", joined(address)),
        ("ports", joined(open)),
        (
            "probes",
            joined(probes.chain(found.test.iter().map(|_| "your test".to_owned()))),
        ),
    ];
    for group in [&lists[..2], &lists[2..]] {
        let filled = group.iter().filter(|(_, list)| !list.is_empty());
        let group = Vec::from_iter(filled.map(|(label, list)| format!("{label}: {list}")));
        let width = if is_brief { lists.len() } else { 1 };
        lines.extend(group.chunks(width).map(|parts| parts.join("; ")));
    }
    lines.extend(found.host_name.iter().map(|(name, why)| format!("host name: {name} on both servers ({why}); run its tools with: skcli module exec {module} -- COMMAND")));
    lines.extend(found.matching.has_logins.then(|| "logins: those of Unix users follow, and work for all services of the standby; to prevent that, add --logins off".to_owned()));
    lines.extend(
        found
            .is_write_behind
            .then(|| "cache: writebehind (the database syncs each commit)".to_owned()),
    );
    lines
}

/// The package of a module that has only this configuration.
pub(super) fn pack(configuration: &str) -> Result<(Vec<u8>, Package), Refusal> {
    pack_files([(module::CONFIGURATION, configuration.as_bytes())].into())
}

pub(super) fn pack_files(files: BTreeMap<&str, &[u8]>) -> Result<(Vec<u8>, Package), Refusal> {
    let invalid = |error| {
        let why = format!("this application does not fit a module: {}", chain(error));
        Refusal::invalid(WHAT, why).next("skcli protect --help")
    };
    let bytes = Package::pack_files(&files).map_err(invalid)?;
    let package = Package::read(&bytes).map_err(invalid)?;
    Ok((bytes, package))
}

pub(super) async fn discover(
    member: &Member,
    mut request: Discover,
) -> Result<Application, Refusal> {
    let owners = task::run(member, member.id(), WHAT, ListUnits(request.clone())).await?;
    let activity = crate::shell::open_files::watcher::activity(Query {
        owners,
        ..Query::default()
    })
    .await;
    let activity = activity.unwrap_or_else(|error| Activity {
        unwatched: Some(format!("the watcher does not respond: {error}")),
        ..Activity::default()
    });
    (request.written, request.opened) = (&activity.written | &activity.fresh, activity.opened);
    (request.renames, request.connections) = (activity.renames, activity.connections);
    request.virtual_ips = super::virtual_ips(member);
    request.server_ips = super::addresses_of(member, member.id());
    let mut application = task::run(member, member.id(), WHAT, request).await?;
    application.risks.extend(activity.unwatched.map(|why| {
        format!("files that the application writes elsewhere may go unnoticed, because {why}")
    }));
    Ok(application)
}

/// The options `--test` and `--expect`.
pub(super) fn test_of(with: &str, expected: &str) -> Result<Option<Test>, Refusal> {
    match with.trim() {
        "" | "none" if expected.is_empty() => Ok(None),
        "" | "none" => Err(Refusal::invalid(WHAT, "--expect needs a test")
            .next("repeat the command with --test URL")),
        with => Ok(Some(Test {
            with: with.to_owned(),
            expected: expected.to_owned(),
        })),
    }
}

/// The paths of `--dir`, `--file` and `--local`.
pub(super) fn absolute(lists: [&Vec<String>; 3]) -> Result<[Vec<PathBuf>; 3], Refusal> {
    if let Some(path) = lists
        .into_iter()
        .flatten()
        .find(|path| !path.starts_with('/'))
    {
        return Err(
            Refusal::invalid(WHAT, format!("{path:?} is not an absolute path"))
                .next("repeat the command with the full path"),
        );
    }
    Ok(lists.map(|list| list.iter().map(PathBuf::from).collect()))
}

pub(super) fn discovery_of(request: &ProtectRequest) -> Result<Discover, Refusal> {
    let lists = [&request.directories, &request.files, &request.local];
    if request.no_data && !request.directories.is_empty() {
        return Err(Refusal::invalid(WHAT, "--no-data contradicts --dir")
            .next("repeat the command with one of them"));
    }
    if request.no_data && !request.compose.is_empty() {
        return Err(Refusal::invalid(WHAT, "--no-data contradicts --compose")
            .next("repeat the command with --local for each volume that a failover may lose"));
    }
    let is_for_mirror = request.no_data
        || !request.compose.is_empty()
        || request.replace_standby
        || !request.standby.is_empty()
        || request.logins.or(request.host_name).is_some();
    if request.farm && is_for_mirror || !request.farm && !request.servers.is_empty() {
        return Err(
            Refusal::invalid(WHAT, "the options of a farm and of a mirror are mixed")
                .next("skcli protect --help"),
        );
    }
    let [directories, files, local] = absolute(lists)?;
    Ok(Discover {
        units: request.units.clone(),
        projects: request.compose.iter().cloned().collect(),
        module: request.module.clone(),
        without: request.without.clone(),
        directories,
        files,
        local,
        has_no_data: request.no_data,
        is_farm: request.farm,
        has_logins: if request.farm {
            Some(false)
        } else {
            request.logins
        },
        keeps_host_name: request.host_name,
        ..Discover::default()
    })
}

pub(super) fn choose_standby(member: &Member, name: &str) -> Result<ServerId, Refusal> {
    let state = member.state();
    let others = Vec::from_iter(
        state
            .members
            .values()
            .filter(|other| other.kind == MemberKind::Server && other.id != member.id()),
    );
    match Vec::from_iter(
        others
            .iter()
            .filter(|other| name.is_empty() || other.name.as_str() == name),
    )[..]
    {
        _ if member.identity.kind != MemberKind::Server => {
            Err(Refusal::not_now(WHAT, "a witness runs no application")
                .next("run the command on the server of the application"))
        }
        _ if others.is_empty() => {
            Err(Refusal::not_now(WHAT, "the cluster has no second server")
                .next("skcli cluster token"))
        }
        [standby] if standby.is_down => {
            Err(Refusal::not_now(WHAT, format!("{} is down", standby.name))
                .next("skcli cluster status"))
        }
        [standby] => Ok(standby.id),
        _ => Err(Refusal::invalid(
            WHAT,
            format!(
                "the standby must be one of: {}",
                joined(others.iter().map(|other| &other.name))
            ),
        )
        .next("repeat the command with --standby SERVER")),
    }
}

/// See [`runtime::released_with`].
async fn released_with(address: IpAddr) -> Result<Option<String>, Refusal> {
    let found = tokio::task::spawn_blocking(move || runtime::released_with(address)).await;
    found
        .map_err(|error| Refusal::failed(WHAT, error.to_string()))?
        .map_err(|error| {
            Refusal::failed(WHAT, error.to_string())
                .next("systemctl status    # then repeat the command")
        })
}

/// An installation only warns of an address that is in use.
pub(super) async fn require_free(
    member: &Arc<Member>,
    configuration: &Configuration,
) -> Result<(), Refusal> {
    let mut needs = preflight::request_of(configuration);
    needs.directories.clear();
    for address in configuration.addresses() {
        if let Some(module) = released_with(address).await? {
            let why = format!(
                "{address} belongs to the system {module}, which this server runs without protection"
            );
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "skcli protect --whole-server --name {module} --address {address}"
            )));
        }
        if host_net::own_addresses()
            .unwrap_or_default()
            .contains(&address)
            || !preflight::check_here(member, WHAT, &needs)
                .await?
                .is_empty()
        {
            return Err(
                Refusal::not_now(WHAT, format!("the address {address} is in use"))
                    .next("repeat the command with a free address of this network; in a cloud, with --address none"),
            );
        }
    }
    Ok(())
}
