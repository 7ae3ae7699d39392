//! `skcli module start`, and the change of what is wanted, which `stop` and `second` share with it.

use std::sync::Arc;

use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::command::SetWanted;
use consensus::state::{Command, Wanted};

use super::stop;
use super::wait::{Until, WaitGoal, settled};
use crate::daemon::Daemon;
use crate::services::module::setup::config;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{require_member, require_outline, servers_named};
use crate::services::rpc::preconditions::check_newest;
use crate::services::rpc::refusal::Refusal;

pub(crate) async fn start(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    set_wanted(
        daemon,
        request,
        Wanted::Started,
        "the module was not started",
    )
    .await
}

/// Commits that the named servers shall run the module, or stop it. Waits for that when the caller asked to.
pub(super) async fn set_wanted(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
    wanted: Wanted,
    what: &str,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, what)?;
    check_newest(&member, what, &request.module, request.expected_epoch).await?;
    let (state, record) = require_outline(&member, what, &request.module).await?;
    let mut servers = servers_named(member.id(), &state, what, &record, &request.server)?;
    let mut change = VerbChange::new(&member, what, &request.author, request.dry_run).awaited();
    if request.from_script {
        change = change.because(stop::BY_SCRIPT);
    }
    let mut done = Vec::new();
    let mirror = state.modules.get(&record.name);
    if let Some(mirror) = mirror.filter(|_| wanted == Wanted::Started) {
        config::refuse_unfinished(what, mirror)?;
    }
    let last = match wanted {
        Wanted::Started => None,
        Wanted::Stopped => mirror.and_then(|mirror| stop::stops_last(mirror, &servers)),
    };
    let stops_last = match last.zip(mirror) {
        Some((secondary, mirror)) if !change.is_dry_run() => {
            stop::tell_to_stop_last(daemon, &member, mirror, secondary, &request).await
        }
        Some(_) | None => false,
    };
    if let Some(last) = last {
        // A dry run tells nobody, and supposes that the secondary can be told.
        stop::put_in_order(&mut servers, last, stops_last || change.is_dry_run());
    }
    for server in &servers {
        if wanted == Wanted::Started
            && !change.is_dry_run()
            && let Some(mirror) = mirror
        {
            stop::tell_to_stay_started(daemon, &member, mirror, *server, &request).await;
        }
        if stops_last && last == Some(*server) {
            let name = state.name_of(*server);
            done.push(format!(
                "module {} on {name}: stops when the primary has ended",
                record.name
            ));
            continue;
        }
        let command = Command::SetWanted(SetWanted {
            module: record.name.clone(),
            server: *server,
            wanted,
        });
        change.make(command).await?;
        let name = state.name_of(*server);
        done.push(format!("module {} on {name}: wanted {wanted}", record.name));
    }
    change.count_losses(daemon, &record.name).await;
    let lines = change.lines_or(done);
    let goal = WaitGoal {
        module: &record.name,
        servers: &servers,
        until: Until::of(wanted),
    };
    settled(daemon, &member, &request, &change, goal, lines).await
}
