//! `skcli cluster status`: the members, who hears whom, and what a person should know about the votes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::v1::{ClusterStateReply, LanReply, MemberReply};
use consensus::SeizeError;
use consensus::state::{ClusterState, MemberKind, ServerId, THIRD_VOTER};

use super::upgrade::programs;
use crate::core::cluster::tiebreaker::{ABANDON_REJOIN, TAKE_OVER, on_record, partner};
use crate::core::cluster::voter_change::{OpenChange, advice, not_voting_yet};
use crate::core::troubles::member_names;
use crate::daemon::Daemon;
use crate::daemon::renumbering::lost_addresses;
use crate::member::Member;
use crate::services::rpc::arguments::millis;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::Refusal;

/// How long `state` waits to hear a majority for the first time since this daemon started.
const FIRST_WORD_MAX: Duration = Duration::from_millis(500);
const NO_STATE: &str = "there is no cluster state to show";

pub(super) async fn state(daemon: &Arc<Daemon>) -> Result<ClusterStateReply, Refusal> {
    let member = require_member(daemon, NO_STATE)?;
    if member.majority_age().is_none() {
        member.hear_majority(FIRST_WORD_MAX).await;
    }
    Ok(cluster_state(&member))
}

pub(super) async fn with_versions(daemon: &Arc<Daemon>) -> Result<ClusterStateReply, Refusal> {
    let member = require_member(daemon, NO_STATE)?;
    // Ask first, so that the state has not aged meanwhile.
    let mut programs = programs::at_a_glance(daemon, &member).await;
    let mut reply = state(daemon).await?;
    for each in &mut reply.members {
        let Some(program) = programs.remove(&each.id) else {
            continue;
        };
        each.version = Some(program.version);
        each.version_on_disk = program.on_disk;
        let name = &each.name;
        let broken = |why: String| format!("the program installed on {name} does not run: {why}");
        reply.notices.extend(program.failure.map(broken));
    }
    Ok(reply)
}

pub(super) fn cluster_state(member: &Member) -> ClusterStateReply {
    // Read the age first: then the state is at least as new as the age says.
    let applied_age = member.majority_age();
    let lease_left = member.lease_remaining();
    let status = member.consensus.status();
    let names = member_names(&status.state);
    let restricted = crate::core::cluster::maintenance::restricted_witness(&status.state);
    let members = status.state.members.values().map(|each| MemberReply {
        is_restricted: restricted == Some(each.id),
        id: each.id.0,
        name: each.name.to_string(),
        is_witness: each.kind == MemberKind::Witness,
        is_voter: status.voters.contains(&each.id),
        is_down: each.is_down,
        version: None,
        version_on_disk: None,
        lans: each
            .addresses
            .iter()
            .enumerate()
            .map(|(lan, address)| LanReply {
                address: address.to_string(),
                host: names
                    .iter()
                    .find(|(_, kept)| kept.contains(&address.ip()))
                    .map(|(name, _)| name.clone())
                    .unwrap_or_default(),
                heard_age_ms: match status.heard.get(&(each.id, lan)) {
                    Some(Some(age)) => millis(*age),
                    Some(None) | None => u64::MAX,
                },
            })
            .collect(),
    });
    ClusterStateReply {
        cluster: member.identity.cluster.to_string(),
        answered_by: member.id().0,
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term,
        applied_index: status.applied_index,
        applied_age_ms: applied_age.map_or(u64::MAX, millis),
        has_quorum: lease_left.is_some(),
        lease_remaining_ms: lease_left.map_or(0, millis),
        lease_ms: member
            .state()
            .lease_ms()
            .unwrap_or(member.identity.lease_ms),
        tiebreaker_settings: super::tiebreaker::settings::as_request(&status.state),
        members: members.collect(),
        notices: notices(member, &status, lease_left.is_some()),
        tiebreaker: Some(on_record(&status.state)),
    }
}

