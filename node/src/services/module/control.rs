//! `swap` and `restart`: the primary of the module runs these verbs, wherever somebody types them.

pub(super) mod force;
pub(super) mod former_copies;
pub(super) mod stop;
pub(crate) mod wait;

use consensus::state::command::Switchover;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{ClusterState, Command, Epoch, ModuleName, Note, VACANT};
use tokio::sync::oneshot;

use crate::agent::{self, Asker, RestartRefused, SwapRefused};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::access::note_on_module;
use crate::services::rpc::agents::ask_agent;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::dedup::OnceOnly;
use crate::services::rpc::lookup::{
    newest_mirror_heard_of, require_member, require_module, require_outline,
};
use crate::services::rpc::preconditions::{check_epoch, check_newest, under_way};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::{dedup, forward};
use wait::{Until, WaitGoal, wait_until};

/// The longest wait for a switchover or restart. The scripts' own deadlines end it earlier.
const CONTROL_DEADLINE: Duration = Duration::from_secs(900);
/// The shortest wait for the application to start, even if stopping took all the time that the caller allowed.
const START_WAIT_MIN: Duration = Duration::from_secs(1);
/// How long the later of two callers waits for the switchover of the earlier one, so that it can be told the outcome.
const OTHER_SWAP_WAIT: Duration = Duration::from_secs(5);
const NOT_SWAPPED: &str = "the roles were not exchanged";

/// The verbs that this server has run, whichever socket they came through.
static ERRANDS: LazyLock<OnceOnly> = LazyLock::new(OnceOnly::default);

/// Makes the primary of the module run `verb`. A farm or light module has none, and restarts on this server.
pub(super) async fn at_primary(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
    verb: Verb,
    what: &str,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, what)?;
    let (state, module) = require_outline(&member, what, &request.module).await?;
    let asked = errand(&request, verb);
    if verb == Verb::Restart && state.farm(&module.name).is_some() {
        return once_here(daemon, asked).await;
    }
    let (state, record) = newest_mirror_heard_of(&member, what, &request.module).await?;
    if let Some(reply) = done_before(&state, &record.name, &asked) {
        return Ok(reply);
    }
    check_epoch(&state, what, &record.name, request.expected_epoch)?;
    let Some(primary) = record.primary else {
        return Err(Refusal::not_now(what, "the module has no primary")
            .next(format!("skcli module state -m {}", record.name)));
    };
    let began = Instant::now();
    let mut reply = if primary == member.id() {
        once_here(daemon, asked).await?
    } else {
        match forward::ask(&member, primary, Call::Control(asked), what).await? {
            Outcome::Changed(reply) => reply,
            Outcome::NotReached(_)
            | Outcome::Refused(_)
            | Outcome::Checked(_)
            | Outcome::Report(_)
            | Outcome::Diverged(_)
            | Outcome::Usage(_)
            | Outcome::Verified(_) => return Err(forward::nonsense(what, &state.name_of(primary))),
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
    let is_named = !request.errand.is_empty() && !request.dry_run;
    let number = if is_named {
        // The same name for another verb or module is another errand.
        let named = [
            verb.as_str_name().as_bytes(),
            request.module.as_bytes(),
            &request.errand,
        ]
        .join(&0);
        blake3::hash(&named).as_bytes()[..8].to_vec().into()
    } else if request.dry_run {
        bytes::Bytes::new()
    } else {
        dedup::new_number()
    };
    ControlRequest {
        verb: verb.into(),
        module: request.module.clone(),
        author: request.author.clone(),
        wait_s: request.wait_s,
        dry_run: request.dry_run,
        errand: number,
        from_script: request.from_script,
        expected_epoch: request.expected_epoch,
        records_errand: is_named,
    }
}

fn asker(request: &ControlRequest) -> Asker {
    Asker {
        author: request.author.clone(),
        is_script: request.from_script,
        expected: (request.expected_epoch != 0).then_some(Epoch(request.expected_epoch)),
        postscript: postscript(request).unwrap_or_default(),
    }
}

fn postscript(request: &ControlRequest) -> Option<String> {
    request
        .records_errand
        .then(|| format!("; errand {}", hex::encode(&request.errand)))
}

/// The answer to a switchover that is on record under the same errand. The new primary would otherwise switch back.
fn done_before(
    state: &ClusterState,
    module: &ModuleName,
    request: &ControlRequest,
) -> Option<ChangeReply> {
    let postscript = postscript(request)?;
    let epoch = state
        .events
        .iter()
        .rfind(|event| event.evidence.ends_with(&postscript))?
        .epoch?;
    Some(ChangeReply {
        lines: vec![swapped(state, module, epoch)],
        epoch: epoch.0,
    })
}

/// Runs the verb on this server, unless its errand has come before.
pub(crate) async fn once_here(
    daemon: &Arc<Daemon>,
    request: ControlRequest,
) -> Result<ChangeReply, Refusal> {
    if request.dry_run {
        // It may run twice, and must not push a real errand out of the memory.
        return control_here(daemon, &request).await;
    }
    let (daemon, number) = (Arc::clone(daemon), request.errand.clone());
    ERRANDS
        .run(number, async move { control_here(&daemon, &request).await })
        .await
}

async fn control_here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    match request.verb() {
        Verb::Swap => swap_here(daemon, request).await,
        Verb::Restart => restart_here(daemon, request).await,
        Verb::Resync => super::copies::verify::resync_here(daemon, request).await,
        Verb::Place => super::setup::place::here(daemon, request).await,
        Verb::StopLast | Verb::StayStarted => stop::here(daemon, request).await,
        Verb::CheckersOn | Verb::CheckersOff => {
            super::checks::checkers::here(daemon, request).await
        }
        Verb::KeepAll => super::copies::diverged::keep_all_here(daemon, request).await,
        Verb::FormerCopies => former_copies::here(daemon, request).await,
        Verb::Unspecified => Err(Refusal::invalid(
            "nothing was done",
            "this version does not know the verb",
        )),
    }
}

