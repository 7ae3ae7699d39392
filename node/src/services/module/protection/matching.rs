//! `skcli module match`.

use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, MatchRequest};
use consensus::state::{ClusterState, MirrorRecord, ServerId};
use protect::accounts::{Kind, Names};
use protect::inventory::Inspect;
use protect::standby::Adjust;

use super::adjustment::{Adjustment, Numbers};
use super::joined;
use crate::core::mirror::start_choice::last_primary;
use crate::daemon::Daemon;
use crate::services::module::setup::config;
use crate::services::observer::readiness::{matching, renewed_everywhere};
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the accounts and configuration files were not matched";

pub(super) async fn run(
    daemon: Arc<Daemon>,
    request: MatchRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, module) = (require_member(&daemon, WHAT)?, &request.module);
    let (state, record) = newest_mirror(&member, WHAT, module).await?;
    let primary = record.primary.or_else(|| last_primary(&state, &record));
    let servers @ [source, target] = direction(&state, &record, primary, &request.from)?;
    let package = config::read_package(&member, WHAT, &record.package).await?;
    let surveys = renewed_everywhere(&member).await;
    let survey = |server: ServerId| {
        surveys
            .get(&server)
            .and_then(|it| it.modules.get(module))
            .cloned()
            .unwrap_or_default()
    };
    let wanted = Inspect {
        matching: matching::of(package.configuration()).unwrap_or_default(),
        owners: survey(source)
            .owners
            .into_iter()
            .map(|it| (if it.is_group { Kind::Group } else { Kind::User }, it.name))
            .filter(|it| !it.1.is_empty())
            .collect(),
        ..Inspect::default()
    };
    let numbers = if primary == Some(target) {
        Numbers::Kept
    } else {
        Numbers::Aligned(&Names::new())
    };
    let adjustment = Adjustment::plan(&member, WHAT, servers, wanted, numbers).await?;
    adjustment.require_software(WHAT)?;
    require_safe(&adjustment, &request)?;

    let mut steps = adjustment.steps();
    for server in servers {
        steps.extend(survey(server).unguarded.iter().map(|unit| {
            format!(
                "on {}, {unit} gets its drop-in again",
                state.name_of(server)
            )
        }));
    }
    if steps.is_empty() {
        return Ok(ChangeReply::new(
            [format!(
                "the accounts and configuration files of {module} match"
            )],
            record.epoch.0,
        ));
    }
    let needs_restart = record.primary == Some(target) && adjustment.has_files();
    let mut lines = if request.dry_run {
        Plan::from_iter(
            adjustment
                .differences()
                .into_iter()
                .chain(steps.into_iter().map(Line::step)),
        )
    } else {
        tracing::info!(
            module,
            author = request.author,
            ?steps,
            "matching the accounts and configuration files"
        );
        adjustment.apply(&member, WHAT, module, Vec::new()).await?;
        if !survey(source).unguarded.is_empty() {
            task::run(
                &member,
                source,
                WHAT,
                Adjust {
                    module: module.clone(),
                    ..Adjust::default()
                },
            )
            .await?;
        }
        renewed_everywhere(&member).await;
        Plan::from_iter(steps)
    };
    lines.extend(needs_restart.then(|| {
        Line::advice(format!(
            "the application reads the new files at its next start: skcli module restart {module}"
        ))
    }));
    Ok(ChangeReply::new(lines, record.epoch.0))
}

/// The source and the target.
fn direction(
    state: &ClusterState,
    record: &MirrorRecord,
    primary: Option<ServerId>,
    from: &str,
) -> Result<[ServerId; 2], Refusal> {
    let source = if from.is_empty() {
        primary
    } else {
        record
            .servers
            .into_iter()
            .find(|it| state.name_of(*it) == from)
    };
    source
        .and_then(|it| Some([it, record.peer_of(it)?]))
        .ok_or_else(|| {
            let why = format!(
                "name the server that has the right files: {}",
                joined(record.outline().hosts().map(|it| state.name_of(it)))
            );
            Refusal::invalid(WHAT, why)
                .next(format!("skcli module match {} --from SERVER", record.name))
        })
}

fn require_safe(adjustment: &Adjustment, request: &MatchRequest) -> Result<(), Refusal> {
    let (module, source, target) = (
        &request.module,
        &adjustment.source.name,
        &adjustment.target.name,
    );
    if let Some((step, why)) = adjustment.accounts.on_primary.first() {
        let why = format!(
            "{} {} cannot get its number on {target}: {why}",
            step.account.kind, step.account.name
        );
        return Err(Refusal::not_now(WHAT, why).next(format!(
            "on {target}, stop that process or renumber that account; then repeat the command"
        )));
    }
    // After a failover, the last edit is on the standby.
    let newer = adjustment.newer_on_target();
    if request.from.is_empty() && !newer.is_empty() {
        let why = format!(
            "the standby {target} has the more recent change of {}",
            joined(newer.iter().map(|it| it.display()))
        );
        return Err(Refusal::not_now(WHAT, why).next(format!("skcli module match {module} --from {source}    # if {target} is new or was reinstalled; use --from {target} if you edited the files there. Both show the differences first")));
    }
    Ok(())
}
