//! Chooses the leader of the log (rule R17). A leader that cannot reach a voter that others reach hands leadership over, because otherwise
//! one cut link would keep the voter behind it from proposing anything. So does a leader that no voter can call. A leader whose server
//! counts as lost is replaced at once. Modules may have made its lease shorter than Raft's own time limit, and no server takes over before
//! there is another leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::machine::Applied;
use super::membership::{RaftMembership, configured};
use super::trust::Trust;
use super::types::Raft;
use crate::heard::Heard;
use crate::liveness::Timing;
use crate::liveness_shell::Liveness;
use crate::state::ServerId;

/// The shortest pause between two checks of a leader. Other members check twice as often while an election may be due.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// After a hand-over this member does not hand over again for this long, because flapping links must not make leadership flap.
const COOL_DOWN: Duration = Duration::from_secs(5);
/// A hand-over that has not ended the term after this time is repeated, because a leader that hands over proposes nothing and cannot take
/// that back.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// A leader hands over when no voter has called it for this many periods of silence, so that a late heartbeat moves nothing.
const UNCALLED_SILENCES: u32 = 4;
/// The voters stand for election one after the other, so that they do not split the votes.
const BETWEEN_CANDIDATES: Duration = Duration::from_millis(150);

/// The voter that should lead instead of a leader that hears `hears`, given the reports of the other voters. It hears the most voters:
/// everyone that the leader hears, and at least one more. The leader must hear it.
#[must_use]
pub fn better_leader(
    me: ServerId,
    voters: &BTreeSet<ServerId>,
    hears: &BTreeSet<ServerId>,
    reports: &BTreeMap<ServerId, BTreeSet<ServerId>>,
) -> Option<ServerId> {
    let reach = |server: ServerId, heard: &BTreeSet<ServerId>| {
        let mut reach: BTreeSet<ServerId> = heard.intersection(voters).copied().collect();
        reach.insert(server);
        reach
    };
    let mine = reach(me, hears);
    let candidates = reports
        .iter()
        .filter(|(server, _)| **server != me && mine.contains(server));
    let better = candidates.map(|(server, heard)| (reach(*server, heard), *server));
    let better =
        better.filter(|(theirs, _)| theirs.is_superset(&mine) && theirs.len() > mine.len());
    better
        .max_by_key(|(theirs, server)| (theirs.len(), std::cmp::Reverse(*server)))
        .map(|(_, server)| server)
}

/// The facts that a leader uses to look for a better one.
struct Outlook {
    configured: RaftMembership,
    /// The voters that respond to this member.
    hears: BTreeSet<ServerId>,
    /// The members that each other voter hears.
    reports: BTreeMap<ServerId, BTreeSet<ServerId>>,
}

impl Outlook {
    fn of(me: ServerId, configured: RaftMembership, heard: &Heard, silence: Duration) -> Outlook {
        let voters = configured.voters.iter().copied().map(ServerId);
        let others: Vec<ServerId> = voters.filter(|id| *id != me).collect();
        let is_heard = |id: &ServerId| heard.response_age(*id).is_some_and(|age| age <= silence);
        Outlook {
            hears: others.iter().copied().filter(is_heard).collect(),
            reports: others.iter().map(|id| (*id, heard.report(*id))).collect(),
            configured,
        }
    }

    /// The voter that should and can lead. A leader that hands over proposes nothing any more and cannot take that back, so its successor
    /// must be sure to be elected. It votes in Raft's configuration, which follows the cluster state with some delay; it has the whole log;
    /// and it reaches a majority of every set of voters.
    fn successor(&self, me: ServerId) -> Option<ServerId> {
        let voters = self
            .configured
            .voters
            .iter()
            .copied()
            .map(ServerId)
            .collect();
        better_leader(me, &voters, &self.hears, &self.reports)
            .filter(|ServerId(id)| self.configured.complete.contains(id))
            .filter(|successor| self.is_electable(*successor))
    }

