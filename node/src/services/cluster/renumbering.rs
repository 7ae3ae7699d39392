//! `skcli cluster set --address` for members that have booted with new addresses, where no quorum can be asked.

use std::net::SocketAddr;
use std::sync::Arc;

use api::plan::{self, Line, Plan};
use api::v1::SetMemberRequest;

use crate::daemon::Daemon;
use crate::daemon::renumbering::{listed, lost_addresses, meet};
use crate::listener::is_here;
use crate::member::Member;
use crate::services::rpc::lookup::member_named;
use crate::services::rpc::refusal::Refusal;

/// The answer if the request is dealt with here; `None` if it has to go through the log.
pub(crate) async fn set(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    what: &str,
    request: &SetMemberRequest,
    addresses: &[SocketAddr],
) -> Result<Option<Plan>, Refusal> {
    if addresses.is_empty() || !request.name.is_empty() {
        return Ok(None);
    }
    let has_quorum = member.lease_remaining().is_some();
    if request.member == member.name().as_str() {
        if has_quorum || lost_addresses(member).is_none() {
            return Ok(None);
        }
        let lines = set_own(daemon, member, what, request, addresses).await?;
        return Ok(Some(lines));
    }
    let state = member.state();
    let expected = member_named(&state, what, &request.member).ok();
    let may_be_member = expected.is_some() || state.members.is_empty();
    // A member that has kept one of its addresses records no others by itself.
    let recorded = expected.and_then(|id| state.members.get(&id));
    if recorded.is_some_and(|record| record.addresses.iter().any(|at| addresses.contains(at))) {
        return Ok(None);
    }
    // With a quorum the other member still has to learn where this one is, because it may know none of the new addresses.
    if !may_be_member || !meet(member, expected, addresses, !request.dry_run).await || has_quorum {
        return Ok(None);
    }
    let found = format!("{} responds at {}", request.member, listed(addresses));
    Ok(Some(if request.dry_run {
        let step = format!("{found}, and this member contacts it there");
        Plan::from_iter([Line::step(step), Line::no_risk()])
    } else {
        Plan::from_iter([format!(
            "{found}; it records its addresses as soon as there is a quorum"
        )])
    }))
}

async fn set_own(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    what: &str,
    request: &SetMemberRequest,
    addresses: &[SocketAddr],
) -> Result<Plan, Refusal> {
    let (name, shown) = (&request.member, listed(addresses));
    if let Some(missing) = addresses.iter().find(|address| !is_here(**address)) {
        let why = format!("this machine does not have the address {}", missing.ip());
        return Err(Refusal::invalid(what, why).next("ip address"));
    }
    let change =
        format!("{name} listens at {shown}, and records that as soon as there is a quorum");
    if request.dry_run {
        let risk = format!(
            "if this machine is a clone of {name}, it takes the place of the original, with older files"
        );
        return Ok(plan::simple(change, risk));
    }
    let moved = daemon.renumber(member, addresses.to_vec(), request.author.clone());
    moved
        .await
        .map_err(|error| Refusal::failed(what, format!("{error:#}")))?;
    let next = "if other members have new addresses too, type the same on each of them; then, on one member, `skcli cluster set NAME --address HOST:PORT` for each other one";
    Ok(Plan::from_iter([Line::info(change), Line::advice(next)]))
}
