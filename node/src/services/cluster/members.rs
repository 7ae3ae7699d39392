//! `skcli cluster remove`, `set` and `renew`, and the change of members that `leave` shares with them.

use std::sync::Arc;

use api::plan::{Kind, Line, Plan};
use api::v1::{ChangeReply, RemoveRequest, RenewCertificateRequest, SetMemberRequest};
use consensus::state::command::{ChangeMember, ForgetMember};
use consensus::state::{ClusterState, Command, MemberName, Proposal, TiebreakerKind};

use super::names::Resolved;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::membership::cert_renewal;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{CHANGE_DEADLINE, member_named, newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain, not_proposed};

/// A command that changes members.
pub(crate) struct MemberChange<'a> {
    /// The first part of a refusal: what was not done.
    pub(crate) what: &'a str,
    pub(crate) command: Command,
    pub(crate) author: &'a str,
    pub(crate) verb: &'a str,
}

/// Commits the command, or shows what it would do to the newest state. Both ways follow the same rules.
pub(crate) async fn change(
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
        Plan::from_iter(lines)
    };
    Ok(ChangeReply::new(lines, 0))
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

pub(super) async fn remove(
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

pub(super) async fn set(
    daemon: &Arc<Daemon>,
    request: SetMemberRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the member was not changed";
    let member = require_member(daemon, WHAT)?;
    let resolved = Resolved::of(WHAT, &request.addresses).await?;
    let addresses = resolved.addresses.clone();
    if let Some(lines) =
        super::renumbering::set(daemon, &member, WHAT, &request, &addresses).await?
    {
        return Ok(ChangeReply::new(lines, 0));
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
    let mut reply = change(&member, &state, asked, request.dry_run).await?;
    if !request.dry_run {
        let notice = resolved.record(&member, &request.author).await;
        reply = reply.followed_by(notice.map(Line::advice));
    }
    Ok(reply)
}

/// Renews the certificate early, so that an operator can see that renewal works. The key stays the same, and the former
/// certificate is not revoked. After a key was stolen only `join --replaces` helps.
pub(super) async fn renew(
    daemon: &Arc<Daemon>,
    request: RenewCertificateRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the certificate was not renewed";
    let member = require_member(daemon, WHAT)?;
    let name = member.name();
    let lines = if request.dry_run {
        vec![
            Line::step(format!("{name} has a new certificate for its existing key")),
            Line::new(
                Kind::NoRisk,
                "connections stay open, and the former certificate stays valid until it expires",
            ),
        ]
    } else {
        let why = format!("requested by {}", request.author);
        cert_renewal::renew(&member, &member.security, &why)
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
        vec![Line::info(format!(
            "{name} has a new certificate; existing connections stay open"
        ))]
    };
    Ok(ChangeReply::new(lines, 0))
}
