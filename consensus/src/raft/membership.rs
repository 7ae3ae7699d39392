//! Keeps Raft's configuration equal to the cluster state: a task that acts while this member leads.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, EmptyNode, RaftMetrics};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::machine::Applied;
use super::types::{Raft, TypeConfig};
use crate::state::{ClusterState, ServerId, THIRD_VOTER};

/// Pause until the next comparison when there is no news, because a learner may have caught up.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// A change that hangs without a quorum is left to Raft, and checked again after this time.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A learner becomes a voter when it lacks at most this many entries, because a voter that is far behind weakens the quorum.
const PROMOTION_LAG_MAX: u64 = 50;

/// The next change of Raft's configuration.
#[derive(Debug, PartialEq, Eq)]
enum MembershipChange {
    AddLearner(u64),
    SetVoters(BTreeSet<u64>),
    Forget(BTreeSet<u64>),
    /// openraft writes the second step of a change only for a caller that still waits.
    LeaveJoint,
}

/// Raft's configuration, as its leader sees it.
pub(crate) struct RaftMembership {
    pub(super) members: BTreeSet<u64>,
    pub(crate) voters: BTreeSet<u64>,
    /// A change is under way: no other may start.
    pub(crate) is_joint: bool,
    /// The newest configuration is committed.
    pub(super) is_committed: bool,
    /// The sets of which each needs a majority: two while the voters are being changed.
    pub(super) sets: Vec<BTreeSet<u64>>,
    /// Members that hold nearly the whole log.
    pub(super) caught_up: BTreeSet<u64>,
    /// Members that hold the whole log.
    pub(super) complete: BTreeSet<u64>,
}

/// The configuration that the cluster state asks for.
struct WantedMembership {
    members: BTreeSet<u64>,
    voters: BTreeSet<u64>,
}

impl WantedMembership {
    fn of(state: &ClusterState) -> WantedMembership {
        let voters: BTreeSet<u64> = state.voters().into_iter().map(|ServerId(id)| id).collect();
        WantedMembership {
            members: state
                .members
                .keys()
                .map(|id| id.0)
                .chain(voters.clone())
                .collect(),
            voters,
        }
    }
}

/// The next step from `configured` to `wanted`; the order keeps every configuration in between safe.
fn next_change(wanted: &WantedMembership, configured: &RaftMembership) -> Option<MembershipChange> {
    let WantedMembership { members, voters } = wanted;
    if configured.is_joint && configured.is_committed {
        return Some(MembershipChange::LeaveJoint);
    }
    if configured.is_joint || voters.is_empty() {
        return None;
    }
    if let Some(new) = members.difference(&configured.members).next() {
        return Some(MembershipChange::AddLearner(*new));
    }
    let are_ready = voters
        .difference(&configured.voters)
        .all(|id| *id == THIRD_VOTER.0 || configured.caught_up.contains(id));
    if *voters != configured.voters && are_ready {
        return Some(MembershipChange::SetVoters(voters.clone()));
    }
    let gone: BTreeSet<u64> = configured
        .members
        .difference(members)
        .copied()
        .filter(|id| !configured.voters.contains(id))
        .collect();
    (!gone.is_empty()).then_some(MembershipChange::Forget(gone))
}

pub(crate) fn configured(metrics: &RaftMetrics<TypeConfig>) -> RaftMembership {
    let stored = &metrics.membership_config;
    let members: BTreeSet<u64> = stored.nodes().map(|(id, _)| *id).collect();
    let last = metrics.last_log_index.unwrap_or(0);
    let holding = |lag_max: u64| {
        let replication = metrics.replication.iter().flatten();
        replication
            .filter(|(_, matched)| matched.is_some_and(|matched| matched.index + lag_max >= last))
            .map(|(id, _)| *id)
            .collect()
    };
    let is_committed = metrics.committed_membership_config.log_id() == stored.log_id();
    RaftMembership {
        members,
        voters: stored.voter_ids().collect(),
        is_joint: stored.get_joint_config().len() > 1 || !is_committed,
        is_committed,
        sets: stored.get_joint_config().clone(),
        caught_up: holding(PROMOTION_LAG_MAX),
        complete: holding(0),
    }
}

