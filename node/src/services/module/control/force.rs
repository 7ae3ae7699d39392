//! `skcli module promote --force`: makes a server primary although its copy lacks acknowledged writes (R6).

use consensus::state::command::{ClaimFirst, Force};
use std::sync::Arc;

use api::plan::{Kind, Line};
use api::v1::{ChangeReply, ForceRequest, ModuleRequest};
use consensus::ReadError;
use consensus::state::{
    ClusterState, Command, Epoch, MirrorRecord, REASON_MAX, Rejection, ServerId, THIRD_VOTER,
};

use super::former_copies::{Objection, objection};
use super::promotion::check_chosen;
use super::wait::{Until, WaitGoal, settled};
use crate::core::cluster::tiebreaker::{TAKE_OVER, partner};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::protection::module_request;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{CHANGE_DEADLINE, require_member, require_mirror, server_named};
use crate::services::rpc::refusal::{Refusal, not_read};

const WHAT: &str = "the promotion was not forced";

/// Commits the force, or shows what it would do.
pub(crate) async fn force(
    daemon: &Arc<Daemon>,
    request: &ForceRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let record = require_mirror(&member, WHAT, &request.module).await?;
    // Read the epoch from the majority: the record here may be old, and the operator types back the epoch that the plan shows.
    let newest = member.consensus.read_index(CHANGE_DEADLINE).await;
    let state = newest.map_err(|error| match error {
        ReadError::NoLeader { .. } => no_majority(&member, &record),
        error @ (ReadError::Stopped | ReadError::Removed { .. }) => not_read(WHAT, &error),
    })?;
    let record = state.modules.get(&record.name).cloned().unwrap_or(record);
    crate::services::module::setup::config::refuse_unfinished(WHAT, &record)?;
    let why = "only one server can be primary: name it";
    let server = server_named(member.id(), &state, [WHAT, why], &record, &request.server)?;
    crate::services::module::maintenance::refuse_server(&state, WHAT, server)?;
    let epoch = match request.epoch {
        0 if request.dry_run => record.epoch,
        typed => Epoch(typed),
    };
    let name = state.name_of(server);
    let reason = match request.reason.trim() {
        // The operator gives the reason after reading the plan.
        "" if request.dry_run => "TEXT",
        typed => typed,
    };
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run)
        .because(reason)
        .awaited();
    let module = record.name.clone();
    // The cluster refuses a server that has never had a copy, with better advice.
    let mut replacement = None;
    if !record.unfilled.contains(&server) {
        replacement = check_chosen(daemon, &member, &state, &record, server, WHAT).await?;
    }
    // The loser then saves its copy even if it has written nothing alone. The command keeps the operator's reason.
    let modified = evidence::Cause::Modified.to_string();
    if replacement.is_some() {
        change = change.because(&modified);
    }
    let older = match objection(daemon, &member, &record, server).await {
        Some(Objection::Older(why)) => Some(why),
        Some(Objection::Unknown(_)) | None => None,
    };
    let command = match older {
        None => Command::Force(Force {
            module,
            epoch,
            server,
            reason: reason.to_owned(),
        }),
        Some(_) if reason.is_empty() || reason.chars().count() > REASON_MAX => {
            return Err(crate::services::rpc::refusal::rejected(
                WHAT,
                &Rejection::ForceReason,
            ));
        }
        // To the cluster this is a first start, which keeps every file of the other server that differs.
        Some(_) => Command::ClaimFirst(ClaimFirst {
            module,
            epoch,
            server,
        }),
    };
    change.make(command).await.map_err(|refusal| {
        match next_without_copy(&state, &record, server) {
            Some(next) if epoch == record.epoch => refusal.next(next),
            Some(_) | None => refusal,
        }
    })?;
    let mut lines = change.lines();
    lines.extend(replacement);
    if change.is_dry_run() {
        if let Some(why) = older {
            lines.push(Line::risk(format!(
                "{why}; files that differ there are saved (skcli module diverged {})",
                record.name
            )));
        }
        let command = format!(
            "skcli module promote {} --server {name} --force --epoch {epoch} --reason TEXT",
            record.name
        );
        lines.push(Line::new(Kind::Command, command));
    } else {
        lines.push(format!(
            "module {}: {name} is primary by force",
            record.name
        ));
    }
    let waited = ModuleRequest {
        dry_run: request.dry_run,
        wait_s: request.wait_s,
        ..module_request(&request.module, &request.author, &request.server)
    };
    let goal = WaitGoal {
        module: &record.name,
        servers: &[server],
        until: Until::Leads,
    };
    settled(daemon, &member, &waited, &change, goal, lines).await
}

/// The next command when `server` has never been filled and so cannot become primary: bring the complete copy back, or give it
/// up for good.
fn next_without_copy(
    state: &ClusterState,
    record: &MirrorRecord,
    server: ServerId,
) -> Option<String> {
    if !record.unfilled.contains(&server) {
        return None;
    }
    let module = &record.name;
    let holders = record.in_sync.iter().filter_map(|id| state.members.get(id));
    let lost = holders.clone().find(|holder| holder.is_down);
    Some(match (lost, state.members.get(&server)) {
        (Some(lost), Some(here)) => format!(
            "start sknode on {lost}; if that server is permanently lost: skcli cluster remove {lost} --accept-loss    then    skcli module promote {module} --server {here}",
            lost = lost.name,
            here = here.name
        ),
        (Some(_) | None, Some(_) | None) => format!("skcli module status {module}"),
    })
}

/// Refuses the force, because it is an entry of the log. Without that entry a second server could lead at the same time.
fn no_majority(member: &Arc<Member>, record: &MirrorRecord) -> Refusal {
    let state = member.state();
    let status = member.consensus.status();
    let me = member.id();
    let voters: Vec<String> = state
        .voters()
        .iter()
        .filter(|voter| **voter != THIRD_VOTER)
        .map(|voter| {
            let heard = status
                .heard
                .iter()
                .filter(|((server, _), _)| server == voter)
                .filter_map(|(_, age)| *age)
                .min();
            let how = match heard {
                _ if *voter == me => "this server".to_owned(),
                Some(age) => format!("last heartbeat {:.1} s ago", age.as_secs_f64()),
                None => "unreachable".to_owned(),
            };
            format!("{} ({how})", state.name_of(*voter))
        })
        .collect();
    let why = format!(
        "a forced promotion needs a quorum, because otherwise two servers could be primary of {}: {}",
        record.name,
        voters.join(", ")
    );
    Refusal::unavailable(WHAT, why).next(match partner(&state, me) {
        Some(other) => format!(
            "start sknode on {}; if it is switched off: {TAKE_OVER}",
            other.name
        ),
        None => "start sknode on the missing voters, then: skcli cluster status".to_owned(),
    })
}
