//! `skcli cluster upgrade`: puts a plan on record, aborts it, and tells its progress. Each member then does its part in [`runner`].

pub(in crate::services) mod lease;
pub(in crate::services) mod programs;
pub(super) mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::plan::Line;
use api::v1::{UpgradeOutcome, UpgradeReply, UpgradeRequest};
use consensus::state::{ClusterState, Command, DOCUMENT_BYTES_MAX, ModuleName, Note, ServerId};

use crate::core::cluster::upgrade::{DOCUMENT, Outcome, Plan, Wishes, is_running, planning};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::observer::readiness::findings;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};

const NOT_BEGUN: &str = "the upgrade was not started";
const NOT_ABORTED: &str = "nothing was aborted";
const FOLLOW: &str = "skcli cluster upgrade --follow";

pub(super) async fn upgrade(
    daemon: &Arc<Daemon>,
    request: &UpgradeRequest,
) -> Result<UpgradeReply, Refusal> {
    if request.abort {
        abort(daemon, request).await
    } else {
        begin(daemon, request, None).await
    }
}

/// Needs no majority, because the cluster may lack one just while somebody follows.
pub(super) fn progress(daemon: &Daemon) -> Result<UpgradeReply, Refusal> {
    const WHAT: &str = "there is no upgrade to show";
    let state = require_member(daemon, WHAT)?.state();
    let plan = Plan::of(&state).ok_or_else(|| {
        Refusal::unknown(WHAT, "this cluster has had none").next("skcli cluster upgrade --dry-run")
    })?;
    Ok(reply(&state, plan))
}

async fn begin(
    daemon: &Arc<Daemon>,
    request: &UpgradeRequest,
    lease_ms: Option<u64>,
) -> Result<UpgradeReply, Refusal> {
    if request.timeout_s == 0 {
        return Err(Refusal::invalid(
            NOT_BEGUN,
            "the timeout must be 1 s or more",
        ));
    }
    let member = require_member(daemon, NOT_BEGUN)?;
    let state = newest_state(&member, NOT_BEGUN).await?;
    if is_running(&state) {
        return Err(Refusal::not_now(NOT_BEGUN, "another one is in progress")
            .next(format!("{FOLLOW}    or    skcli cluster upgrade --abort")));
    }
    if let Some(down) = state.members.values().find(|each| each.is_down) {
        let why = format!("{} is down; start it, or remove it permanently", down.name);
        return Err(Refusal::not_now(NOT_BEGUN, why).next("skcli cluster status"));
    }
    let (mut versions, mut lines) = (BTreeMap::<ServerId, String>::new(), BTreeMap::new());
    // It could not record its progress, and may belong to somebody else.
    let restricted = crate::core::cluster::maintenance::restricted_witness(&state);
    if let Some(name) = restricted
        .filter(|_| lease_ms.is_some())
        .map(|it| state.name_of(it))
    {
        let why = format!("the restricted witness {name} keeps the lease with which it joined");
        return Err(Refusal::not_now(NOT_BEGUN, why).next(format!(
            "skcli cluster leave    # on {name}; let it join again after the change"
        )));
    }
    let mut releases = Vec::new();
    for id in state
        .members
        .keys()
        .copied()
        .filter(|it| Some(*it) != restricted)
    {
        let program = programs::fit(daemon, &member, id, request.reboot, NOT_BEGUN).await?;
        let both = program.on_disk.iter().chain([&program.version]);
        releases.extend(both.map(|version| (version.clone(), state.name_of(id))));
        if program.on_disk.is_some() || request.all || request.reboot {
            let version = program.on_disk.unwrap_or_else(|| program.version.clone());
            let does = if request.reboot {
                "reboots"
            } else {
                "restarts"
            };
            let (name, from) = (state.name_of(id), program.version);
            lines.insert(
                id,
                Line::step(format!("{name} {does}, from {from} to {version}")),
            );
            versions.insert(id, version);
        }
    }
    programs::require_neighbours(&releases, NOT_BEGUN)?;
    // A server that has a turn gets its clients back by itself.
    let forgotten = Plan::of(&state)
        .filter(|former| {
            let drained = former.left_drained(&state);
            drained.is_some_and(|server| !versions.contains_key(&server))
        })
        .and_then(|former| still_drained(&state, &former));
    if versions.is_empty() {
        let line = "nothing to do: every member runs the program that is installed on it; --all restarts them anyway";
        let cleared = clear_failure(&member, &state, request).await?;
        let lines = [Line::info(line)].into_iter().chain(cleared);
        return Ok(told(lines.chain(forgotten.map(Line::info))));
    }
    if let Some(why) = forgotten {
        return Err(Refusal::not_now(NOT_BEGUN, why));
    }
    let wishes = Wishes {
        reboots: request.reboot,
        returns_roles: request.back,
        accepts_pause: request.accept_pause,
        settle_s: request.settle_s,
        timeout_s: request.timeout_s,
        lease_ms,
    };
    let plan = planning::plan(&state, versions, wishes, &request.author);
    let placed = super::plan::plan(daemon, &member, &[]).await.modules;
    let groups: BTreeMap<String, String> = placed
        .into_iter()
        .filter_map(|each| Some((each.module, each.exclusive?)))
        .collect();
    let forecast = planning::forecast(&state, &plan, &groups)
        .map_err(|no| Refusal::not_now(NOT_BEGUN, no.why).next(no.next))?;
    for turn in &plan.turns {
        if let Some(why) = runner::obstacle(daemon, &member, &state, &plan.wishes, turn).await {
            return Err(Refusal::not_now(NOT_BEGUN, why).next("skcli status"));
        }
    }
    let modules = Vec::from_iter(plan.turns.iter().flat_map(|turn| turn.modules.clone()));
    let risks = check_readiness(&member, &state, &modules, NOT_BEGUN).await?;
    if request.dry_run {
        let in_order = plan
            .turns
            .iter()
            .filter_map(|turn| lines.remove(&turn.server));
        let lease = lease_ms.map(|it| Line::step(format!("the lease is {it} ms from then on")));
        return Ok(told(in_order.chain(lease).chain(forecast).chain(risks)));
    }
    record(&member, &state, &plan, &request.author, NOT_BEGUN).await?;
    Ok(reply(&state, plan))
}

