//! The part of the applied state that the third vote depends on.

use std::cmp::Reverse;

use crate::liveness::Timing;
use crate::state::{
    ClusterState, Incarnation, Round, ServerId, THIRD_VOTER, TiebreakerKind, VoteHolder,
};

/// The applied state, as one server of a pair reads it.
#[derive(Debug, Clone, Default)]
pub(super) struct View {
    pub(super) applied: u64,
    pub(super) kind: Option<TiebreakerKind>,
    pub(super) set_at: u64,
    pub(super) holder: Option<VoteHolder>,
    /// The newest take of this server that is returned.
    pub(super) returned: Option<Round>,
    pub(super) records_returned: u64,
    pub(super) rejoined: Option<Incarnation>,
    /// The other server, and its name.
    pub(super) other: Option<(ServerId, String)>,
    /// The name of this server, if the cluster has two servers, so that it can take over.
    pub(super) name_in_pair: Option<String>,
    /// The third voter has a say in leases.
    pub(super) has_third_voter: bool,
    /// It has that say among former voters too.
    pub(super) is_replaced: bool,
    /// The primary roles of this server.
    pub(super) weight: u32,
    /// This server takes the vote sooner than the other, so that a cut link moves few roles.
    pub(super) is_first: bool,
    /// The lengths for the lease of this server.
    pub(super) timing: Timing,
}

impl View {
    pub(super) fn of(state: &ClusterState, applied: u64, me: ServerId, profile: Timing) -> View {
        let vote = &state.third_vote;
        let weight = |server: ServerId| {
            let led = state.modules.values().filter(|m| m.primary == Some(server));
            u32::try_from(led.count()).unwrap_or(u32::MAX)
        };
        let rank = |server: ServerId| (weight(server), Reverse(server));
        let mut others = state.members.keys().copied().filter(|id| *id != me);
        let other = others.next().filter(|_| state.members.len() == 2);
        View {
            applied,
            kind: state.tiebreaker().map(|tiebreaker| tiebreaker.kind),
            set_at: vote.set_at,
            holder: vote.holder,
            returned: vote.returned.get(&me).copied(),
            records_returned: vote.records_returned,
            rejoined: vote.rejoined.get(&me).copied(),
            other: other.map(|other| (other, state.name_of(other))),
            name_in_pair: state.peer_server(me).map(|_| state.name_of(me)),
            has_third_voter: state.all_voters().contains(&THIRD_VOTER),
            is_replaced: state.is_third_voter_replaced(),
            weight: weight(me),
            is_first: other.is_none_or(|other| rank(me) > rank(other)),
            timing: profile.of_server(state, me),
        }
    }

    pub(super) fn is_other(&self, server: ServerId) -> bool {
        self.other.as_ref().is_some_and(|(id, _)| *id == server)
    }

    pub(super) fn other_name(&self) -> &str {
        let name = self.other.as_ref().map(|(_, name)| name.as_str());
        name.unwrap_or("the other server")
    }
}
