//! `skcli module match`.

use std::path::Path;
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, MatchRequest};
use consensus::state::{ClusterState, MirrorRecord, ServerId};
use protect::accounts::Names;
use protect::fallback::EndReversal;
use protect::files::{Choice, Held};
use protect::host_settings::FindHostSettings;
use protect::inventory::Inspect;
use protect::logins::{LoginPlan, Occasion};
use protect::standby::Adjust;

use super::adjustment::{Adjustment, Numbers};
use super::copying::{chosen_paths, paths};
use super::{host_settings, joined, logins};
use crate::core::cluster::maintenance::JsonDocument as _;
use crate::core::cluster::owners::{Owners, Verdict, accounts_of};
use crate::core::cluster::replacement::{is_unmatched, joined_late};
use crate::core::mirror::start_choice::last_primary;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::setup::config;
use crate::services::observer::probes::records;
use crate::services::observer::readiness::{matching, renewed_everywhere};
use crate::services::rpc::lookup::{newest_mirror, newest_outline, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the accounts and configuration files were not matched";

#[derive(PartialEq)]
pub(super) enum Caller {
    Operator,
    /// Nobody has seen the plan, so only what the replacement had before its join may change.
    Join,
}

pub(super) async fn run(
    daemon: Arc<Daemon>,
    request: MatchRequest,
    caller: Caller,
) -> Result<ChangeReply, Refusal> {
    let (member, module) = (require_member(&daemon, WHAT)?, &request.module);
    let (state, outline) = newest_outline(&member, WHAT, module).await?;
    if request.host && (!request.files.is_empty() || state.farm(&outline.name).is_some()) {
        return Err(Refusal::invalid(
            WHAT,
            "--host-settings is only for a mirror, and takes no --file",
        )
        .next("skcli module match --help"));
    }
    if state.farm(&outline.name).is_some() {
        let cluster = super::site::Cluster::new(&daemon, &member, &outline.name, &request.author);
        return Box::pin(cluster.match_farm(&outline, &request)).await;
    }
    let (state, record) = newest_mirror(&member, WHAT, module).await?;
    let primary = record.primary.or_else(|| last_primary(&state, &record));
    let servers @ [source, target] = direction(&state, &record, primary, &request.from)?;
    let package = config::read_package(&member, WHAT, &record.package).await?;
    if request.host {
        let wanted = FindHostSettings {
            module: module.clone(),
            units: package.configuration().units.names.clone(),
            coverage: protect::coverage::Coverage::of(package.configuration()),
        };
        let lines = host_settings::copy(&member, servers, wanted, &request).await?;
        if !request.dry_run {
            renewed_everywhere(&member).await;
        }
        return Ok(ChangeReply::new(lines, record.epoch.0));
    }
    let surveys = renewed_everywhere(&member).await;
    let survey = |server: ServerId| {
        surveys
            .get(&server)
            .and_then(|it| it.modules.get(module))
            .cloned()
            .unwrap_or_default()
    };
    let found = servers.map(|it| accounts_of(&survey(it).owners));
    let owners = Owners::of(&member.state())
        .modules
        .remove(&record.installation)
        .unwrap_or_default();
    let Verdict {
        right: [right, right_on_target],
        undecided: [undecided, _],
    } = owners.judge(servers, found.each_ref());
    if request.from.is_empty() && !undecided.is_empty() {
        let why = format!(
            "the servers have different accounts for the numbers of {}, and it is not recorded which of them owns the files",
            joined(
                undecided
                    .iter()
                    .map(|(kind, name)| format!("{kind} {name}"))
            )
        );
        return Err(Refusal::not_now(WHAT, why).next(format!("skcli module match {module} --from SERVER    # the one on which `ls -l` shows the right owners")));
    }
    // The numbers on a primary change only where they are known to be wrong.
    let is_to_primary = primary == Some(target);
    let wanted = Inspect {
        matching: matching::of(package.configuration()).unwrap_or_default(),
        owners: if is_to_primary {
            &right | &undecided
        } else {
            found[0].iter().map(|it| (it.1, it.2.clone())).collect()
        },
        module: module.clone(),
        ..Inspect::default()
    };
    let choice = choice_of(&request)?;
    let plan = async || {
        let numbers = if is_to_primary {
            Numbers::OfOwners
        } else {
            Numbers::Except(&right_on_target)
        };
        let mut adjustment =
            Adjustment::plan(&member, WHAT, servers, wanted.clone(), numbers).await?;
        adjustment.choose(&choice);
        Ok::<_, Refusal>(adjustment)
    };
    let mut adjustment = plan().await?;
    let reverse = plan_accounts(&member, [target, source], &right_on_target).await?;
    adjustment.require_software(WHAT)?;
    require_numbers(&adjustment)?;
    require_covered(&request, |path| adjustment.covers(path))?;
    let route = adjustment.route(&member, WHAT, module);
    if request.from.is_empty() || caller == Caller::Join {
        route.require_sound(&adjustment.files)?;
    }
    if request.from.is_empty() && joined_late(&state, &record, source).is_some() {
        refuse_defaults(&adjustment, module)?;
    }
    route.require_decided(&adjustment.files)?;
    let is_edited = joined_late(&state, &record, target)
        .is_some_and(|joined_unix_ms| adjustment.replaces_edit_since(joined_unix_ms));
    if caller == Caller::Join
        && (is_edited || reverse.as_ref().is_some_and(|it| !it.steps().is_empty()))
    {
        return Err(Refusal::not_now(
            WHAT,
            "that would replace a recent edit, or renumber an account of the surviving server",
        ));
    }

    let mut steps = Vec::from_iter(
        reverse
            .iter()
            .chain([&adjustment])
            .flat_map(Adjustment::steps),
    );
    let renumbered_primary = reverse.iter().chain([&adjustment]).find(|it| {
        Some(it.target.id) == primary
            && it.accounts.on_standby.iter().any(|round| !round.is_empty())
    });
    let risk_of_new_files = renumbered_primary.map(|it| Line::risk(format!("replicated files keep their numbers, so check the owners of those that these accounts have created on {}", it.target.name)));
    for server in servers {
        steps.extend(survey(server).unguarded.iter().map(|unit| {
            format!(
                "on {}, {unit} gets its drop-in again",
                state.name_of(server)
            )
        }));
    }
    let is_chosen = caller == Caller::Operator && choice == Choice::All;
    let is_whole = request.files.is_empty();
    if is_chosen && wanted.matching.follows {
        steps.push(format!(
            "the settings of {} count as the current ones, also if they were reverted",
            request.from
        ));
    }
    let occasion = if request.from.is_empty() {
        Occasion::Routine
    } else {
        Occasion::Choice
    };
    let people = match wanted.matching.has_logins && is_whole {
        true => logins::plan(&member, servers, occasion).await?,
        false => LoginPlan::default(),
    };
    steps.extend(logins::steps(&people, &adjustment.target.name));
    let new_servers = Vec::from_iter(servers.into_iter().filter(|server| {
        wanted.matching.follows && is_whole && is_unmatched(&state, &record, *server)
    }));
    steps.extend(
        new_servers
            .iter()
            .map(|it| format!("{} may run {module} from now on", state.name_of(*it))),
    );
    let mut risk_of_logins = logins::risk(&people, &adjustment.target.name).map(Line::risk);
    if steps.is_empty() {
        if !request.dry_run && !adjustment.has_files() {
            // Equal files become the state on which the servers have agreed.
            route.copy(adjustment.files).await?;
        }
        let line = risk_of_logins.unwrap_or_else(|| {
            Line::info(format!(
                "the accounts and configuration files of {module} match"
            ))
        });
        return Ok(ChangeReply::new([line], record.epoch.0));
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
        if let Some(reverse) = reverse {
            reverse.apply(&member, WHAT, module, Vec::new()).await?;
            // That has changed the free numbers of the source.
            adjustment = plan().await?;
        }
        adjustment.apply(&member, WHAT, module, Vec::new()).await?;
        if !people.changes.is_empty() {
            let remaining = logins::copy(&member, servers, occasion).await?;
            risk_of_logins = logins::risk_of(&remaining, &state.name_of(target)).map(Line::risk);
        }
        if is_chosen && wanted.matching.follows {
            for server in servers {
                task::run(&member, server, WHAT, EndReversal(module.clone())).await?;
            }
        }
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
        for server in new_servers {
            records::record_matched(&member, &record.name, &request.author, server).await?;
        }
        renewed_everywhere(&member).await;
        Plan::from_iter(steps)
    };
    lines.extend(risk_of_new_files.into_iter().chain(risk_of_logins));
    lines.extend(needs_restart.then(|| {
        Line::risk(format!("the files of the running primary are replaced; if those of {} are faulty, neither server can start {module}", state.name_of(source)))
    }));
    lines.extend(needs_restart.then(|| {
        Line::advice(format!(
            "the application reads the new files at its next start: skcli module restart {module}"
        ))
    }));
    Ok(ChangeReply::new(lines, record.epoch.0))
}

/// Gives `owners` the numbers of the first server on the second one, and copies no file.
async fn plan_accounts(
    member: &Member,
    servers: [ServerId; 2],
    owners: &Names,
) -> Result<Option<Adjustment>, Refusal> {
    if owners.is_empty() {
        return Ok(None);
    }
    let wanted = Inspect {
        owners: owners.clone(),
        ..Inspect::default()
    };
    let adjustment = Adjustment::plan(member, WHAT, servers, wanted, Numbers::OfOwners).await?;
    require_numbers(&adjustment).map(|()| Some(adjustment))
}

/// The source keeps its numbers, because the replicated files have them.
pub(super) fn require_numbers(adjustment: &Adjustment) -> Result<(), Refusal> {
    let (Some((step, why)), target) = (
        adjustment.accounts.on_primary.first(),
        &adjustment.target.name,
    ) else {
        return Ok(());
    };
    let why = format!(
        "{} {} of {} cannot keep its number: {why}",
        step.account.kind, step.account.name, adjustment.source.name
    );
    Err(Refusal::not_now(WHAT, why).next(format!(
        "on {target}, stop the processes of that account, or renumber it with usermod or groupmod and chown its files outside the module; then repeat the command"
    )))
}

/// Those of a stopped module are the last ones.
pub(super) fn primary_and_standby(
    state: &ClusterState,
    record: &MirrorRecord,
    what: &str,
) -> Result<[ServerId; 2], Refusal> {
    let primary = record.primary.or_else(|| last_primary(state, record));
    primary
        .and_then(|it| Some([it, record.peer_of(it)?]))
        .ok_or_else(|| {
            Refusal::not_now(
                what,
                format!(
                    "{} has never had a primary, or has no second server",
                    record.name
                ),
            )
            .next(format!("skcli module status {}", record.name))
        })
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

/// What the options of the command decide.
pub(super) fn choice_of(request: &MatchRequest) -> Result<Choice, Refusal> {
    match (request.from.is_empty(), request.files.is_empty()) {
        (true, true) => Ok(Choice::None),
        (false, true) => Ok(Choice::All),
        (false, false) => Ok(Choice::Paths(chosen_paths(WHAT, &request.files)?)),
        (true, false) => Err(
            Refusal::invalid(WHAT, "--file needs the server whose version stays").next(format!(
                "skcli module match {} --from SERVER --file PATH",
                request.module
            )),
        ),
    }
}

pub(super) fn require_covered(
    request: &MatchRequest,
    is_covered: impl Fn(&Path) -> bool,
) -> Result<(), Refusal> {
    let module = &request.module;
    match request
        .files
        .iter()
        .find(|file| !is_covered(Path::new(file)))
    {
        Some(file) => Err(
            Refusal::invalid(WHAT, format!("{module} does not copy {file}"))
                .next(format!("skcli module config {module}    # lists its files")),
        ),
        None => Ok(()),
    }
}

/// The defaults of a replacement have no record, so they are in conflict with the edited files of the surviving server.
fn refuse_defaults(adjustment: &Adjustment, module: &str) -> Result<(), Refusal> {
    let (source, target) = (&adjustment.source.name, &adjustment.target.name);
    let held = adjustment.files.held.iter();
    let conflicts = Vec::from_iter(held.filter(|(_, why)| **why == Held::Conflict));
    if conflicts.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the primary {source} joined the cluster later, and may still have the default version of {}",
        paths(conflicts.into_iter().map(|(path, _)| path))
    );
    Err(Refusal::not_now(WHAT, why).next(format!("skcli module match {module} --from {target}    # if {source} has the defaults; use --from {source} if you edited the files there. Both show the differences first")))
}