/// Warnings for a person who asks this server for the state.
fn notices(member: &Member, status: &consensus::Status, has_quorum: bool) -> Vec<String> {
    let state = &status.state;
    let mut notices = Vec::new();
    if member
        .security
        .validity()
        .over_for(SystemTime::now())
        .is_some()
    {
        let why = "the certificate of this member has expired, so the other members refuse it; compare the clocks; if they agree, type `skcli cluster leave --alone` here and join again";
        notices.push(why.to_owned());
    }
    notices.extend(lost_addresses(member));
    let heard = status
        .heard
        .iter()
        .filter(|(_, age)| age.is_some_and(|age| age <= member.lease_length_max()));
    let heard = BTreeSet::from_iter(heard.map(|((server, _), _)| *server));
    let change = open_change(member, status, &heard);
    // A new voter has no lease until the change has settled.
    let is_settling =
        change.is_some() && partner(state, member.id()).is_some_and(|it| heard.contains(&it.id));
    notices.extend(change);
    let voters = state.voters();
    let voting = &status.voters;
    notices.extend(not_voting_yet(&voters, voting, &|id| state.name_of(id)));
    // With a switch a server keeps its lease although it misses the other one.
    let vote = member.consensus.third_vote();
    if member.consensus.is_rejoining() {
        notices.push(format!(
            "{}; otherwise: {ABANDON_REJOIN}",
            SeizeError::Rejoining
        ));
    } else if !has_quorum && !is_settling
        || vote.is_shielded && member.consensus.check_seize().is_ok()
    {
        notices.extend(lost_partner(state, member.id(), vote.obstacle));
    }
    notices
}

/// The advice of `me` when it has no majority in its pair. `obstacle` says why it has not taken the third vote.
fn lost_partner(state: &ClusterState, me: ServerId, obstacle: Option<String>) -> Option<String> {
    let other = &partner(state, me)?.name;
    let way_out = format!(
        "bring {other} back; if it is switched off or permanently lost, type `{TAKE_OVER}` here"
    );
    let voters = state.voters();
    if voters.contains(&THIRD_VOTER) {
        let why = obstacle.map(|why| format!(": {why}")).unwrap_or_default();
        return (state.vote_holder() != Some(me)).then(|| {
            format!(
                "{other} is unreachable, and this server has not taken the third vote{why}; {way_out}"
            )
        });
    }
    (!voters.contains(&me)).then(|| format!(
        "{other} is the only voter of this pair and is unreachable: there is no quorum without it; {way_out}; a tie-breaker or a witness avoids this (`skcli cluster tiebreaker status`)"
    ))
}

/// Advice on a change of the voters that is not finished, based on the members that this one hears.
fn open_change(
    member: &Member,
    status: &consensus::Status,
    heard: &BTreeSet<ServerId>,
) -> Option<String> {
    let state = &status.state;
    let mut electorates: BTreeSet<_> = state.electorates().collect();
    if let [_, _, ..] = status.configurations.as_slice() {
        electorates.extend(status.configurations.iter().cloned());
    }
    let is_holder_heard = state
        .vote_holder()
        .is_some_and(|it| it != member.id() && heard.contains(&it));
    let third =
        (is_holder_heard || member.consensus.third_vote().is_held_here).then_some(THIRD_VOTER);
    advice(&OpenChange {
        electorates: electorates.into_iter().collect(),
        heard: heard
            .iter()
            .copied()
            .chain([member.id()])
            .chain(third)
            .collect(),
        name: &|server| {
            (server == THIRD_VOTER || state.members.contains_key(&server))
                .then(|| state.name_of(server))
        },
    })
}

#[cfg(test)]
mod tests {
    use consensus::state::TiebreakerKind;

    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Straight after `cluster init` the only voter reported that it does not hear itself, and advised to give the cluster up.
    #[test]
    fn regression_the_only_voter_does_not_miss_itself() {
        let story = Story::pair();
        let told = lost_partner(&story.state, S2, None).expect("the other one needs it");
        assert!(told.starts_with("s1 is the only voter"), "{told}");
        assert!(told.contains(TAKE_OVER), "{told}");
        assert_eq!(lost_partner(&story.state, S1, None), None);
    }

    #[test]
    fn either_server_with_a_tiebreaker_says_why_it_waits() {
        let story = Story::with_tiebreaker(TiebreakerKind::Store);
        for me in [S1, S2] {
            let told =
                lost_partner(&story.state, me, Some("no answer".to_owned())).expect("advice");
            assert!(told.contains("third vote: no answer; bring s"), "{told}");
        }
    }
}
