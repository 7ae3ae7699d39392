//! `skcli module switchover`: a switchover. The primary runs it, wherever somebody types it.

use std::sync::Arc;
use std::time::Duration;

use api::health::{Condition, State};
use api::peer::v1::{ControlRequest, Verb};
use api::plan::Line;
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::command::Switchover;
use consensus::state::{ClusterState, Command, Epoch, MirrorRecord, ModuleName, ServerId, VACANT};
use evidence::Evidence;
use tokio::sync::oneshot;

use super::{CONTROL_DEADLINE, asker, at_primary, copy_check, recorded_errand};
use crate::agent::{self, SwapRefused};
use crate::core::cluster::replacement::is_held;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::interventions::is_updating_packages;
use crate::services::module::maintenance;
use crate::services::module::protection::containers::before_switchover;
use crate::services::module::status::state::{self, excluded_on_peer};
use crate::services::observer::overview::{HealthWatch, switchover_risks};
use crate::services::rpc::agents::ask_agent;
use crate::services::rpc::change::{VerbChange, risk_of_differences};
use crate::services::rpc::lookup::{newest_mirror_heard_of, require_member};
use crate::services::rpc::preconditions::{check_epoch, under_way};
use crate::services::rpc::refusal::Refusal;

/// How long the later of two callers waits for the switchover of the earlier one, so that it can be told the outcome.
const OTHER_SWAP_WAIT: Duration = Duration::from_secs(5);
/// How long a switchover without `--wait` waits for a package manager.
const UPDATE_WAIT: Duration = Duration::from_secs(10);
const UPDATE_POLL: Duration = Duration::from_millis(250);
const NOT_SWAPPED: &str = "the switchover was not done";

pub(crate) async fn swap(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    at_primary(daemon, request, Verb::Swap, NOT_SWAPPED).await
}

/// Runs on the primary.
pub(super) async fn here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = NOT_SWAPPED;
    let member = require_member(daemon, WHAT)?;
    // A script asks because the application has failed, which cannot wait.
    let mut risks = Vec::new();
    if !request.dry_run && !request.from_script {
        await_package_managers(&member, request).await?;
        let wait = Duration::from_secs(request.wait_s).clamp(UPDATE_WAIT, CONTROL_DEADLINE);
        Box::pin(before_switchover(
            daemon,
            &member,
            NOT_SWAPPED,
            &request.module,
            wait,
        ))
        .await?;
        // The findings of this primary end with the handover. This may wait, so it precedes the checks.
        let (_, record) = newest_mirror_heard_of(&member, WHAT, &request.module).await?;
        risks = switchover_risks(daemon, &member, &record).await;
    }
    let (state, record) = newest_mirror_heard_of(&member, WHAT, &request.module).await?;
    check_epoch(&state, WHAT, &record.name, request.expected_epoch)?;
    maintenance::refuse_module(&state, WHAT, &record.name)?;
    if let Some(peer) = record.peer_of(member.id()) {
        maintenance::refuse_server(&state, WHAT, peer)?;
    }
    let state_command = format!("skcli module status {}", record.name);
    if record.in_sync.len() < 2 {
        maintenance::refuse_backup(&state, WHAT, &record.outline())?;
        return Err(Refusal::not_now(WHAT, SwapRefused::NoSecondary.to_string())
            .kind("no_secondary")
            .field("module", &record.name)
            .next(state_command));
    }
    if let Some(other) = excluded_on_peer(daemon, &member, &record).await {
        return Err(
            Refusal::not_now(WHAT, SwapRefused::Excluded(other).to_string()).next(state_command),
        );
    }
    if let Some(successor) = record.peer_of(member.id()) {
        let configuration = daemon
            .agent(&record.name)
            .and_then(|it| it.report().borrow().configuration.clone());
        if configuration.is_some_and(|it| is_held(&state, &record, &it, successor)) {
            let why = format!(
                "the new server {} lacks the settings of the application",
                state.name_of(successor)
            );
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "skcli module match {} --from {}",
                record.name,
                member.name()
            )));
        }
        copy_check::require(daemon, &member, &record, successor, WHAT).await?;
    }
    if request.dry_run {
        let mut change = VerbChange::new(&member, WHAT, &request.author, true);
        change
            .make(Command::Switchover(Switchover {
                module: record.name.clone(),
                epoch: record.epoch,
                from: member.id(),
                to: record.peer_of(member.id()).unwrap_or(VACANT),
            }))
            .await?;
        let health = HealthWatch::start(daemon, &member)
            .await
            .module(&record.name);
        let faults = health.evidence_in(&[Condition::Data, Condition::Standby], &[State::Failed]);
        let risks = faults.iter().map(|it| Line::risk(&it.detail));
        let wait = updating_server(&member, &record).await.map(|it| {
            Line::notice(format!(
                "the switchover waits for the package manager on {}",
                state.name_of(it)
            ))
        });
        return Ok(ChangeReply::new(change.lines(), record.epoch.0)
            .followed_by(keeps_guest(daemon, &record.name).then(|| {
                Line::notice("its guest keeps its memory and connections, and only pauses")
            }))
            .followed_by(wait)
            .followed_by(risks));
    }
    let epoch = hand_over(daemon, &member, &record.name, request)
        .await
        .map_err(|refusal| refusal.next(state_command))?;
    let state = member.state();
    let reply = ChangeReply::new([swapped(&state, &record.name, epoch)], epoch.0);
    risks.extend(risk_of_differences(&state, &record));
    Ok(reply.followed_by(risks.into_iter().map(Line::risk)))
}

