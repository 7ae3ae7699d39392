//! `skcli module install`.

use std::sync::Arc;

use api::v1::{InstallReply, InstallRequest};
use consensus::state::command::InstallModule;
use consensus::state::{ClusterState, Command, MemberKind, ModuleName, PackageHash, ServerId};
use module::hosts::Hosts;
use module::{Mode, Package};

use super::{config, leases, names, planned, preflight};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::packages;
use crate::services::farm::commands;
use crate::services::observer::readiness;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};

const WHAT: &str = "the module was not installed";

pub(crate) async fn install(
    daemon: &Daemon,
    request: InstallRequest,
) -> Result<InstallReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let name: ModuleName = parse(WHAT, "module name", &request.module)?;
    let package =
        Package::read(&request.package).map_err(|error| Refusal::invalid(WHAT, chain(error)))?;
    let state = member.state();
    let servers = servers_of(&state, &request.servers)?;
    let given = (request.package, package);
    let resolved = names::resolve(&member, WHAT, given, &servers, &Hosts::new()).await?;
    let package = resolved.package;
    let configuration = package.configuration();
    let command = match configuration.mode {
        Mode::Mirror => mirror_command(&state, name, &package, &servers)?,
        Mode::Farm | Mode::Light => farm_command(&member, name, &package, &servers).await?,
    };
    super::existing::refuse_empty_start(&member, WHAT, &package, &servers).await?;
    super::existing::refuse_shared_units(&member, WHAT, &request.module, &package, &servers)
        .await?;
    super::directories::require_room(&member, WHAT, 0, configuration).await?;
    let mut needs = preflight::request_of(configuration);
    needs.makes_directories = request.makes_directories && !request.dry_run;
    let mut both_have_files = false;
    if request.makes_directories && request.dry_run {
        both_have_files = planned::check(&member, WHAT, &needs, &servers).await?;
        needs.directories.clear();
    }
    let in_use = match request.takes_address {
        true => preflight::check_with_own_address(&member, WHAT, needs, &servers).await?,
        false => preflight::check_everywhere(&member, WHAT, &needs, &servers).await?,
    };
    let findings = readiness::notices(&member, &request.module, &package, &servers).await;
    let notices = package.notices().iter().map(ToString::to_string);
    let notices = notices
        .chain(leases::notice(&member, &configuration.heart, &servers))
        .chain(config::unknown_default_primary(
            &state,
            servers,
            configuration,
        ))
        .chain(resolved.notices)
        .chain(in_use)
        .chain(findings)
        .chain(super::directories::backup_notice(
            &request.module,
            &preflight::request_of(configuration).directories,
        ))
        .collect();
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run);
    if !change.is_dry_run() {
        packages::keep(&member, resolved.bytes)
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    }
    change.make(command).await?;
    Ok(InstallReply {
        package_hash: PackageHash(package.hash()).to_string(),
        notices,
        both_have_files,
        plan: change.lines().printed(),
        typed: Some(change.lines()),
        mode: configuration.mode.word().to_owned(),
        is_without_files: configuration.rfs.is_left_out,
    })
}

fn mirror_command(
    state: &ClusterState,
    name: ModuleName,
    package: &Package,
    servers: &[ServerId],
) -> Result<Command, Refusal> {
    let pair = <[ServerId; 2]>::try_from(servers).ok();
    let Some(pair) = pair.filter(|[first, second]| first != second) else {
        let why = format!(
            "a mirror module needs two servers (given: {})",
            servers.len()
        );
        return Err(Refusal::invalid(WHAT, why).next(hint(state)));
    };
    let configuration = package.configuration();
    Ok(Command::InstallModule(InstallModule {
        directories: config::directories_of(&name, configuration),
        name,
        servers: pair,
        package: PackageHash(package.hash()),
        ack: config::ack_of(configuration),
        addresses: configuration.addresses(),
        heart_timeout_ms: leases::asked_ms(&configuration.heart),
    }))
}

async fn farm_command(
    member: &Arc<Member>,
    name: ModuleName,
    package: &Package,
    servers: &[ServerId],
) -> Result<Command, Refusal> {
    let state = newest_state(member, WHAT).await?;
    let command = commands::install(WHAT, &state, name, package, servers)?;
    // The cluster names the module that has the name or the address; the LAN would name only a hardware address.
    VerbChange::new(member, WHAT, "", true)
        .make(command.clone())
        .await?;
    Ok(command)
}

/// The servers of a new module: the named ones, or else all servers of the cluster.
fn servers_of(state: &ClusterState, names: &[String]) -> Result<Vec<ServerId>, Refusal> {
    let known = server_names(state);
    let find = |name: &String| {
        let trouble = match state
            .members
            .values()
            .find(|each| each.name.as_str() == name)
        {
            Some(found) if found.kind == MemberKind::Server => return Ok(found.id),
            Some(_) => "is a witness: it holds no files",
            None => "is not a server of this cluster",
        };
        let why = format!("\"{name}\" {trouble}; servers: {}", known.join(", "));
        Err(Refusal::unknown(WHAT, why).next(hint(state)))
    };
    let names = if names.is_empty() { &known } else { names };
    names.iter().map(find).collect()
}

fn server_names(state: &ClusterState) -> Vec<String> {
    let servers = state
        .members
        .values()
        .filter(|each| each.kind == MemberKind::Server);
    servers.map(|each| each.name.to_string()).collect()
}

fn hint(state: &ClusterState) -> String {
    let mut names = server_names(state);
    names.truncate(2);
    format!("--servers {}", names.join(","))
}
