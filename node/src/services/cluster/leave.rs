//! `skcli cluster leave`.

use std::sync::Arc;
use std::time::Duration;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, LeaveRequest};
use consensus::state::Command;
use consensus::state::command::RemoveMember;

use super::members::{MemberChange, change};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::protection::unblocking::risks_of_leaving;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::Refusal;

/// How long a member that leaves waits until the others no longer need its vote.
const VOTE_GOES_DEADLINE: Duration = Duration::from_secs(20);
const WHAT: &str = "this server did not leave the cluster";
const SET_ASIDE: &str = "the keys, the log and the module directories of this server are moved away and saved; replicated files stay where they are";
const STAYS_MEMBER: &str =
    "the other members still count this server as a member, and its vote as missing";

pub(super) async fn leave(
    daemon: &Arc<Daemon>,
    request: LeaveRequest,
) -> Result<ChangeReply, Refusal> {
    let blocked = risks_of_leaving(daemon.paths.root(), WHAT).await?;
    Ok(end_membership(daemon, request).await?.followed_by(blocked))
}

async fn end_membership(
    daemon: &Arc<Daemon>,
    request: LeaveRequest,
) -> Result<ChangeReply, Refusal> {
    if let (Some(why), true) = (daemon.unfit(), request.alone) {
        return Ok(forget_unfit(daemon, &why, request.dry_run));
    }
    if request.alone && request.dry_run {
        return Ok(alone_plan(&*require_member(daemon, WHAT)?));
    }
    let member = require_member(daemon, WHAT)?;
    let command = Command::RemoveMember(RemoveMember {
        server: member.id(),
    });
    let asked = MemberChange {
        what: WHAT,
        command,
        author: &request.author,
        verb: "skcli cluster leave",
    };
    let (name, cluster) = (member.name(), member.identity.cluster.clone());
    let reply = if request.alone {
        let line = format!(
            "{name} leaves cluster {cluster} without contacting the other members; they count it as a member until you type `skcli cluster remove {name}` there"
        );
        ChangeReply::new([Line::advice(line)], 0)
    } else if request.dry_run {
        let state = newest_state(&member, WHAT).await?;
        change(&member, &state, asked, true).await?
    } else {
        daemon.set_asked_to_leave(true);
        let left = async {
            let state = newest_state(&member, WHAT).await?;
            change(&member, &state, asked, false).await
        };
        match left.await {
            Ok(reply) => reply,
            // The others reported the removal before this call got its answer.
            Err(_) if daemon.unfit().is_some() => ChangeReply::new(
                [format!("{name} is no longer a member of cluster {cluster}")],
                0,
            ),
            Err(status) => {
                daemon.set_asked_to_leave(false);
                return Err(status);
            }
        }
    };
    if request.dry_run {
        let first = ChangeReply::new([Line::step(SET_ASIDE)], reply.epoch);
        return Ok(first.followed_by(reply.into_plan()));
    }
    let reply = reply.followed_by([Line::info(SET_ASIDE)]);
    if !request.alone {
        wait_vote_gone(&member).await;
    }
    daemon.leave_cluster();
    Ok(reply)
}

/// The plan of `leave --alone`.
fn alone_plan(member: &Member) -> ChangeReply {
    let (name, cluster) = (member.name(), &member.identity.cluster);
    let mut lines = vec![
        Line::step(format!(
            "{name} leaves cluster {cluster} without contacting the other members"
        )),
        Line::step(SET_ASIDE),
        Line::risk(format!(
            "{STAYS_MEMBER}, until you type `skcli cluster remove {name}` there"
        )),
    ];
    let state = member.state();
    let led = state
        .modules
        .values()
        .filter(|module| module.servers.contains(&member.id()));
    let farms = state
        .farms
        .records
        .values()
        .filter(|farm| farm.is_served_by(member.id()));
    lines.extend(farms.map(|farm| Line::risk(format!("{} stops here", farm.name))));
    lines.extend(led.map(|module| {
        Line::risk(format!(
            "{} stops here, and its files here are no longer a copy",
            module.name
        ))
    }));
    ChangeReply::new(lines, 0)
}

/// Leaves the cluster without a proposal, because a server that takes part in nothing cannot make one.
fn forget_unfit(daemon: &Daemon, why: &str, dry_run: bool) -> ChangeReply {
    let mut lines = Plan::from_iter([format!("this server is inactive: {why}")]);
    if dry_run {
        lines.push(Line::step(SET_ASIDE));
        lines.push(Line::risk(STAYS_MEMBER));
    } else {
        lines.push(SET_ASIDE.to_owned());
        daemon.leave_cluster();
    }
    ChangeReply::new(lines, 0)
}

/// Waits until the others no longer need this member's vote. They may need it for the very change that removes it.
async fn wait_vote_gone(member: &Member) {
    if tokio::time::timeout(VOTE_GOES_DEADLINE, member.consensus.vote_gone())
        .await
        .is_err()
    {
        tracing::warn!(
            "the other members did not confirm within {VOTE_GOES_DEADLINE:?} that they no longer need the vote of this server"
        );
    }
}
