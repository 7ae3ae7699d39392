//! `skcli module place`: gives a farm one more server, or a mirror module its second copy.
//!
//! On a server that has a place already, an operator says by it that the directory is new, and the other server fills it.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{CheckModuleRequest, ControlRequest, Verb};
use api::plan::{Kind, Line};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::command::PlaceCopy;
use consensus::state::{ClusterState, Command, MirrorRecord, ServerId, Wanted};
use fs_mirror::{Copy, CopyConfig, OpenError};

use super::{config, preflight};
use crate::agent::copy_configs;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::cluster::members::{self, MemberChange};
use crate::services::farm::commands;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{numbered, run_on};
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{
    member_named, newest_mirror, newest_outline, newest_state, require_member, require_mirror,
    require_outline,
};
use crate::services::rpc::preconditions::check_newest;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const WHAT: &str = "no copy was placed";
/// How long to wait until the start of this daemon is applied.
const START_APPLIED_MAX: Duration = Duration::from_secs(5);

/// Gives a module one more server.
pub(crate) async fn place(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    check_newest(&member, WHAT, &request.module, request.expected_epoch).await?;
    let (state, module) = require_outline(&member, WHAT, &request.module).await?;
    match state.farm(&module.name) {
        Some(_) => add_to_farm(&member, &request).await,
        None => place_copy(daemon, &member, &request).await,
    }
}

async fn add_to_farm(
    member: &Arc<Member>,
    request: &ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the server was not added";
    let (state, module) = newest_outline(member, WHAT, &request.module).await?;
    let server = match request.server.as_str() {
        "" => member.id(),
        name => member_named(&state, WHAT, name)?,
    };
    let (name, there) = (&module.name, state.name_of(server));
    let start = format!("skcli module start {name} --server {there}");
    let Some(farm) = state.farm(name).filter(|_| !module.is_on(server)) else {
        return Err(
            Refusal::not_now(WHAT, format!("{name} is already installed on {there}")).next(start),
        );
    };
    let package = config::read_package(member, WHAT, &module.package).await?;
    let needs = CheckModuleRequest {
        has_addresses: true,
        ..preflight::request_of(package.configuration())
    };
    preflight::check_everywhere(member, WHAT, &needs, &[server]).await?;
    let mut change = VerbChange::new(member, WHAT, &request.author, request.dry_run).awaited();
    change
        .make(commands::add_server(&state, farm, &package, server))
        .await?;
    Ok(ChangeReply::new(
        change.lines_or(vec![Line::advice(format!(
            "module {name} is installed on {there}; next: {start}"
        ))]),
        change.epoch_of(name),
    ))
}

/// Makes `server` the second place of a module that has a vacant one. If the server has a place already, its directory becomes
/// a new copy.
async fn place_copy(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    request: &ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    let record = require_mirror(member, WHAT, &request.module).await?;
    let state = newest_state(member, WHAT).await?;
    let server = match request.server.as_str() {
        "" => member.id(),
        name => member_named(&state, WHAT, name)?,
    };
    let patience = patience_of(&record, server, request);
    let mut reply = if record.servers.contains(&server) {
        let asked = ControlRequest {
            wait_s: request.wait_s,
            ..numbered(
                Verb::Place,
                &request.module,
                &request.author,
                request.dry_run,
            )
        };
        run_on(daemon, member, server, asked, WHAT).await?
    } else {
        let command = Command::PlaceCopy(PlaceCopy {
            module: record.name.clone(),
            server,
        });
        let asked = MemberChange {
            what: WHAT,
            command,
            author: &request.author,
            verb: "skcli module place",
        };
        members::change(member, &state, asked, request.dry_run).await?
    };
    if let Some(deadline) = patience {
        let goal = WaitGoal {
            module: &record.name,
            servers: &[server],
            until: Until::TakesPart,
        };
        let placed = wait_until(daemon, member, goal, deadline).await?;
        reply = reply.followed_by(placed);
    }
    Ok(reply)
}

/// How long the caller of `module place` waits until the copy on `server` takes part; `None`: not at all, or it will not.
fn patience_of(
    record: &MirrorRecord,
    server: ServerId,
    request: &ModuleRequest,
) -> Option<Duration> {
    // A new copy runs only when the module does, and one that was stopped stays so.
    let runs = if record.servers.contains(&server) {
        record.wanted_on(server) == Wanted::Started
    } else {
        record
            .hosts()
            .any(|host| record.wanted_on(host) == Wanted::Started)
    };
    let waits = request.wait_s > 0 && !request.dry_run && runs;
    waits.then(|| Duration::from_secs(request.wait_s))
}

