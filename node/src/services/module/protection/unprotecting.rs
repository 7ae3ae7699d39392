//! `skcli unprotect`.

use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, UnprotectRequest};
use consensus::state::{ClusterState, MirrorRecord, ModuleName, ServerId};

use super::joined;
use super::runner::Runner;
use super::unblocking::unblock;
use crate::core::cluster::operation::{Operation, Step};
use crate::core::mirror::start_choice::last_primary;
use crate::daemon::Daemon;
use crate::membership::leave;
use crate::services::cluster::join::host_name;
use crate::services::module::control::copy_check;
use crate::services::module::maintenance::is_up;
use crate::services::module::setup::config;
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
    if let Some(record) = state.farm(&module) {
        let farm = super::farms::Farm {
            daemon: &daemon,
            member: &member,
            module: &module,
            author: &request.author,
        };
        return Box::pin(farm.unprotect(&record.outline(), &request)).await;
    }
    let Some(record) = state.modules.get(&module) else {
        return unblock(daemon.paths.root(), member.name().as_str(), request).await;
    };
    let package = config::read_package(&member, WHAT, &record.package).await?;
    let units = &package.configuration().units;
    let guest = package.configuration().guest.as_ref();
    let compose = package.configuration().compose.as_ref();
    if units.is_empty() && guest.is_none() && compose.is_none() {
        return Err(no_units(&module));
    }
    let keeper = keeper(&state, record)?;
    if let Some(keeper) = keeper {
        copy_check::require(&daemon, &member, record, keeper, WHAT).await?;
    }
    let released = match guest {
        Some(guest) => format!(
            "the guest {} runs without Sidekick, with its files where they are now",
            guest.name
        ),
        None if compose.is_some() => {
            "the application and its containers run without Sidekick".to_owned()
        }
        None => format!("these units run without Sidekick: {}", joined(&units.names)),
    };
    let steps = keeper.map(|it| {
        format!(
            "on {}, which has the newest data, {released}",
            state.name_of(it)
        )
    });
    let steps = steps
        .into_iter()
        .chain([format!("module {module} is uninstalled")]);
    let mut lines = Plan::from_iter(steps.map(if request.dry_run {
        Line::step
    } else {
        Line::info
    }));
    lines.extend(remainder(&state, record, keeper, package.configuration()));
    lines.extend(package.configuration().host_name_of_units().map(|name| Line::risk(format!("the application may find its data only on the host {name}; if it runs elsewhere, first run: skcli module switchover {module}"))));
    if request.dry_run {
        lines.push(Line::risk(format!(
            "{}, and no longer survives the loss of its server",
            if guest.is_some() {
                "the guest pauses"
            } else {
                "the application restarts"
            }
        )));
        return Ok(ChangeReply::new(lines, record.epoch.0));
    }
    let server = keeper.or(record.hosts().next()).unwrap_or(member.id());
    let plan = Operation::new(
        "unprotect",
        &request.author,
        server,
        Some(record.installation),
        Step::UNPROTECT,
    );
    Runner::new(&daemon, &member, &module, plan)
        .run(false)
        .await?;
    Ok(ChangeReply::new(lines, 0))
}

pub(super) fn no_units(module: &ModuleName) -> Refusal {
    Refusal::not_now(
        WHAT,
        format!("{module} has no <systemd>, so its application cannot run without Sidekick"),
    )
    .next(format!("skcli module uninstall {module} --dry-run"))
}

/// The server with the newest data; `None` if the module has never run.
fn keeper(state: &ClusterState, record: &MirrorRecord) -> Result<Option<ServerId>, Refusal> {
    let last = last_primary(state, record).filter(|it| record.in_sync.contains(it));
    match record.primary.or(last).or(record.in_sync.first().copied()) {
        Some(server) if !is_up(state, server) => Err(Refusal::not_now(
            WHAT,
            format!("{} has the newest data, and is down", state.name_of(server)),
        )
        .next("skcli status")),
        keeper => Ok(keeper),
    }
}

fn remainder(
    state: &ClusterState,
    record: &MirrorRecord,
    keeper: Option<ServerId>,
    configuration: &module::Configuration,
) -> Vec<Line> {
    let has_guest = configuration.guest.is_some();
    let guards = if has_guest {
        "the hook that blocks its guest; to remove it"
    } else if configuration.compose.is_some() {
        "the drop-ins that keep its containers from starting at boot; to remove them"
    } else {
        "the drop-ins that block its units; to remove them"
    };
    let (module, mut lines) = (&record.name, Vec::new());
    lines.extend(crate::services::module::maintenance::backup::risk_of_removal(state, record));
    if let Some(keeper) = keeper.filter(|_| !record.addresses.is_empty()) {
        lines.push(Line::risk(format!(
            "no server has the address {} any more: point the clients to {}",
            joined(&record.addresses),
            state.name_of(keeper)
        )));
    }
    for server in record.outline().hosts().filter(|it| Some(*it) != keeper) {
        let name = state.name_of(server);
        lines.push(Line::advice(format!(
            "remains on {name}: {guards}, run there: skcli unprotect {module} --force"
        )));
        if keeper.is_some() && record.has_files() {
            lines.push(Line::info(format!(
                "remains on {name}: a copy of {}, which is no longer updated",
                joined(&record.directories)
            )));
        }
    }
    if !has_guest {
        lines.push(Line::info("remains: the accounts and configuration files that were matched, and what was saved as DIRECTORY.sidekick-saved-N or in /var/lib/sidekick/replaced"));
    }
    lines
}
