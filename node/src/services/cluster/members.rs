//! Verbs that change members: leave, remove, new name or addresses, new certificate; and `module place`.

use consensus::state::command::{ChangeMember, ForgetMember, PlaceCopy, RemoveMember};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::v1::{
    ChangeReply, LeaveRequest, ModuleRequest, RemoveRequest, RenewCertificateRequest,
    SetMemberRequest,
};
use consensus::state::{
    ClusterState, Command, MemberName, MirrorRecord, Proposal, ServerId, TiebreakerKind, Wanted,
};

use crate::daemon::Daemon;
use crate::member::Member;
use crate::membership::cert_renewal;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::rpc::arguments::{address_of_member, parse};
use crate::services::rpc::change::{NO_RISK, VerbChange};
use crate::services::rpc::lookup::{
    CHANGE_DEADLINE, member_named, newest_state, require_member, require_mirror,
};
use crate::services::rpc::refusal::{Refusal, chain, not_proposed};

/// How long a member that leaves waits until the others no longer need its vote.
const VOTE_GOES_DEADLINE: Duration = Duration::from_secs(20);
const SET_ASIDE: &str = "the keys, the log and the module directories of this server are set aside; replicated files stay where they are";

const STAYS_MEMBER: &str =
    "the others still count this server as a member, and its vote as missing";

/// A command that changes members.
struct MemberChange<'a> {
    /// The first part of a refusal: what was not done.
    what: &'a str,
    command: Command,
    author: &'a str,
    verb: &'a str,
}

/// Commits the command, or shows what it would do to the newest state. Both ways follow the same rules.
async fn change(
    member: &Arc<Member>,
    before: &ClusterState,
    asked: MemberChange<'_>,
    dry_run: bool,
) -> Result<ChangeReply, Refusal> {
    let MemberChange {
        what,
        command,
        author,
        verb,
    } = asked;
    let lines = if dry_run {
        let mut change = VerbChange::new(member, what, author, true).because(verb);
        change.make(command).await?;
        change.lines()
    } else {
        let proposal = member.proposal_by(command, author, verb);
        let lines = outcome_on(before, &proposal).map_err(|why| Refusal::not_now(what, why))?;
        let proposed = member.consensus.propose(proposal, CHANGE_DEADLINE).await;
        proposed.map_err(|error| not_proposed(what, &error))?;
        lines
    };
    Ok(ChangeReply { lines, epoch: 0 })
}

/// The events that a proposal would cause in this state.
fn outcome_on(state: &ClusterState, proposal: &Proposal) -> Result<Vec<String>, String> {
    let mut trial = state.clone();
    let last = trial.last_event;
    trial
        .apply(u64::MAX, proposal)
        .map_err(|rejection| rejection.to_string())?;
    let lines: Vec<String> = trial
        .events
        .iter()
        .filter(|event| event.id > last)
        .map(ToString::to_string)
        .collect();
    Ok(if lines.is_empty() {
        vec!["nothing changes: this is already the case".to_owned()]
    } else {
        lines
    })
}

pub(crate) async fn remove(
    daemon: &Arc<Daemon>,
    request: RemoveRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the member was not removed";
    let member = require_member(daemon, WHAT)?;
    let state = newest_state(&member, WHAT).await?;
    let command = Command::ForgetMember(ForgetMember {
        server: member_named(&state, WHAT, &request.member)?,
        accept_loss: request.accept_loss,
    });
    let asked = MemberChange {
        what: WHAT,
        command,
        author: &request.author,
        verb: "skcli cluster remove",
    };
    change(&member, &state, asked, request.dry_run).await
}

pub(crate) async fn set(
    daemon: &Arc<Daemon>,
    request: SetMemberRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the member was not changed";
    let member = require_member(daemon, WHAT)?;
    let addresses = request.addresses.iter();
    let addresses: Vec<SocketAddr> = addresses
        .map(|address| address_of_member(WHAT, address))
        .collect::<Result<_, _>>()?;
    if let Some(lines) =
        super::renumbering::set(daemon, &member, WHAT, &request, &addresses).await?
    {
        return Ok(ChangeReply { lines, epoch: 0 });
    }
    let state = newest_state(&member, WHAT).await?;
    let server = member_named(&state, WHAT, &request.member)?;
    let Some(now) = state.members.get(&server) else {
        return Err(Refusal::unknown(WHAT, "the member has just left"));
    };
    let name = match request.name.as_str() {
        "" => now.name.clone(),
        name => parse::<MemberName>(WHAT, "server name", name)?,
    };
    if name != now.name
        && state
            .tiebreaker()
            .is_some_and(|it| it.kind == TiebreakerKind::Switch)
    {
        let why = format!(
            "the tie-breaker knows the switch of {} by that name",
            now.name
        );
        let next = "skcli cluster tiebreaker unset    # and set it again after the change";
        return Err(Refusal::not_now(WHAT, why).next(next));
    }
    let addresses = match addresses.is_empty() {
        true => now.addresses.clone(),
        false => addresses,
    };
    let command = Command::ChangeMember(ChangeMember {
        server,
        name,
        addresses,
    });
    let asked = MemberChange {
        what: WHAT,
        command,
        author: &request.author,
        verb: "skcli cluster set",
    };
    change(&member, &state, asked, request.dry_run).await
}

