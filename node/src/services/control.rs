//! `swap` and `restart`: the primary of the module runs these verbs, wherever somebody types them.

use consensus::state::command::Switchover;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{ClusterState, Command, Epoch, ModuleName, VACANT};
use tokio::sync::oneshot;

use super::agents::ask_agent;
use super::change::VerbChange;
use super::lookup::{newest_mirror_heard_of, require_member, require_module, require_outline};
use super::refusal::Refusal;
use super::waiting::{Until, WaitGoal, wait_until};
use super::{once_only, reach};
use crate::agent::{self, RestartRefused, SwapRefused};
use crate::daemon::Daemon;

/// The longest wait for a switchover or restart. The scripts' own deadlines end it earlier.
const CONTROL_DEADLINE: Duration = Duration::from_secs(900);
/// The shortest wait for the application to start, even if stopping took all the time that the caller allowed.
const START_WAIT_MIN: Duration = Duration::from_secs(1);

/// Makes the primary of the module run `verb`. A farm or light module has none, and restarts on this server.
pub(super) async fn at_primary(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
    verb: Verb,
    what: &str,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, what)?;
    let (state, module) = require_outline(&member, what, &request.module).await?;
    if verb == Verb::Restart && state.farm(&module.name).is_some() {
        return restart_here(daemon, &errand(&request, verb)).await;
    }
    let (state, record) = newest_mirror_heard_of(&member, what, &request.module).await?;
    let Some(primary) = record.primary else {
        return Err(Refusal::not_now(what, "the module has no primary")
            .next(format!("skcli module state -m {}", record.name)));
    };
    let asked = errand(&request, verb);
    let began = Instant::now();
    let mut reply = if primary == member.id() {
        control_here(daemon, &asked).await?
    } else {
        match reach::ask(&member, primary, Call::Control(asked), what).await? {
            Outcome::Changed(reply) => reply,
            Outcome::NotReached(_)
            | Outcome::Refused(_)
            | Outcome::Checked(_)
            | Outcome::Report(_)
            | Outcome::Diverged(_) => return Err(reach::nonsense(what, &state.name_of(primary))),
        }
    };
    // A restart answers when the application runs again. A switchover answers earlier, because the former primary does not see
    // the application start on its successor.
    let successor = record.peer_of(primary).filter(|_| verb == Verb::Swap);
    if let Some(successor) = successor.filter(|_| request.wait_s > 0 && !request.dry_run) {
        let goal = WaitGoal {
            module: &record.name,
            servers: &[successor],
            until: Until::Leads,
        };
        let left = Duration::from_secs(request.wait_s).saturating_sub(began.elapsed());
        let started = wait_until(daemon, &member, goal, left.max(START_WAIT_MIN)).await?;
        reply.lines.extend(started);
    }
    Ok(reply)
}

fn errand(request: &ModuleRequest, verb: Verb) -> ControlRequest {
    ControlRequest {
        verb: verb.into(),
        module: request.module.clone(),
        author: request.author.clone(),
        wait_s: request.wait_s,
        dry_run: request.dry_run,
        errand: once_only::new_number(),
        from_script: request.from_script,
    }
}

/// Runs the verb on this server.
pub(super) async fn control_here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    match request.verb() {
        Verb::Swap => swap_here(daemon, request).await,
        Verb::Restart => restart_here(daemon, request).await,
        Verb::Place => super::placing::here(daemon, request).await,
        Verb::StopLast | Verb::StayStarted => super::stopping::here(daemon, request).await,
        Verb::CheckersOn | Verb::CheckersOff => super::switching::here(daemon, request).await,
        Verb::KeepAll => super::diverged::keep_all_here(daemon, request).await,
        Verb::Unspecified => Err(Refusal::invalid(
            "nothing was done",
            "this version does not know the verb",
        )),
    }
}

async fn swap_here(daemon: &Arc<Daemon>, request: &ControlRequest) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the roles were not exchanged";
    let member = require_member(daemon, WHAT)?;
    let (_, record) = newest_mirror_heard_of(&member, WHAT, &request.module).await?;
    let state_command = format!("skcli module state -m {}", record.name);
    if record.in_sync.len() < 2 {
        return Err(
            Refusal::not_now(WHAT, SwapRefused::NoSecondary.to_string()).next(state_command)
        );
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
        return Ok(ChangeReply {
            lines: change.lines(),
            epoch: record.epoch.0,
        });
    }
    let (done, answer) = oneshot::channel();
    let script = request.from_script.then(|| request.author.clone());
    ask_agent(
        daemon,
        &record.name,
        agent::Request::Swap { done, script },
        WHAT,
    )?;
    match tokio::time::timeout(CONTROL_DEADLINE, answer).await {
        Ok(Ok(Ok(epoch))) => Ok(ChangeReply {
            lines: vec![swapped(&member.state(), &record.name, epoch)],
            epoch: epoch.0,
        }),
        Ok(Ok(Err(refused))) => {
            Err(Refusal::not_now(WHAT, refused.to_string()).next(state_command))
        }
        Ok(Err(_)) | Err(_) => {
            Err(Refusal::unavailable(WHAT, "the agent did not finish").next(state_command))
        }
    }
}

/// Names the primary of `epoch`, which is the epoch of `state` or an earlier one.
fn swapped(state: &ClusterState, module: &ModuleName, epoch: Epoch) -> String {
    let record = state.modules.get(module);
    if let Some(record) = record.filter(|record| record.epoch == epoch) {
        return match record.primary {
            Some(primary) => format!("module {module}: {} is primary", state.name_of(primary)),
            None => format!("module {module}: nobody is primary"),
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

async fn restart_here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the application was not restarted";
    let member = require_member(daemon, WHAT)?;
    let record = require_module(&member, WHAT, &request.module).await?;
    let reply = |line: String| ChangeReply {
        lines: vec![line],
        epoch: record.epoch.0,
    };
    if request.dry_run {
        return Ok(ChangeReply {
            lines: vec![
                format!(
                    "would be: {} stopped and started again on {}; no role changes",
                    record.name,
                    member.name()
                ),
                format!(
                    "risk: clients of {} wait as long as that takes",
                    record.name
                ),
            ],
            epoch: record.epoch.0,
        });
    }
    let (done, answer) = oneshot::channel();
    let script = request.from_script.then(|| request.author.clone());
    ask_agent(
        daemon,
        &record.name,
        agent::Request::Restart { done, script },
        WHAT,
    )?;
    let log_command = format!("skcli module log -m {}", record.name);
    match tokio::time::timeout(CONTROL_DEADLINE, answer).await {
        Ok(Ok(Ok(()))) => Ok(reply(format!(
            "module {}: restarted on {}",
            record.name,
            member.name()
        ))),
        Ok(Ok(Err(refused @ RestartRefused::NotServing))) => {
            Err(Refusal::not_now(WHAT, refused.to_string())
                .next(format!("skcli module start -m {} --wait 60", record.name)))
        }
        Ok(Ok(Err(refused @ RestartRefused::Failed))) => {
            Err(Refusal::not_now(WHAT, refused.to_string()).next(log_command))
        }
        Ok(Err(_)) | Err(_) => {
            Err(Refusal::unavailable(WHAT, "the agent did not finish").next(log_command))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::story::{S1, S2, Story};
    use super::*;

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
