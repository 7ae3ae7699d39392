//! Stops and disables the systemd units that a module replaces. `skcli apply` does this last, just before it starts the module.

use std::sync::Arc;
use std::time::Duration;

use api::alerts::Kind;
use api::peer::v1::{ControlRequest, Verb};
use api::plan::{Line, Plan};
use api::v1::{ChangeReply, DisableUnitsRequest};
use protect::databases::FindExisting;

use crate::daemon::Daemon;
use crate::services::module::control::{numbered, run_on};
use crate::services::observer::readiness::findings;
use crate::services::rpc::lookup::{newest_outline, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the units were not disabled";
const STOP_MAX: Duration = Duration::from_secs(300);

pub(crate) async fn disable(
    daemon: &Arc<Daemon>,
    request: DisableUnitsRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_outline(&member, WHAT, &request.module).await?;
    for finding in findings::of(&member, &state, std::slice::from_ref(&record.name)).await {
        if finding.kind == Kind::ProgramMissing.name() && finding.accepted.is_none() {
            return Err(findings::refusal(WHAT, &finding));
        }
    }
    let mut lines = Plan::default();
    for server in record.hosts().filter(|id| state.is_up(*id)) {
        let asked = ControlRequest {
            units: request.units.clone(),
            ..numbered(
                Verb::DisableUnits,
                &request.module,
                &request.author,
                request.dry_run,
            )
        };
        let reply = run_on(daemon, &member, server, asked, WHAT).await?;
        lines.extend(reply.into_plan());
    }
    Ok(ChangeReply::new(lines, record.epoch.0))
}

pub(crate) async fn here(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (name, mut lines) = (member.name(), Plan::default());
    let systemd = daemon.systemd();
    for unit in &request.units {
        let is_in_use = systemd.control(&["is-enabled"], &[unit]).await.is_ok()
            || systemd.control(&["is-active"], &[unit]).await.is_ok();
        // Another `apply` may have started the module meanwhile, and the module may have started the unit.
        let (_, record) = newest_outline(&member, WHAT, &request.module).await?;
        if !is_in_use || record.active.contains(&member.id()) {
            continue;
        }
        let package = super::config::read_package(&member, WHAT, &record.package).await?;
        let search = FindExisting {
            units: package.declared("replaces"),
            ..FindExisting::default()
        };
        if let Some(conflict) = task::run(&member, member.id(), WHAT, search)
            .await?
            .conflict
        {
            return Err(task::refusal(WHAT, name.as_str(), conflict));
        }
        if request.dry_run {
            lines.push(Line::step(format!(
                "the unit {unit} is stopped and disabled on {name}"
            )));
            continue;
        }
        for verb in ["disable", "stop"] {
            let done = systemd.within(STOP_MAX).control(&[verb], &[unit]).await;
            done.map_err(|why| {
                Refusal::failed(WHAT, why.to_string())
                    .next(format!("systemctl status {unit}    # on {name}"))
            })?;
        }
        tracing::info!(
            module = request.module,
            author = request.author,
            unit,
            "stopped and disabled a unit"
        );
        lines.push(format!("the unit {unit} is stopped and disabled on {name}"));
    }
    Ok(ChangeReply::new(lines, 0))
}
