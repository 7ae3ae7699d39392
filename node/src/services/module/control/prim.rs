//! `skcli module promote` and `second`: at the first start an operator says whose files are the source of the initial sync.

use std::sync::Arc;

use api::plan::Line;
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::command::ClaimFirst;
use consensus::state::{Command, Wanted};

use super::former_copies;
use super::promotion::check_chosen;
use super::start::set_wanted;
use super::wait::{Until, WaitGoal, settled};
use crate::daemon::Daemon;
use crate::services::module::maintenance;
use crate::services::module::setup::config;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{newest_mirror, require_member, server_named, servers_named};
use crate::services::rpc::preconditions::check_epoch;
use crate::services::rpc::refusal::Refusal;

/// Makes the copy of the named server the first to lead.
pub(crate) async fn prim(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "no server was promoted";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    check_epoch(&state, WHAT, &record.name, request.expected_epoch)?;
    config::refuse_unfinished(WHAT, &record)?;
    let why = "only one copy can be the good one: name its server";
    let server = server_named(member.id(), &state, [WHAT, why], &record, &request.server)?;
    maintenance::refuse_server(&state, WHAT, server)?;
    let name = state.name_of(server);
    let mut replacement = None;
    if record.primary.is_none() {
        replacement = check_chosen(daemon, &member, &state, &record, server, WHAT).await?;
    }
    let objection = former_copies::objection(daemon, &member, &record, server).await;
    if let Some(former_copies::Objection::Older(why)) = objection {
        let module = &record.name;
        return Err(Refusal::not_now(WHAT, why).next(format!(
            "type this for the other server; to discard its writes instead (this shows what is lost): skcli module promote {module} --server {name} --force"
        )));
    }
    let claim = Command::ClaimFirst(ClaimFirst {
        module: record.name.clone(),
        epoch: record.epoch,
        server,
    });
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run).awaited();
    let modified = evidence::Cause::Modified.to_string();
    if replacement.is_some() {
        change = change.because(&modified);
    }
    let lacks_writes = !record.in_sync.is_empty() && !record.in_sync.contains(&server);
    change.make(claim).await.map_err(|refusal| {
        if lacks_writes && record.has_files() {
            refusal.next(format!(
                "wait for the other copy; to discard its writes instead (this shows what is lost): skcli module promote {} --server {name} --force",
                record.name
            ))
        } else {
            refusal
        }
    })?;
    change.count_losses(daemon, &record.name).await;
    let mut lines = change.lines_or(vec![format!("module {}: {name} is primary", record.name)]);
    lines.extend(replacement);
    if let Some(former_copies::Objection::Unknown(why)) = objection {
        lines.push(Line::risk(why));
    }
    let goal = WaitGoal {
        module: &record.name,
        servers: &[server],
        until: Until::Leads,
    };
    settled(daemon, &member, &request, &change, goal, lines).await
}

/// Starts the module on the named servers, to be brought up to date from its primary.
pub(crate) async fn second(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the server was not started as secondary";
    let member = require_member(daemon, WHAT)?;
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
        return Err(
            Refusal::not_now(WHAT, why).next(format!("skcli module promote {}", record.name))
        );
    }
    if servers.iter().any(|server| record.primary == Some(*server)) {
        let why = "this server is the primary";
        return Err(
            Refusal::not_now(WHAT, why).next(format!("skcli module switchover {}", record.name))
        );
    }
    set_wanted(daemon, request, Wanted::Started, WHAT).await
}
