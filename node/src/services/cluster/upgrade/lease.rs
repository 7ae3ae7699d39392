//! `skcli cluster lease`: a rolling restart into another lease profile, because Raft fixes its timers at the start.
//!
//! The lease on record limits all leases, and is never longer than the profile of any daemon. So a shorter one is recorded before
//! the first restart, and a longer one after the last.

use std::sync::Arc;
use std::time::Duration;

use api::v1::{LeaseProfile, LeaseRequest, UpgradeReply, UpgradeRequest};
use consensus::state::{ClusterState, Command, LEASE_DOCUMENT, Note};

use crate::core::cluster::upgrade::{Outcome, Plan};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::security::Identity;
use crate::services::cluster::join::lease_of;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const WHAT: &str = "the lease profile was not changed";

pub(in crate::services) async fn begin(
    daemon: &Arc<Daemon>,
    request: LeaseRequest,
) -> Result<UpgradeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let lease_ms = lease_of(
        LeaseProfile::try_from(request.profile)
            .map_err(|_| Refusal::invalid(WHAT, "this release does not know the profile"))?,
    );
    let state = newest_state(&member, WHAT).await?;
    let is_unfinished = Plan::of(&state)
        .is_some_and(|it| it.wishes.lease_ms.is_some() && it.outcome != Outcome::Done);
    if state.lease_ms() == Some(lease_ms) && member.identity.lease_ms == lease_ms && !is_unfinished
    {
        return Ok(super::told([format!(
            "nothing to do: the lease is {lease_ms} ms"
        )]));
    }
    let restart = UpgradeRequest {
        all: true,
        author: request.author,
        ..request.restart.unwrap_or_default()
    };
    super::begin(daemon, &restart, Some(lease_ms)).await
}

pub(super) async fn prepare_restart(
    member: &Arc<Member>,
    state: &ClusterState,
    plan: &Plan,
) -> Result<(), Refusal> {
    let Some(lease_ms) = plan.wishes.lease_ms else {
        return Ok(());
    };
    record(
        member,
        state,
        plan,
        state.lease_ms().map_or(lease_ms, |it| it.min(lease_ms)),
    )
    .await?;
    if lease_ms < member.identity.lease_ms {
        // The next run assumes that no earlier grant outlasts its own profile (R7).
        tokio::time::sleep(Duration::from_nanos(member.profile().declare_after_ns())).await;
    }
    let folder = member.paths.identity();
    blocking(move || Identity::save_lease(&folder, lease_ms))
        .await
        .map_err(|error| Refusal::failed(WHAT, chain(error)))
}

/// Returns the plan to record instead of `plan`.
pub(super) async fn finish(
    member: &Arc<Member>,
    state: &ClusterState,
    plan: Plan,
) -> Result<Plan, Refusal> {
    let Some(lease_ms) = plan
        .wishes
        .lease_ms
        .filter(|_| plan.outcome == Outcome::Done)
    else {
        return Ok(plan);
    };
    if let Some(new) = state
        .members
        .values()
        .find(|member| plan.turns.iter().all(|it| it.server != member.id))
    {
        return Ok(plan.failed(
            state,
            format!(
                "{} has joined in the meantime; repeat `skcli cluster lease`",
                new.name
            ),
        ));
    }
    record(member, state, &plan, lease_ms).await.map(|()| plan)
}

async fn record(
    member: &Arc<Member>,
    state: &ClusterState,
    plan: &Plan,
    lease_ms: u64,
) -> Result<(), Refusal> {
    let text = lease_ms.to_string();
    let note = Note::new(
        "lease_changed",
        &[("lease_ms", &text)],
        format!("the lease is now {text} ms"),
    );
    let write = state.replacing(
        LEASE_DOCUMENT,
        text.into_bytes(),
        (state.lease_ms() != Some(lease_ms)).then_some(note),
    );
    VerbChange::new(member, WHAT, &plan.author, false)
        .make(Command::WriteDocument(write))
        .await?;
    newest_state(member, WHAT).await.map(drop)
}