async fn swap_here(daemon: &Arc<Daemon>, request: &ControlRequest) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = NOT_SWAPPED;
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror_heard_of(&member, WHAT, &request.module).await?;
    check_epoch(&state, WHAT, &record.name, request.expected_epoch)?;
    let state_command = format!("skcli module state -m {}", record.name);
    if record.in_sync.len() < 2 {
        return Err(Refusal::not_now(WHAT, SwapRefused::NoSecondary.to_string())
            .kind("no_secondary")
            .field("module", &record.name)
            .next(state_command));
    }
    if let Some(other) = super::status::state::excluded_on_peer(daemon, &member, &record).await {
        return Err(
            Refusal::not_now(WHAT, SwapRefused::Excluded(other).to_string()).next(state_command),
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
    let epoch = hand_over(daemon, &member, &record.name, request)
        .await
        .map_err(|refusal| refusal.next(state_command))?;
    Ok(ChangeReply {
        lines: vec![swapped(&member.state(), &record.name, epoch)],
        epoch: epoch.0,
    })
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
    // The epoch of a mirror was checked on the way here, and the only copy needs no majority for a restart (R6).
    if !member.state().modules.contains_key(&record.name) {
        check_newest(&member, WHAT, &request.module, request.expected_epoch).await?;
    }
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
    let asker = asker(request);
    ask_agent(
        daemon,
        &record.name,
        agent::Request::Restart { done, asker },
        WHAT,
    )?;
    let log_command = format!("skcli module log -m {}", record.name);
    match tokio::time::timeout(CONTROL_DEADLINE, answer).await {
        Ok(Ok(Ok(()))) => {
            let server = member.name();
            let text = format!("restarted on {server}");
            note_on_module(
                &member,
                &record.name,
                &request.author,
                Note::new("restarted", &[("server", server.as_str())], text.clone()),
            );
            Ok(reply(format!("module {}: {text}", record.name)))
        }
        Ok(Ok(Err(refused @ RestartRefused::NotServing))) => {
            check_epoch(&member.state(), WHAT, &record.name, request.expected_epoch)?;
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
    use super::*;
    use crate::services::story::{S1, S2, Story};

    #[test]
    fn only_a_real_run_has_a_number() {
        for (name, dry_run) in [("", false), ("", true), ("a", false), ("a", true)] {
            let request = ModuleRequest {
                errand: name.into(),
                dry_run,
                ..ModuleRequest::default()
            };
            assert_eq!(errand(&request, Verb::Swap).errand.is_empty(), dry_run);
        }
    }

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