    /// A voter that can lead and reaches one of `lagging`. A restricted witness may not send those a snapshot.
    fn helper(&self, lagging: &BTreeSet<ServerId>) -> Option<ServerId> {
        self.hears.iter().copied().find(|voter| {
            self.configured.complete.contains(&voter.0)
                && self
                    .reports
                    .get(voter)
                    .is_some_and(|it| !it.is_disjoint(lagging))
                && self.is_electable(*voter)
        })
    }

    /// The voter that should lead if no voter can call this leader, which then gets neither proposals nor reports. The voters that respond
    /// must be a majority without it.
    fn successor_of_uncalled(&self) -> Option<ServerId> {
        let responds = |id: &&u64| self.hears.contains(&ServerId(**id));
        let mut sets = self.configured.sets.iter();
        let is_majority = sets.all(|set| set.iter().filter(responds).count() > set.len() / 2);
        let mut voters = self.hears.iter().copied();
        voters.find(|voter| is_majority && self.configured.complete.contains(&voter.0))
    }

    fn is_electable(&self, successor: ServerId) -> bool {
        let heard = self.reports.get(&successor);
        let is_reached = |id: &&u64| {
            **id == successor.0 || heard.is_some_and(|heard| heard.contains(&ServerId(**id)))
        };
        let mut sets = self.configured.sets.iter();
        sets.all(|set| set.iter().filter(is_reached).count() > set.len() / 2)
    }
}

/// A hand-over that was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LeadershipTransfer {
    term: u64,
    successor: ServerId,
    at: Instant,
}

/// The voter to which the leader of `term` hands over now. `better` is the voter that should lead; `hears` are the voters that this member
/// hears.
///
/// When a request is lost, or arrives before the successor has the whole log, the leader only waits. Then it must ask again, a voter that
/// it can reach now.
fn next_successor(
    last: Option<LeadershipTransfer>,
    term: u64,
    now: Instant,
    better: Option<ServerId>,
    hears: &BTreeSet<ServerId>,
) -> Option<ServerId> {
    let Some(last) = last else { return better };
    let since = now.duration_since(last.at);
    if last.term != term {
        return better.filter(|_| since >= COOL_DOWN);
    }
    if since < REPEAT_AFTER {
        return None;
    }
    let same = Some(last.successor).filter(|same| hears.contains(same));
    better.or(same).or_else(|| hears.first().copied())
}

/// Runs until Raft stops. Leadership moves only after this member has not heard a voter for `silence`.
pub(crate) async fn hand_over(
    me: ServerId,
    raft: Raft,
    heard: Arc<Heard>,
    silence: Duration,
    trust: Trust,
) {
    let mut last: Option<LeadershipTransfer> = None;
    let mut uncalled_since: Option<Instant> = None;
    loop {
        sleep(LOOK_INTERVAL.max(silence / 10)).await;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return;
        }
        if !metrics.state.is_leader() {
            uncalled_since = None;
            continue;
        }
        let outlook = Outlook::of(me, configured(&metrics), &heard, silence);
        let mut better = outlook.successor(me);
        if better.is_none() && trust.is_restricted() {
            let RaftMembership {
                members, caught_up, ..
            } = &outlook.configured;
            let lagging = members.difference(caught_up).copied().map(ServerId);
            better = outlook.helper(&lagging.filter(|it| *it != me).collect());
        }
        let (term, now) = (metrics.current_term, Instant::now());
        let calls = |voter: &ServerId| heard.call_age(*voter).is_some_and(|age| age <= silence);
        let is_uncalled = !outlook.hears.is_empty() && !outlook.hears.iter().any(calls);
        uncalled_since = is_uncalled.then(|| uncalled_since.unwrap_or(now));
        if uncalled_since.is_some_and(|since| now - since > silence * UNCALLED_SILENCES) {
            better = outlook.successor_of_uncalled();
        }
        if let Some(successor) = next_successor(last, term, now, better, &outlook.hears) {
            info!(%successor, term, is_uncalled, "hand leadership to a voter that is better connected");
            last = Some(LeadershipTransfer {
                term,
                successor,
                at: now,
            });
            if raft.trigger().transfer_leader(successor.0).await.is_err() {
                return;
            }
        }
    }
}

