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
    let (state, parts) = (member.state(), package.configuration().parts());
    for other in Vec::from_iter(state.outlines()) {
        if parts.is_empty()
            || other.name.as_str() == module
            || !other.hosts().any(|it| servers.contains(&it))
        {
            continue;
        }
        let theirs = config::read_package(member, what, &other.package).await?;
        if let Some(unit) = parts.shared_with(theirs.configuration()) {
            return Err(Refusal::not_now(
                what,
                format!("{unit} already belongs to module {}", other.name),
            )
            .next(format!("skcli module config {}", other.name)));
        }
    }
    Ok(())
}
