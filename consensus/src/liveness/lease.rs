//! A server's right to serve, as the voters granted it.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::{ClusterState, Incarnation, ServerId, THIRD_VOTER};

use super::time::{BootTime, Timing};

/// The lease of one run of one server.
///
/// Each voter that answers a heartbeat grants a length, counted from the *sending* of that heartbeat. The lease lasts as long as a majority
/// of the voters has granted it. A voter may declare this server only after the granted length and a margin, counted from its *receipt* of
/// the heartbeat, which is later. So the lease is over before a majority can conclude that the server is down, whatever the clocks show.
/// Voters may grant different lengths, and each may change its length, because every voter keeps its own promises ([`super::Watcher`]).
#[derive(Debug, Clone)]
pub struct LeaseHolder {
    /// The lengths of the cluster's profile; no lease is longer.
    profile: Timing,
    me: ServerId,
    incarnation: Incarnation,
    granted: BTreeMap<ServerId, Granted>,
    has_third_vote: bool,
}

/// The grants of one voter.
#[derive(Debug, Clone, Copy)]
struct Granted {
    /// When the newest heartbeat that it granted was sent.
    sent: BootTime,
    /// The latest end of all its grants.
    until: BootTime,
}

impl LeaseHolder {
    /// The lease of a run to which no voter has granted anything yet.
    #[must_use]
    pub fn new(profile: Timing, me: ServerId, incarnation: Incarnation) -> Self {
        Self {
            profile,
            me,
            incarnation,
            granted: BTreeMap::new(),
            has_third_vote: false,
        }
    }

    /// Notes whether the third voter of a pair grants what this server grants itself ([`super::VoteKeeper::lends_lease`]).
    pub fn count_third_vote(&mut self, is_lent: bool) {
        self.has_third_vote = is_lent;
    }

    /// Notes that `voter` answered the heartbeat sent at `sent` and granted `lease_ns`, or nothing. An answer without a grant, or with a
    /// shorter one, withdraws nothing, because the voter keeps its earlier promises.
    pub fn on_answer(
        &mut self,
        voter: ServerId,
        sent: BootTime,
        lease_ns: Option<u64>,
        now: BootTime,
    ) {
        // A time in the future cannot come from a heartbeat that we sent.
        let Some(lease_ns) = lease_ns.filter(|_| sent <= now && voter != self.me) else {
            return;
        };
        let until = sent.plus_ns(lease_ns.min(self.profile.lease_ns));
        let newest = self.granted.entry(voter).or_insert(Granted { sent, until });
        newest.sent = sent.max(newest.sent);
        newest.until = until.max(newest.until);
    }

    /// The end of this server's right to serve, as far as leases decide. `None`: no majority has granted a lease, or the cluster does not
    /// know this run yet. In the second case the record may be older than a change in which a former run gave the role away.
    ///
    /// A voter grants itself, so a sole voter always has its lease.
    #[must_use]
    pub fn valid_until(&self, state: &ClusterState, now: BootTime) -> Option<BootTime> {
        let own = now.plus_ns(self.length_ns(state));
        self.of_majorities(state, own, |granted| granted.until)
    }

    /// The length of the lease that this server expects.
    #[must_use]
    pub fn length_ns(&self, state: &ClusterState) -> u64 {
        self.profile.of_server(state, self.me).lease_ns
    }

    /// When the newest heartbeat that a majority of the voters granted was sent; `None` as for [`LeaseHolder::valid_until`].
    #[must_use]
    pub fn heard_at(&self, state: &ClusterState, now: BootTime) -> Option<BootTime> {
        self.of_majorities(state, now, |granted| granted.sent)
    }

    /// The latest time that a majority of each electorate allows; `own` is the time that this server's own vote allows.
    fn of_majorities(
        &self,
        state: &ClusterState,
        own: BootTime,
        time_of: impl Fn(&Granted) -> BootTime,
    ) -> Option<BootTime> {
        if !state.knows_run(self.me, self.incarnation) {
            return None;
        }
        let allowed = |voter: &ServerId| {
            if *voter == self.me || *voter == THIRD_VOTER && self.has_third_vote {
                Some(own)
            } else {
                self.granted.get(voter).map(&time_of)
            }
        };
        let by_electorate: Option<Vec<BootTime>> = state
            .electorates()
            .map(|voters| majority_of(&voters, allowed))
            .collect();
        by_electorate?.into_iter().min()
    }
}

/// The latest time that a majority of `voters` allows.
pub(super) fn majority_of(
    voters: &BTreeSet<ServerId>,
    allowed: impl Fn(&ServerId) -> Option<BootTime>,
) -> Option<BootTime> {
    let mut times: Vec<BootTime> = voters.iter().filter_map(allowed).collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    let majority = voters.len() / 2 + 1;
    times.get(majority - 1).copied()
}