/// Runs until Raft stops. When the leader was silent for long enough that its server counts as lost and that Raft allows a vote, this
/// member asks for an election instead of waiting for Raft's timer. It asks for pre-votes first, so a voter that still hears the leader, or
/// has more of the log, prevents a needless election. `asked` counts the requests.
pub(crate) async fn replace_lost_leader(
    me: ServerId,
    raft: Raft,
    heard: Arc<Heard>,
    applied: watch::Receiver<Applied>,
    profile: Timing,
    asked: Arc<AtomicU64>,
    liveness: Arc<Liveness>,
) {
    let times = raft.config().clone();
    let between_elections = Duration::from_millis(times.election_timeout_min);
    // openraft grants no votes before that.
    let held = Duration::from_millis(times.election_timeout_max + times.heartbeat_interval);
    let mut pause = LOOK_INTERVAL / 2;
    loop {
        sleep(pause).await;
        pause = pause_before_check(held, Duration::ZERO);
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return;
        }
        let others_lead = metrics.current_leader.filter(|leader| *leader != me.0);
        let Some(leader) = others_lead.map(ServerId) else {
            continue;
        };
        let silence = heard.age_any(leader);
        pause = pause_before_check(held, silence.unwrap_or_default());
        if liveness.with_keeper(|keeper| keeper.note().rejoin.is_some()) {
            continue;
        }
        let lease = profile.of_server(&applied.borrow().state, leader);
        let patience = held.max(Duration::from_nanos(lease.declare_after_ns()));
        let voters = configured(&metrics).voters;
        let is_my_turn = |silence| is_candidate(me, leader, &voters, silence, patience);
        if silence.is_some_and(is_my_turn) {
            pause = between_elections;
            asked.fetch_add(1, Ordering::Relaxed);
            if raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }
}

/// No election is due until the leader has been silent for `held`. The upper limit allows for a change of leader during the pause.
fn pause_before_check(held: Duration, silence: Duration) -> Duration {
    let remaining = held.saturating_sub(silence);
    remaining.min(held / 2).max(LOOK_INTERVAL / 2)
}