/// Whether a switchover moves a guest without a reboot.
pub(super) fn keeps_guest(daemon: &Daemon, module: &ModuleName) -> bool {
    let configuration = daemon
        .agent(module)
        .and_then(|agent| agent.report().borrow().configuration.clone());
    configuration.is_some_and(|known| known.keeps_memory())
}

async fn updating_server(member: &Arc<Member>, record: &MirrorRecord) -> Option<ServerId> {
    let peer = record
        .peer_of(member.id())
        .filter(|it| record.has_files() && record.in_sync.contains(it))?;
    if is_updating_packages(member.paths.root()) {
        return Some(member.id());
    }
    let report = tokio::time::timeout(
        OTHER_SWAP_WAIT,
        state::ask(member, &record.outline(), peer, false),
    )
    .await;
    report.ok()??.is_updating_packages.then_some(peer)
}

/// A package script must not find other files under its paths halfway through.
async fn await_package_managers(
    member: &Arc<Member>,
    request: &ControlRequest,
) -> Result<(), Refusal> {
    let deadline = tokio::time::Instant::now()
        + Duration::from_secs(request.wait_s).clamp(UPDATE_WAIT, CONTROL_DEADLINE);
    let (_, record) = newest_mirror_heard_of(member, NOT_SWAPPED, &request.module).await?;
    while let Some(server) = updating_server(member, &record).await {
        if tokio::time::Instant::now() >= deadline {
            let why = format!(
                "a package manager is still running on {}",
                member.name_of(server)
            );
            return Err(Refusal::not_now(NOT_SWAPPED, why).next(format!(
                "skcli module switchover {} --wait 900    # waits for it",
                record.name
            )));
        }
        tokio::time::sleep(UPDATE_POLL).await;
    }
    Ok(())
}

/// Asks the agent, which takes one switchover for each epoch. Returns the new epoch.
async fn hand_over(
    daemon: &Daemon,
    member: &Member,
    module: &ModuleName,
    request: &ControlRequest,
) -> Result<Epoch, Refusal> {
    let (done, answer) = oneshot::channel();
    let asker = asker(request);
    ask_agent(
        daemon,
        module,
        agent::Request::Swap { done, asker },
        NOT_SWAPPED,
    )?;
    match tokio::time::timeout(CONTROL_DEADLINE, answer).await {
        Ok(Ok(Ok(epoch))) => Ok(epoch),
        Ok(Ok(Err(SwapRefused::UnderWay { at, by }))) => {
            after_other_swap(member, module, request.expected_epoch, at, &by).await
        }
        Ok(Ok(Err(refused))) => {
            check_epoch(&member.state(), NOT_SWAPPED, module, request.expected_epoch)?;
            Err(Refusal::not_now(NOT_SWAPPED, refused.to_string()))
        }
        Ok(Err(_)) | Err(_) => Err(Refusal::unavailable(
            NOT_SWAPPED,
            "the agent did not finish",
        )),
    }
}