/// Makes `server` the second place of a module that has a vacant one. If the server has a place already, its directory becomes
/// a new copy.
pub(crate) async fn place(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "no copy was placed";
    let member = require_member(daemon, WHAT)?;
    let record = require_mirror(&member, WHAT, &request.module).await?;
    let state = newest_state(&member, WHAT).await?;
    let server = match request.server.as_str() {
        "" => member.id(),
        name => member_named(&state, WHAT, name)?,
    };
    let patience = patience_of(&record, server, &request);
    let mut reply = if record.servers.contains(&server) {
        crate::services::module::setup::place::anew(daemon, &state, server, request).await?
    } else {
        let command = Command::PlaceCopy(PlaceCopy {
            module: record.name.clone(),
            server,
        });
        let asked = MemberChange {
            what: WHAT,
            command,
            author: &request.author,
            verb: "skcli module place",
        };
        change(&member, &state, asked, request.dry_run).await?
    };
    if let Some(deadline) = patience {
        let goal = WaitGoal {
            module: &record.name,
            servers: &[server],
            until: Until::TakesPart,
        };
        let placed = wait_until(daemon, &member, goal, deadline).await?;
        reply.lines.extend(placed);
    }
    Ok(reply)
}

/// How long the caller of `module place` waits until the copy on `server` takes part; `None`: not at all, or it will not.
fn patience_of(
    record: &MirrorRecord,
    server: ServerId,
    request: &ModuleRequest,
) -> Option<Duration> {
    // A new copy runs only when the module does, and one that was stopped stays so.
    let runs = if record.servers.contains(&server) {
        record.wanted_on(server) == Wanted::Started
    } else {
        record
            .hosts()
            .any(|host| record.wanted_on(host) == Wanted::Started)
    };
    let waits = request.wait_s > 0 && !request.dry_run && runs;
    waits.then(|| Duration::from_secs(request.wait_s))
}

/// Renews the certificate early, so that an operator can see that renewal works. The key stays the same, and the former
/// certificate is not revoked. After a key was stolen only `join --replaces` helps.
pub(crate) async fn renew(
    daemon: &Arc<Daemon>,
    request: RenewCertificateRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the certificate was not renewed";
    let member = require_member(daemon, WHAT)?;
    let name = member.name();
    let lines = if request.dry_run {
        vec![
            format!("would be: {name} has a new certificate, for the key it has"),
            format!(
                "{NO_RISK}; connections go on, and the former certificate stays valid until it expires"
            ),
        ]
    } else {
        let why = format!("requested by {}", request.author);
        cert_renewal::renew(&member, &member.security, &why)
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
        vec![format!(
            "{name} has a new certificate; existing connections go on"
        )]
    };
    Ok(ChangeReply { lines, epoch: 0 })
}

pub(super) async fn leave(
    daemon: &Arc<Daemon>,
    request: LeaveRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "this server did not leave the cluster";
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
    let mut reply = if request.alone {
        let line = format!(
            "{name} forgets cluster {cluster} without asking anybody; the others count it as a member until somebody types `skcli cluster remove {name}` there"
        );
        ChangeReply {
            lines: vec![line],
            epoch: 0,
        }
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
            Err(_) if daemon.unfit().is_some() => ChangeReply {
                lines: vec![format!("{name} is no longer a member of cluster {cluster}")],
                epoch: 0,
            },
            Err(status) => {
                daemon.set_asked_to_leave(false);
                return Err(status);
            }
        }
    };
    if request.dry_run {
        reply.lines.insert(0, format!("would be: {SET_ASIDE}"));
        return Ok(reply);
    }
    reply.lines.push(SET_ASIDE.to_owned());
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
        format!("would be: {name} forgets cluster {cluster} without asking anybody"),
        format!("would be: {SET_ASIDE}"),
        format!("risk: {STAYS_MEMBER}, until somebody types `skcli cluster remove {name}` there"),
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
    lines.extend(farms.map(|farm| format!("risk: {} stops here", farm.name)));
    lines.extend(led.map(|module| {
        format!(
            "risk: {} stops here, and its files here are no longer a copy",
            module.name
        )
    }));
    ChangeReply { lines, epoch: 0 }
}

/// Leaves the cluster without a proposal, because a server that takes part in nothing cannot make one.
fn forget_unfit(daemon: &Daemon, why: &str, dry_run: bool) -> ChangeReply {
    let mut lines = vec![format!("this server takes part in nothing: {why}")];
    if dry_run {
        lines.push(format!("would be: {SET_ASIDE}"));
        lines.push(format!("risk: {STAYS_MEMBER}"));
    } else {
        lines.push(SET_ASIDE.to_owned());
        daemon.leave_cluster();
    }
    ChangeReply { lines, epoch: 0 }
}

/// Waits until the others no longer need this member's vote. They may need it for the very change that removes it.
async fn wait_vote_gone(member: &Member) {
    if tokio::time::timeout(VOTE_GOES_DEADLINE, member.consensus.vote_gone())
        .await
        .is_err()
    {
        tracing::warn!(
            "the others did not confirm within {VOTE_GOES_DEADLINE:?} that they no longer need the vote of this server"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Goal: `module place --wait` waits for a copy on a new server, and for one that a server has anew. It waits for none that will not
    /// run.
    #[test]
    fn regression_a_placed_copy_is_waited_for() {
        let new = ServerId(4);
        let mut story = Story::mirrored();
        let patience = |story: &Story, server, wait_s, dry_run| {
            let request = ModuleRequest {
                wait_s,
                dry_run,
                ..ModuleRequest::default()
            };
            patience_of(story.record(), server, &request).map(|patience| patience.as_secs())
        };
        for server in [S2, new] {
            assert_eq!(patience(&story, server, 60, false), Some(60));
            assert_eq!(patience(&story, server, 60, true), None);
            assert_eq!(patience(&story, server, 0, false), None);
        }
        story.want(S2, Wanted::Stopped);
        assert_eq!(patience(&story, S2, 60, false), None);
        assert_eq!(patience(&story, new, 60, false), Some(60));
        story.want(S1, Wanted::Stopped);
        assert_eq!(patience(&story, new, 60, false), None);
    }
}