/// True when it is this member's turn to replace `leader`, which has been silent for `silence`.
fn is_candidate(
    me: ServerId,
    leader: ServerId,
    voters: &BTreeSet<u64>,
    silence: Duration,
    patience: Duration,
) -> bool {
    let mut candidates = voters.iter().filter(|voter| **voter != leader.0);
    candidates
        .position(|voter| *voter == me.0)
        .is_some_and(|turn| silence > patience + BETWEEN_CANDIDATES * turn as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_frequent_only_when_an_election_may_be_due() {
        let ms = Duration::from_millis;
        for (silence, pause) in [(0, 450), (700, 200), (890, 50), (5000, 50)] {
            assert_eq!(pause_before_check(ms(900), ms(silence)), ms(pause));
        }
    }

    #[test]
    fn voters_offer_themselves_one_after_the_other_when_the_leader_is_lost() {
        let turn_comes = |me, silent_ms| {
            let (patience, silence) =
                (Duration::from_millis(805), Duration::from_millis(silent_ms));
            is_candidate(
                ServerId(me),
                ServerId(2),
                &[1, 2, 3].into(),
                silence,
                patience,
            )
        };
        assert!(!turn_comes(1, 805), "it may hold its lease");
        assert!(turn_comes(1, 806));
        assert!(!turn_comes(3, 955), "it is the turn of 1");
        assert!(turn_comes(3, 956));
        assert!(!turn_comes(4, 60_000), "no voter");
        assert!(!turn_comes(2, 60_000), "the leader itself");
    }

    fn ids(ids: &[u64]) -> BTreeSet<ServerId> {
        ids.iter().copied().map(ServerId).collect()
    }

    fn chosen(hears: &[u64], reports: &[(u64, &[u64])]) -> Option<u64> {
        let reports = reports
            .iter()
            .map(|(server, heard)| (ServerId(*server), ids(heard)))
            .collect();
        better_leader(ServerId(1), &ids(&[1, 2, 3]), &ids(hears), &reports).map(|id| id.0)
    }

    #[test]
    fn regression_a_hand_over_that_was_lost_is_repeated_until_the_term_ends() {
        let start = Instant::now();
        let (two, three) = (ServerId(2), ServerId(3));
        let last = LeadershipTransfer {
            term: 4,
            successor: two,
            at: start,
        };
        let next = |last, term, ms, better, hears: &[u64]| {
            let now = start + Duration::from_millis(ms);
            next_successor(last, term, now, better, &ids(hears))
        };
        assert_eq!(next(None, 4, 0, None, &[2, 3]), None);
        assert_eq!(next(None, 4, 0, Some(two), &[2, 3]), Some(two));
        assert_eq!(next(Some(last), 4, 900, Some(two), &[2]), None, "under way");
        // The voter that should have led is heard, and no other is better any more, but the term must end all the same.
        assert_eq!(next(Some(last), 4, 1000, None, &[2, 3]), Some(two));
        assert_eq!(next(Some(last), 4, 1000, None, &[3]), Some(three));
        assert_eq!(next(Some(last), 4, 1000, Some(three), &[2, 3]), Some(three));
        assert_eq!(next(Some(last), 4, 1000, None, &[]), None, "nobody to ask");
        // In a new term, a leader that has handed over recently waits before it does so again.
        assert_eq!(next(Some(last), 5, 4900, Some(two), &[2]), None);
        assert_eq!(next(Some(last), 5, 5000, Some(two), &[2]), Some(two));
        assert_eq!(next(Some(last), 5, 5000, None, &[2]), None);
    }

    #[test]
    fn regression_leadership_goes_only_to_a_voter_that_can_be_elected() {
        let configured = |sets: &[&[u64]], complete: &[u64]| RaftMembership {
            members: [1, 2, 3, 4].into(),
            voters: sets.iter().copied().flatten().copied().collect(),
            is_joint: sets.len() > 1,
            is_committed: true,
            sets: sets
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect(),
            caught_up: [1, 2, 3, 4].into(),
            complete: complete.iter().copied().collect(),
        };
        let successor = |configured, reports: &[(u64, &[u64])]| {
            let reports = reports
                .iter()
                .map(|(id, heard)| (ServerId(*id), ids(heard)));
            let outlook = Outlook {
                configured,
                hears: ids(&[2]),
                reports: reports.collect(),
            };
            outlook.successor(ServerId(1)).map(|id| id.0)
        };
        let settled = |complete| configured(&[&[1, 2, 3]], complete);
        let reports: &[(u64, &[u64])] = &[(2, &[1, 3]), (3, &[2])];
        assert_eq!(successor(settled(&[1, 2]), reports), Some(2));
        assert_eq!(successor(settled(&[1]), reports), None, "2 lacks an entry");
        let learning = configured(&[&[1]], &[1, 2, 3]);
        assert_eq!(successor(learning, reports), None, "2 and 3 still learn");
        // 3 is dead, 4 takes its place and reaches the one that the leader does not; and again where it does not.
        let joint = || configured(&[&[1, 3, 4], &[1, 2, 4]], &[1, 2]);
        assert_eq!(successor(joint(), &[(2, &[1, 4]), (4, &[2])]), Some(2));
        let two_are_dead = configured(&[&[1, 3, 5], &[1, 2, 4]], &[1, 2]);
        assert_eq!(successor(two_are_dead, &[(2, &[1, 4]), (4, &[2])]), None);
    }

    #[test]
    fn leadership_moves_only_to_who_reaches_more() {
        assert_eq!(
            chosen(&[2, 3], &[(2, &[1, 3]), (3, &[1, 2])]),
            None,
            "everybody hears everybody"
        );
        assert_eq!(
            chosen(&[3], &[(2, &[]), (3, &[1, 2])]),
            Some(3),
            "the link between 1 and 2 is cut"
        );
        assert_eq!(chosen(&[3], &[(2, &[]), (3, &[1])]), None, "2 is dead");
        assert_eq!(chosen(&[], &[(2, &[]), (3, &[])]), None, "1 is cut off");
        assert_eq!(
            chosen(&[3], &[(2, &[3]), (3, &[2])]),
            None,
            "3 does not hear the leader"
        );
    }
}