/// Waits for the switchover that `author` has asked for `at` this epoch. A caller that has `expected` no epoch shares its outcome.
async fn after_other_swap(
    member: &Member,
    module: &ModuleName,
    expected: u64,
    at: Epoch,
    author: &str,
) -> Result<Epoch, Refusal> {
    let patience = if expected == 0 {
        CONTROL_DEADLINE
    } else {
        OTHER_SWAP_WAIT
    };
    let mut applied = member.consensus.watch();
    let ended = applied.wait_for(|applied| {
        applied
            .state
            .modules
            .get(module)
            .is_none_or(|record| record.epoch != at)
    });
    // The state tells how the wait has ended.
    drop(tokio::time::timeout(patience, ended).await);
    let state = member.state();
    check_epoch(&state, NOT_SWAPPED, module, expected)?;
    match state.modules.get(module) {
        Some(record) if record.epoch == at => {
            Err(under_way(NOT_SWAPPED, &record.outline(), author))
        }
        Some(record) if record.primary != Some(member.id()) => Ok(record.epoch),
        Some(_) | None => Err(Refusal::not_now(
            NOT_SWAPPED,
            SwapRefused::Overtaken.to_string(),
        )),
    }
}

/// The answer to a switchover that is on record under the same errand. The new primary would otherwise switch back.
pub(super) fn done_before(
    state: &ClusterState,
    module: &ModuleName,
    request: &ControlRequest,
) -> Option<ChangeReply> {
    let errand = recorded_errand(request)?;
    let epoch = state
        .events
        .iter()
        .rfind(|event| Evidence::read(&event.evidence).errand.as_ref() == Some(&errand))?
        .epoch?;
    Some(ChangeReply::new([swapped(state, module, epoch)], epoch.0))
}

/// Names the primary of `epoch`, which is the epoch of `state` or an earlier one.
fn swapped(state: &ClusterState, module: &ModuleName, epoch: Epoch) -> String {
    let record = state.modules.get(module);
    if let Some(record) = record.filter(|record| record.epoch == epoch) {
        return match record.primary {
            Some(primary) => format!("module {module}: {} is primary", state.name_of(primary)),
            None => format!("module {module}: no server is primary"),
        };
    }
    // The roles have changed again since.
    let event = state.events.iter().find(|event| {
        event.module.as_ref() == Some(module)
            && event.epoch == Some(epoch)
            && event.kind.moves_primary()
    });
    match event {
        Some(event) => format!("module {module}: {}", event.kind),
        None => format!("module {module}: the roles have changed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// The answer to a switchover named its epoch, but the primary of a later one.
    #[test]
    fn regression_a_switchover_names_the_primary_of_its_epoch() {
        let mut story = Story::mirrored();
        let (module, asked_at) = (story.record().name.clone(), story.record().epoch);
        let mut switch = |from, to| {
            let epoch = story.record().epoch;
            let module = module.clone();
            story.apply(Command::Switchover(Switchover {
                module,
                epoch,
                from,
                to,
            }));
            (story.state.clone(), story.record().epoch)
        };
        let (state, epoch) = switch(S1, S2);
        assert!(epoch > asked_at);
        assert_eq!(swapped(&state, &module, epoch), "module db: s2 is primary");
        let (later, _) = switch(S2, S1);
        assert_eq!(
            swapped(&later, &module, epoch),
            "module db: planned switchover: s2 is primary, s1 secondary"
        );
    }
}