/// Makes this server use its present directory as its copy, unless it already does.
pub(crate) async fn here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    // Until the start of this daemon is applied, its record may be of a time when the former copy still counted.
    let mut fresh = member.start_is_applied();
    let is_fresh = fresh.wait_for(|is_fresh| *is_fresh);
    if tokio::time::timeout(START_APPLIED_MAX, is_fresh)
        .await
        .is_err()
    {
        tracing::debug!("the start of this daemon is not applied yet");
    }
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    super::config::refuse_without_files(WHAT, &record)?;
    let configs =
        copy_configs(&member, &record).map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let counted = why_counted(&state, &record, member.id());
    let may_place = counted.is_none() && !request.dry_run;
    let new = blocking(move || new_directories(configs, may_place))
        .await
        .map_err(|error| Refusal::not_now(WHAT, chain(error)))?;
    let (name, is_new) = (member.name(), !new.is_empty());
    let directory = if is_new { &new } else { &record.directories }.join(" with ");
    let lines = match (is_new, counted) {
        (false, _) => {
            let so = format!("{directory} of {name} is its copy of {}", record.name);
            match request.dry_run {
                true => vec![
                    Line::info(format!("nothing would change: {so}")),
                    Line::no_risk(),
                ],
                false => vec![Line::info(format!("nothing changes: {so}"))],
            }
        }
        (true, Some(refusal)) => return Err(refusal),
        (true, None) if request.dry_run => vec![
            Line::step(format!(
                "{directory} of {name} is a new copy, and is filled from the other server"
            )),
            Line::new(
                Kind::NoRisk,
                "files that are in it are saved before they change",
            ),
        ],
        (true, None) => {
            tracing::warn!(module = %record.name, author = request.author, "{directory} is a new copy, to be filled from the other server");
            vec![Line::info(format!(
                "module {}: {directory} of {name} is a new copy, and is filled from the other server",
                record.name
            ))]
        }
    };
    Ok(ChangeReply::new(lines, record.epoch.0))
}

/// The directories that are not the copies of this server. With `may_place` they become its copies, unless one cannot be looked at.
fn new_directories(configs: Vec<CopyConfig>, may_place: bool) -> Result<Vec<String>, OpenError> {
    let mut new = Vec::new();
    for config in configs {
        if Copy::is_elsewhere(&config)? {
            new.push(config);
        }
    }
    if may_place {
        for config in &new {
            Copy::place(config)?;
        }
    }
    Ok(new
        .iter()
        .map(|each| each.directory.display().to_string())
        .collect())
}

/// Refuses a new directory while the record counts the copy of `me` as complete, because the server could then lead with the
/// empty directory.
fn why_counted(state: &ClusterState, record: &MirrorRecord, me: ServerId) -> Option<Refusal> {
    if !record.in_sync.contains(&me) {
        return None;
    }
    let (module, mine) = (&record.name, state.name_of(me));
    let others: Vec<ServerId> = record.hosts().filter(|host| *host != me).collect();
    let other = others.first().map(|other| state.name_of(*other));
    let other = other.unwrap_or_else(|| "OTHER".to_owned());
    Some(if record.in_sync.len() > 1 {
        let why = format!(
            "the copy of {mine} counts as in sync until {other} is primary without it; `skcli module adopt {module}` keeps the files of a moved or restored directory"
        );
        Refusal::not_now(WHAT, why).next(format!("skcli module start {module} --server {other}"))
    } else {
        let why = format!(
            "the copy of {mine} is the only one with every acknowledged write; `skcli module adopt {module}` keeps the files of a moved or restored directory"
        );
        Refusal::not_now(WHAT, why).next(format!(
            "mount its disk; if it is permanently lost (this shows what is discarded): skcli module promote {module} --server {other} --force"
        ))
    })
}

#[cfg(test)]
mod tests {
    use consensus::state::command::StepDown;
    use consensus::state::{Command, StepDownReason};

    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Goal: an empty directory never takes the place of a copy that the record counts on.
    #[test]
    fn only_a_copy_that_does_not_count_is_replaced() {
        let mut story = Story::mirrored();
        let is_counted =
            |story: &Story, server| why_counted(&story.state, story.record(), server).is_some();
        assert!(is_counted(&story, S1) && is_counted(&story, S2));
        story.apply(Command::StepDown(StepDown {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server: S1,
            reason: StepDownReason::DiskFailed,
        }));
        assert!(!is_counted(&story, S1) && is_counted(&story, S2));
    }

    /// Goal: `module place --wait` waits for a copy on a new server, and for one that a server has anew. It waits for none that will not
    /// run.
    #[test]
    fn regression_a_placed_copy_is_waited_for() {
        let new = ServerId(4);
        let mut story = Story::mirrored();
        let patience = |story: &Story, server, wait_s, dry_run| {
            let request = ModuleRequest {
                wait_s,
                dry_run,
                ..ModuleRequest::default()
            };
            patience_of(story.record(), server, &request).map(|patience| patience.as_secs())
        };
        for server in [S2, new] {
            assert_eq!(patience(&story, server, 60, false), Some(60));
            assert_eq!(patience(&story, server, 60, true), None);
            assert_eq!(patience(&story, server, 0, false), None);
        }
        story.want(S2, Wanted::Stopped);
        assert_eq!(patience(&story, S2, 60, false), None);
        assert_eq!(patience(&story, new, 60, false), Some(60));
        story.want(S1, Wanted::Stopped);
        assert_eq!(patience(&story, new, 60, false), None);
    }
}
