//! `skcli module maintenance on|off`

use std::sync::Arc;
use std::time::Duration;

use api::plan::Line;
use api::v1::{ChangeReply, MaintenanceRequest};
use consensus::state::{ModuleName, Note, Outline, Wanted};
use tokio::time::{sleep, timeout};

use super::documents::Editor;
use super::{wait_of, window_of};
use crate::core::cluster::maintenance::{JsonDocument, Maintenance};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::status::state::of_server;
use crate::services::rpc::lookup::{newest_outline, require_member};
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the maintenance mode was not changed";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn set(
    daemon: &Daemon,
    request: &MaintenanceRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, window) = (require_member(daemon, WHAT)?, window_of(WHAT, request)?);
    let (state, record) = newest_outline(&member, WHAT, &request.name).await?;
    let (name, installation) = (&record.name, record.installation);
    let editor = Editor::new(&member, WHAT, &request.author).noting_in(name);
    let reply = |lines: Vec<Line>| Ok(ChangeReply::new(lines, record.epoch.0));
    if request.on {
        let text = format!("{name} is in maintenance ({})", window.summary());
        let risk = Line::risk(format!(
            "the application is neither restarted nor started after a failover until: skcli module maintenance off {name}"
        ));
        if request.dry_run {
            return reply(vec![Line::step(text), risk]);
        }
        let note = Note::new(
            "module_maintenance_on",
            &[("module", name.as_str()), ("reason", &window.reason)],
            text.clone(),
        );
        editor
            .edit(Some(note), |all: &mut Maintenance| {
                _ = all.modules.insert(installation, window.clone())
            })
            .await?;
        until_obeyed(daemon, &member, &record, request).await?;
        return reply(vec![Line::info(text), risk]);
    }
    if !Maintenance::of(&state).modules.contains_key(&installation) {
        return reply(vec![Line::info(format!(
            "nothing to do: {name} is not in maintenance"
        ))]);
    }
    let text = format!("{name} is supervised again");
    if request.dry_run {
        return reply(vec![
            Line::step(text),
            Line::risk(
                "a stopped application is started; if you have started its program directly, stop that first",
            ),
        ]);
    }
    editor
        .edit(Some(ended(name)), |all: &mut Maintenance| {
            _ = all.modules.remove(&installation)
        })
        .await?;
    until_obeyed(daemon, &member, &record, request).await?;
    let states = until_running(daemon, &member, name, wait_of(request)).await?;
    reply([text].into_iter().chain(states).map(Line::info).collect())
}

pub(super) fn ended(module: &ModuleName) -> Note {
    Note::new(
        "module_maintenance_off",
        &[("module", module.as_str())],
        format!("the maintenance of {module} has ended"),
    )
}

/// Waits for the servers that run the module. If one of them is declared down, it waits for the successor instead.
async fn until_running(
    daemon: &Daemon,
    member: &Arc<Member>,
    module: &ModuleName,
    deadline: Duration,
) -> Result<Vec<String>, Refusal> {
    loop {
        let state = member.state();
        let Some(record) = state.outline(module) else {
            return Ok(Vec::new());
        };
        let servers =
            Vec::from_iter(record.active.iter().copied().filter(|server| {
                state.is_up(*server) && record.wanted_on(*server) == Wanted::Started
            }));
        let goal = WaitGoal {
            module,
            servers: &servers,
            until: Until::TakesPart,
        };
        let lost = async {
            while servers.iter().all(|server| member.state().is_up(*server)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            states = wait_until(daemon, member, goal, deadline) => return states,
            () = lost => {}
        }
    }
}

/// The operator may stop the application as soon as the command returns.
async fn until_obeyed(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &Outline,
    request: &MaintenanceRequest,
) -> Result<(), Refusal> {
    let is_pending = |state: &consensus::state::ClusterState, server| {
        state.is_up(server)
            && Maintenance::of(state)
                .modules
                .contains_key(&record.installation)
                == request.on
    };
    crate::services::rpc::lookup::newest_state(member, WHAT).await?;
    for server in record.hosts() {
        let obeyed = async {
            while is_pending(&member.state(), server)
                && of_server(daemon, member, &member.state(), record, server)
                    .await
                    .in_maintenance
                    != request.on
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(wait_of(request), obeyed).await.map_err(|_| {
            let why = format!("{} has not confirmed it in time", member.name_of(server));
            Refusal::unavailable("the change is recorded, but may not be in effect", why)
                .next(format!("skcli module status {}", record.name))
        })?;
    }
    Ok(())
}
