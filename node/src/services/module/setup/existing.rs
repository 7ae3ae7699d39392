//! Refuses a package that would take over the data or the units of something else.

use std::sync::Arc;

use consensus::state::ServerId;
use module::Package;
use protect::databases::FindExisting;

use super::config;
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// A template declares in `bin/start_prim` what it creates, and which database of the distribution it replaces.
pub(super) async fn refuse_empty_start(
    member: &Arc<Member>,
    what: &str,
    package: &Package,
    servers: &[ServerId],
) -> Result<(), Refusal> {
    let directories = package
        .configuration()
        .rfs
        .directories
        .iter()
        .take(1)
        .cloned()
        .collect();
    let search = FindExisting {
        directories,
        creates: package.declared("creates"),
        units: package.declared("replaces"),
    };
    let mut refusal = None;
    for &server in servers.iter().filter(|_| !search.creates.is_empty()) {
        let found = task::run(member, server, what, search.clone()).await?;
        if found.has_own_data {
            return Ok(());
        }
        refusal = refusal.or(found
            .conflict
            .map(|it| task::refusal(what, &member.name_of(server), it)));
    }
    refusal.map_or(Ok(()), |it| Err(it.also("for an empty instance beside it, create the module with `skcli module new`, and remove the line `# creates:` from bin/start_prim")))
}

/// Two modules would stop and block each other's unit.
pub(super) async fn refuse_shared_units(
    member: &Arc<Member>,
    what: &str,
    module: &str,
    package: &Package,
    servers: &[ServerId],
) -> Result<(), Refusal> {
    let (state, units) = (member.state(), &package.configuration().units.names);
    let guest = package.configuration().guest.as_ref().map(|it| &it.name);
    let compose = package.configuration().compose.as_ref();
    for other in Vec::from_iter(state.outlines()) {
        if units.is_empty() && guest.is_none() && compose.is_none()
            || other.name.as_str() == module
            || !other.hosts().any(|it| servers.contains(&it))
        {
            continue;
        }
        let theirs = config::read_package(member, what, &other.package).await?;
        let is_theirs = |unit: &&String| {
            let watches = |it: &module::Checker| {
                it.when == module::When::Prim
                    && matches!(&it.probe, module::Probe::Unit { name } if module::unit_name(name).as_ref() == Some(unit))
            };
            theirs.configuration().units.names.contains(unit)
                || theirs.configuration().watching.checkers.iter().any(watches)
        };
        let guest = guest.filter(|name| {
            theirs
                .configuration()
                .guest
                .as_ref()
                .is_some_and(|it| it.name == **name)
        });
        let project = compose
            .zip(theirs.configuration().compose.as_ref())
            .and_then(|it| it.0.projects.intersection(&it.1.projects).next());
        if let Some(unit) = units.iter().find(is_theirs).or(guest).or(project) {
            return Err(Refusal::not_now(
                what,
                format!("{unit} already belongs to module {}", other.name),
            )
            .next(format!("skcli module config {}", other.name)));
        }
    }
    Ok(())
}