/// Refuses when a server may be unable to start one of `modules`. Returns the other findings as risks.
pub(in crate::services) async fn check_readiness(
    member: &Member,
    state: &ClusterState,
    modules: &[ModuleName],
    what: &str,
) -> Result<Vec<Line>, Refusal> {
    for module in modules {
        crate::services::module::maintenance::refuse_module(state, what, module)?;
    }
    let found = findings::of(member, state, modules).await;
    if let Some(finding) = found.iter().find(|it| planning::is_blocking(it)) {
        return Err(findings::refusal(what, finding));
    }
    Ok(Vec::from_iter(
        found.iter().map(|it| Line::risk(findings::text(it))),
    ))
}

/// Clears the failure of the last upgrade, because every member is up and runs its installed program.
async fn clear_failure(
    member: &Arc<Member>,
    state: &ClusterState,
    request: &UpgradeRequest,
) -> Result<Vec<Line>, Refusal> {
    let Some(plan) = Plan::of(state).and_then(|plan| plan.aborted(state)) else {
        return Ok(Vec::new());
    };
    let cleared = "the failure of the last upgrade is cleared";
    let line = if request.dry_run {
        Line::step(cleared)
    } else {
        record(member, state, &plan, &request.author, NOT_BEGUN).await?;
        Line::info(cleared)
    };
    let reboots =
        "it may not have rebooted every member; to do that: skcli cluster upgrade --reboot";
    let reboots = plan.wishes.reboots.then(|| Line::info(reboots));
    Ok([line].into_iter().chain(reboots).collect())
}

async fn abort(daemon: &Daemon, request: &UpgradeRequest) -> Result<UpgradeReply, Refusal> {
    let member = require_member(daemon, NOT_ABORTED)?;
    let state = newest_state(&member, NOT_ABORTED).await?;
    let Some(plan) = Plan::of(&state).and_then(|plan| plan.aborted(&state)) else {
        let why = "no upgrade is in progress or has failed, or it was already aborted";
        return Err(Refusal::not_now(NOT_ABORTED, why).next(FOLLOW));
    };
    let line = plan.log.last().cloned().unwrap_or_default();
    if request.dry_run {
        return Ok(told([Line::step(line), Line::no_risk()]));
    }
    record(&member, &state, &plan, &request.author, NOT_ABORTED).await?;
    let lines = [line].into_iter().chain(still_drained(&state, &plan));
    Ok(told(lines))
}

/// Writes `plan` in place of the one in `state`. The cluster refuses that when another member was quicker.
async fn record(
    member: &Arc<Member>,
    state: &ClusterState,
    plan: &Plan,
    author: &str,
    what: &str,
) -> Result<(), Refusal> {
    let content = serde_json::to_vec(plan).map_err(|error| Refusal::failed(what, chain(error)))?;
    // The other half is for the log.
    if plan.log.len() == 1 && content.len() > DOCUMENT_BYTES_MAX / 2 {
        return Err(Refusal::not_now(what, "the plan is too large to be stored"));
    }
    let line = plan.log.last().cloned().unwrap_or_default();
    let write = state.replacing(DOCUMENT, content, Some(Note::new("upgrade", &[], line)));
    let mut change = VerbChange::new(member, what, author, false).awaited();
    change.make(Command::WriteDocument(write)).await
}

fn still_drained(state: &ClusterState, plan: &Plan) -> Option<String> {
    let name = state.name_of(plan.left_drained(state)?);
    Some(format!(
        "{name} takes no new clients until: skcli node drain {name} --undo"
    ))
}

/// An answer without a plan to follow.
fn told(lines: impl IntoIterator<Item: Into<Line>>) -> UpgradeReply {
    let plan = api::plan::Plan::from_iter(lines);
    UpgradeReply {
        lines: plan.printed(),
        typed: Some(plan),
        ..UpgradeReply::default()
    }
}

fn reply(state: &ClusterState, plan: Plan) -> UpgradeReply {
    let drained = still_drained(state, &plan);
    let (outcome, failure) = match plan.outcome {
        Outcome::Running => (UpgradeOutcome::Running, String::new()),
        Outcome::Done => (UpgradeOutcome::Done, String::new()),
        Outcome::Aborted => (UpgradeOutcome::Aborted, String::new()),
        Outcome::Failed(why) => (UpgradeOutcome::Failed, why),
    };
    UpgradeReply {
        plan: plan.id,
        typed: None,
        lines: plan.log.into_iter().chain(drained).collect(),
        outcome: outcome.into(),
        failure,
        timeout_s: plan.wishes.timeout_s,
    }
}
