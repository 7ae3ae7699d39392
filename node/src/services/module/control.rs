//! The verbs that change what runs where, and the way of a verb to the server that must run it.
//!
//! Somebody may type a verb on any server. [`at_primary`] and [`run_on`] run it here or ask the right server, where it arrives in
//! [`once_here`].

pub(in crate::services) mod arrival;
pub(crate) mod boot_start;
pub(crate) mod copy_check;
pub(in crate::services) mod drill;
pub(super) mod force;
pub(super) mod former_copies;
pub(super) mod prim;
mod promotion;
pub(super) mod restart;
pub(super) mod start;
pub(super) mod stop;
pub(super) mod swap;
pub(super) mod wait;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{Epoch, ServerId};

use crate::agent::Asker;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::dedup::Dedup;
use crate::services::rpc::lookup::{newest_mirror_heard_of, require_member, require_outline};
use crate::services::rpc::preconditions::check_epoch;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::{dedup, forward};
use wait::{Until, WaitGoal, wait_until};

/// The longest wait for a switchover or restart. The scripts' own deadlines end it earlier.
const CONTROL_DEADLINE: Duration = Duration::from_secs(900);
/// The shortest wait for the application to start, even if stopping took all the time that the caller allowed.
const START_WAIT_MIN: Duration = Duration::from_secs(1);

/// The verbs that this server has run, whichever socket they came through.
static ERRANDS: LazyLock<Dedup> = LazyLock::new(Dedup::default);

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
    if let Some(reply) = swap::done_before(&state, &record.name, &asked) {
        return Ok(reply);
    }
    check_epoch(&state, what, &record.name, request.expected_epoch)?;
    let Some(primary) = record.primary else {
        return Err(Refusal::not_now(what, "the module has no primary")
            .next(format!("skcli module status {}", record.name)));
    };
    let began = Instant::now();
    let mut reply = if primary == member.id() {
        once_here(daemon, asked).await?
    } else {
        forward::change(&member, primary, Call::Control(asked), what).await?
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
        reply = reply.followed_by(started);
    }
    Ok(reply)
}

/// Runs a verb on `server`: here, or by asking it.
pub(super) async fn run_on(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    server: ServerId,
    request: ControlRequest,
    what: &str,
) -> Result<ChangeReply, Refusal> {
    if server == member.id() {
        control_here(daemon, &request).await
    } else {
        forward::change(member, server, Call::Control(request), what).await
    }
}

/// A request for [`run_on`], under a new number.
pub(super) fn numbered(verb: Verb, module: &str, author: &str, dry_run: bool) -> ControlRequest {
    ControlRequest {
        verb: verb.into(),
        module: module.to_owned(),
        author: author.to_owned(),
        dry_run,
        errand: dedup::new_number(),
        ..ControlRequest::default()
    }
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
        ..ControlRequest::default()
    }
}

fn asker(request: &ControlRequest) -> Asker {
    Asker {
        author: request.author.clone(),
        is_script: request.from_script,
        expected: (request.expected_epoch != 0).then_some(Epoch(request.expected_epoch)),
        errand: recorded_errand(request),
    }
}

fn recorded_errand(request: &ControlRequest) -> Option<String> {
    request.records_errand.then(|| hex::encode(&request.errand))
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
        Verb::Swap => swap::here(daemon, request).await,
        Verb::Restart => restart::here(daemon, request).await,
        Verb::Drill => drill::here(daemon, request).await,
        Verb::Resync | Verb::ResyncSaving => {
            super::copies::verify::resync_here(daemon, request).await
        }
        Verb::DisableUnits => super::setup::units::here(daemon, request).await,
        Verb::Place => super::setup::place::here(daemon, request).await,
        Verb::StopLast | Verb::StayStarted => stop::here(daemon, request).await,
        Verb::CheckersOn | Verb::CheckersOff => {
            super::checks::checkers::here(daemon, request).await
        }
        Verb::KeepAll => super::copies::diverged::keep_all_here(daemon, request).await,
        Verb::FormerCopies => former_copies::here(daemon, request).await,
        Verb::Adopt => super::maintenance::adopt::here(daemon, request).await,
        Verb::Backup => super::maintenance::backup_run::start(daemon, request).await,
        Verb::BackupOutput => super::maintenance::backup_run::output(daemon, request).await,
        Verb::AddDirectories => super::setup::directories::here(daemon, request).await,
        Verb::Unspecified => Err(Refusal::invalid(
            "nothing was done",
            "this version does not support the command",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