/// Runs until Raft stops.
pub(crate) async fn maintain(raft: Raft, mut applied: watch::Receiver<Applied>) {
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return;
        }
        let state = applied.borrow_and_update().state.clone();
        let change = metrics
            .state
            .is_leader()
            .then(|| next_change(&WantedMembership::of(&state), &configured(&metrics)))
            .flatten();
        if let Some(change) = change {
            info!(?change, "change raft configuration");
            match timeout(CHANGE_TIMEOUT, perform(&raft, change)).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => {
                    debug!(%error, "raft configuration not changed, will check again")
                }
                Err(_) => debug!("raft configuration change is slow, will check again"),
            }
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = sleep(LOOK_AGAIN) => {}
        }
    }
}

type ChangeError =
    openraft::errors::RaftError<TypeConfig, openraft::errors::ClientWriteError<TypeConfig>>;

async fn perform(raft: &Raft, change: MembershipChange) -> Result<(), ChangeError> {
    match change {
        MembershipChange::AddLearner(id) => raft.add_learner(id, EmptyNode::new(), false).await?,
        // Replaced voters stay learners until the state forgets them.
        MembershipChange::SetVoters(voters) => raft.change_membership(voters, true).await?,
        MembershipChange::LeaveJoint => {
            raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true)
                .await?
        }
        MembershipChange::Forget(ids) => {
            raft.change_membership(ChangeMembers::RemoveNodes(ids), true)
                .await?
        }
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    fn configured(members: &[u64], voters: &[u64], caught_up: &[u64]) -> RaftMembership {
        RaftMembership {
            members: ids(members),
            voters: ids(voters),
            is_joint: false,
            is_committed: true,
            sets: vec![ids(voters)],
            caught_up: ids(caught_up),
            complete: ids(caught_up),
        }
    }

    fn change(
        members: &[u64],
        voters: &[u64],
        configured: &RaftMembership,
    ) -> Option<MembershipChange> {
        next_change(
            &WantedMembership {
                members: ids(members),
                voters: ids(voters),
            },
            configured,
        )
    }

    #[test]
    fn members_learn_before_they_vote_and_leave_after_they_voted() {
        let joined = change(&[1, 2], &[1], &configured(&[1], &[1], &[1]));
        assert_eq!(joined, Some(MembershipChange::AddLearner(2)));
        assert_eq!(
            change(&[1, 2], &[1], &configured(&[1, 2], &[1], &[1])),
            None,
            "a pair has one voter"
        );
        let behind = change(
            &[1, 2, 3],
            &[1, 2, 3],
            &configured(&[1, 2, 3], &[1], &[1, 2]),
        );
        assert_eq!(behind, None, "3 is behind");
        let ready = change(
            &[1, 2, 3],
            &[1, 2, 3],
            &configured(&[1, 2, 3], &[1], &[1, 2, 3]),
        );
        assert_eq!(ready, Some(MembershipChange::SetVoters(ids(&[1, 2, 3]))));
        let removed = change(&[1, 2], &[1], &configured(&[1, 2, 3], &[1, 2, 3], &[1, 2]));
        assert_eq!(removed, Some(MembershipChange::SetVoters(ids(&[1]))));
        let left = change(&[1, 2], &[1], &configured(&[1, 2, 3], &[1], &[1, 2]));
        assert_eq!(left, Some(MembershipChange::Forget(ids(&[3]))));
    }

    #[test]
    fn nothing_changes_during_a_change_or_before_there_is_a_cluster() {
        let joint = RaftMembership {
            is_joint: true,
            is_committed: false,
            ..configured(&[1], &[1], &[1])
        };
        assert_eq!(change(&[1, 2], &[1], &joint), None);
        let abandoned = RaftMembership {
            is_committed: true,
            ..joint
        };
        assert_eq!(
            change(&[1, 2], &[1], &abandoned),
            Some(MembershipChange::LeaveJoint)
        );
        assert_eq!(change(&[], &[], &configured(&[1], &[1], &[1])), None);
    }
}
