//! A voter's opinion on which members are alive.

use crate::state::command::{Declare, SettleVoters, Withdraw};
use std::collections::BTreeMap;
use std::fmt;

use crate::state::{ClusterState, Command, Incarnation, MemberName, Round, ServerId, THIRD_VOTER};

use super::clones::{RunTime, Sighting};
use super::heartbeat::{Heartbeat, HeartbeatVerdict, NoGrant};
use super::lease::majority_of;
use super::settling::Settling;
use super::time::{BootTime, Timing};

/// Shortest time between two proposals of one opinion about one member. A proposal may be lost or wait for a leader, so the voter repeats
/// it; applying it twice is harmless.
pub const REPROPOSE_NS: u64 = 200_000_000;

/// A proposal that the voter wants to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatcherAction {
    /// A member is silent.
    ProposeDeclare {
        /// The member.
        server: ServerId,
        /// Its run.
        incarnation: Incarnation,
        /// The number of this opinion.
        round: Round,
        /// The evidence of the voter.
        evidence: String,
    },
    /// A member is heard again.
    ProposeWithdraw {
        /// The member.
        server: ServerId,
        /// The number of the opinion that ends.
        round: Round,
        /// The evidence of the voter.
        evidence: String,
    },
    /// The former voters need no say any more.
    ProposeSettle {
        /// The newest replacement that the voter waited for.
        replaced_at: u64,
        /// The evidence of the voter.
        evidence: String,
    },
}

impl WatcherAction {
    /// The command to propose, and the evidence for it.
    #[must_use]
    pub fn into_command(self, voter: ServerId) -> (Command, String) {
        match self {
            Self::ProposeDeclare {
                server,
                incarnation,
                round,
                evidence,
            } => (
                Command::Declare(Declare {
                    voter,
                    round,
                    server,
                    incarnation,
                    evidence: evidence.clone(),
                }),
                evidence,
            ),
            Self::ProposeWithdraw {
                server,
                round,
                evidence,
            } => (
                Command::Withdraw(Withdraw {
                    voter,
                    round,
                    server,
                }),
                evidence,
            ),
            Self::ProposeSettle {
                replaced_at,
                evidence,
            } => (
                Command::SettleVoters(SettleVoters { replaced_at }),
                evidence,
            ),
        }
    }
}

/// The opinion of one voter about the other members.
///
/// After the voter has *proposed* a declaration, it grants that member nothing until it has applied the withdrawal, because the proposal
/// may be committed at any time. A restarted voter finds its declarations in the applied state.
///
/// The voter derives the length of a member's lease from the state that it has applied ([`Timing::of_server`]), and its answer contains
/// that length. Two voters, or one voter at two times, may grant different lengths to one member. That is safe because **each promise
/// stands on its own**. For each member a voter remembers the latest end of all its grants, each as `L` * 1.01 + 0.3 s after the receipt,
/// and declares nobody before that. A lease needs a majority, and "down" needs a majority, so they share a voter. The grants of that voter
/// have ended by the member's own clock before that voter declares it. So a change of the length needs no agreement and no order. After the
/// length is lowered, the voter still waits for its longer promises; after it is raised, the first longer grant is a longer promise. A
/// voter that has just started does not know the promises of its former run. It assumes the longest possible lease, that of the profile,
/// because modules only lower it.
#[derive(Debug, Clone)]
pub struct Watcher {
    /// The lengths of the cluster's profile.
    profile: Timing,
    me: ServerId,
    incarnation: Incarnation,
    /// The cluster has applied the start of this run.
    is_known: bool,
    is_voter: bool,
    holds_third_vote: bool,
    tiebreaker_set_at: u64,
    my_name: Option<MemberName>,
    started: BootTime,
    last_look: BootTime,
    settling: Settling,
    watched: BTreeMap<ServerId, Watched>,
}

/// One member, as this voter sees it.
#[derive(Debug, Clone)]
struct Watched {
    name: MemberName,
    /// The lengths for its lease, as applied here.
    timing: Timing,
    /// No lease that this voter granted to the member, in this run or an earlier one, lasts beyond this time.
    promised_until: BootTime,
    /// The member's run and its last role change, as applied here.
    run: Incarnation,
    role_change_index: u64,
    /// The time from which on its silence counts.
    since: BootTime,
    /// The newest heartbeat.
    newest: Option<Newest>,
    /// When it last responded to a heartbeat of this voter.
    responded: BootTime,
    /// The highest log index that its present run has reported as applied.
    applied: u64,
    /// The time of the last heartbeat per LAN, for evidence.
    lans: BTreeMap<usize, BootTime>,
    /// A newer run that is heard, and since when.
    unannounced: Option<(Incarnation, BootTime)>,
    opinion: Opinion,
    /// The highest round used so far.
    round: Round,
    proposed: Option<BootTime>,
    /// The applied state has this voter's declaration, so there is nothing to propose while the member stays silent.
    is_on_record: bool,
}

#[derive(Debug, Clone, Copy)]
struct Newest {
    incarnation: Incarnation,
    sent: BootTime,
    received: BootTime,
}

impl Newest {
    fn sent_in_run(self) -> RunTime {
        RunTime {
            run: self.incarnation,
            at: self.sent,
        }
    }
}

/// ```text
///            silent for longer than a lease
///   Alive ------------------------------------> Declared(round)
///     ^      (or: found declared after a start)      |
///     +----------------------------------------------+
///       withdrawal applied, or a newer run applied
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opinion {
    Alive,
    Declared(Round),
}

impl Watcher {
    /// A voter that has just started: every member counts as heard now.
    #[must_use]
    pub fn new(profile: Timing, me: ServerId, incarnation: Incarnation, now: BootTime) -> Self {
        Self {
            profile,
            me,
            incarnation,
            is_known: false,
            is_voter: false,
            holds_third_vote: false,
            tiebreaker_set_at: 0,
            my_name: None,
            started: now,
            last_look: now,
            settling: Settling::default(),
            watched: BTreeMap::new(),
        }
    }

    /// Takes over the applied state. Call this after every applied entry, before the next heartbeat is answered and before the next check.
    pub fn on_applied(&mut self, state: &ClusterState, now: BootTime) {
        self.is_known = state.knows_run(self.me, self.incarnation);
        let was_voter =
            std::mem::replace(&mut self.is_voter, state.all_voters().contains(&self.me));
        if self.is_voter && !was_voter {
            // Nobody had to send heartbeats to this member so far, so count every member as heard, as after a start.
            self.count_as_heard(now);
        }
        let set_at = state.third_vote.set_at;
        if std::mem::replace(&mut self.tiebreaker_set_at, set_at) != set_at {
            // With a switch the other server had a lease without grants, until it got this entry.
            self.count_as_heard(now);
        }
        self.holds_third_vote = state.vote_holder() == Some(self.me);
        self.settling.on_applied(&state.former_voters);
        self.my_name = state.members.get(&self.me).map(|m| m.name.clone());
        self.watched
            .retain(|server, _| state.members.contains_key(server));
        let first_round = Round {
            incarnation: self.incarnation,
            number: 0,
        };
        for (server, member) in state
            .members
            .iter()
            .filter(|(server, _)| **server != self.me)
        {
            let watched = self.watched.entry(*server).or_insert_with(|| Watched {
                name: member.name.clone(),
                timing: self.profile,
                promised_until: now.plus_ns(self.profile.declare_after_ns()),
                run: member.incarnation,
                role_change_index: 0,
                since: now,
                newest: None,
                responded: now,
                applied: 0,
                lans: BTreeMap::new(),
                unannounced: None,
                opinion: Opinion::Alive,
                round: first_round,
                proposed: None,
                is_on_record: false,
            });
            watched.name = member.name.clone();
            watched.timing = self.profile.of_server(state, *server);
            watched.role_change_index = state.role_change_index.get(server).copied().unwrap_or(0);
            watched.on_run_applied(member.incarnation, now);
            let of_me = |by_voter: &BTreeMap<ServerId, Round>| by_voter.get(&self.me).copied();
            let withdrawn = state.withdrawals.get(server).and_then(of_me);
            let declared = state
                .declarations
                .get(server)
                .and_then(|by_voter| by_voter.get(&self.me));
            watched.on_opinion_applied(declared.map(|d| (d.incarnation, d.round)), withdrawn);
        }
    }

    /// Handles a heartbeat. The answer must repeat `sent`.
    pub fn on_heartbeat(&mut self, heartbeat: &Heartbeat, now: BootTime) -> HeartbeatVerdict {
        let Some(watched) = self.watched.get_mut(&heartbeat.from) else {
            return HeartbeatVerdict::NoGrant(NoGrant::NotMember);
        };
        if let Err(refused) = watched.on_heartbeat(heartbeat, now) {
            return HeartbeatVerdict::NoGrant(refused);
        }
        if !self.is_known {
            return HeartbeatVerdict::NoGrant(NoGrant::OwnStartNotApplied);
        }
        if self.holds_third_vote && watched.is_one_way() {
            return HeartbeatVerdict::NoGrant(NoGrant::OneWay);
        }
        watched.answer(heartbeat, now)
    }

    /// Notes that `server` has responded to a heartbeat, with or without a grant.
    pub fn on_response(&mut self, server: ServerId, now: BootTime) {
        if let Some(watched) = self.watched.get_mut(&server) {
            watched.responded = now;
        }
    }

    /// Restarts the wait for each member while this voter has no quorum. Call this before every [`Self::on_tick`].
    ///
    /// An isolated voter cannot tell whose network has failed, and its declarations would be committed just when they become false.
    /// `age_ns` returns the time since the last contact with a voter. The limit is one lease, which is reached before any declaration is due.
    pub fn check_quorum(
        &mut self,
        state: &ClusterState,
        age_ns: impl Fn(ServerId) -> Option<u64>,
        now: BootTime,
    ) {
        let voters = state.voters();
        let contact = |voter: &ServerId| {
            // A server of a pair waits for its peer while it asks the tie-breaker, not afterwards.
            let is_local = [self.me, THIRD_VOTER].contains(voter);
            let age = if is_local { 0 } else { age_ns(*voter)? };
            Some(BootTime(now.0.saturating_sub(age)))
        };
        let last_quorum = majority_of(&voters, contact);
        for watched in self.watched.values_mut() {
            if last_quorum.is_none_or(|at| now.ns_since(at) > watched.timing.lease_ns) {
                watched.since = now;
            }
        }
    }

    /// Checks which members are silent. Call this at least once per heartbeat interval.
    pub fn on_tick(&mut self, now: BootTime) -> Vec<WatcherAction> {
        self.notice_freeze(now);
        // The cluster would refuse proposals of an unknown run anyway.
        let (true, Some(my_name)) = (self.is_known, &self.my_name) else {
            return Vec::new();
        };
        let look = Look {
            my_name,
            announce_after_ns: self.profile.announce_after_ns(),
            may_declare: self.is_voter,
            holds_third_vote: self.holds_third_vote,
            now,
        };
        let opinions = self
            .watched
            .iter_mut()
            .filter_map(|(server, watched)| watched.look(*server, look));
        let mut actions: Vec<WatcherAction> = opinions.collect();
        if self.is_voter {
            let has_applied = |voter: ServerId, index: u64| {
                voter == self.me
                    || voter == THIRD_VOTER && self.holds_third_vote
                    || self.watched.get(&voter).is_some_and(|w| w.applied >= index)
            };
            actions.extend(self.settling.look(self.profile, has_applied, now));
        }
        actions
    }

    /// The longest time between two checks, which is short compared with a lease.
    #[must_use]
    pub fn look_ns(&self) -> u64 {
        let of_members = self
            .watched
            .values()
            .map(|watched| watched.timing.look_ns());
        of_members.fold(self.profile.look_ns(), u64::min)
    }

    /// Handles a pause of this daemon. Heartbeats that arrived meanwhile are still unread, so members that would look silent because of
    /// that count as heard, as after a start.
    fn notice_freeze(&mut self, now: BootTime) {
        let pause_ns = now.ns_since(self.last_look);
        self.last_look = now;
        for watched in self.watched.values_mut() {
            if pause_ns > watched.timing.frozen_after_ns() {
                watched.since = now;
            }
        }
    }

    fn count_as_heard(&mut self, now: BootTime) {
        for watched in self.watched.values_mut() {
            watched.since = now;
        }
    }

    /// What this member tells a daemon of `server` that starts (R19). It counts with the lease of the profile, which also outlasts a
    /// virtual address.
    #[must_use]
    pub fn sighting(&self, server: ServerId, now: BootTime) -> Sighting {
        let heard = self.watched.get(&server).and_then(|watched| watched.newest);
        let last = heard.map_or(self.started, |newest| newest.received);
        let sent = heard.map(Newest::sent_in_run).unwrap_or_default();
        Sighting {
            newest: sent.max(self.committed_run(server)),
            may_live: now.ns_since(last) <= self.profile.declare_after_ns(),
        }
    }

    /// The run of `server` whose start is applied here, and when its newest heartbeat was sent.
    #[must_use]
    pub fn committed_run(&self, server: ServerId) -> RunTime {
        let Some(watched) = self.watched.get(&server) else {
            return RunTime::default();
        };
        let of_run = watched.newest.filter(|n| n.incarnation == watched.run);
        RunTime {
            run: watched.run,
            at: of_run.map(|newest| newest.sent).unwrap_or_default(),
        }
    }

    /// When `server` was last heard, for each LAN on which it was heard.
    pub fn heard(&self, server: ServerId) -> impl Iterator<Item = (usize, BootTime)> + '_ {
        self.watched
            .get(&server)
            .into_iter()
            .flat_map(|w| w.lans.iter().map(|(lan, at)| (*lan, *at)))
    }
}

impl Watched {
    fn on_run_applied(&mut self, run: Incarnation, now: BootTime) {
        if run == self.run {
            return;
        }
        self.run = run;
        self.since = now;
        self.unannounced = None;
        // The start of a new run ends every declaration of the old one, even those that are on their way to the log.
        self.opinion = Opinion::Alive;
        self.proposed = None;
    }

    fn on_opinion_applied(
        &mut self,
        declared: Option<(Incarnation, Round)>,
        withdrawn: Option<Round>,
    ) {
        if let Some(withdrawn) = withdrawn {
            self.round = self.round.max(withdrawn);
            if matches!(self.opinion, Opinion::Declared(round) if round <= withdrawn) {
                self.opinion = Opinion::Alive;
                self.proposed = None;
            }
        }
        let declared = declared.filter(|(run, _)| *run == self.run);
        self.is_on_record = declared.is_some();
        if let Some((_, round)) = declared {
            self.round = self.round.max(round);
            if self.opinion == Opinion::Alive {
                self.opinion = Opinion::Declared(self.round);
                self.proposed = None;
            }
        }
    }

    fn on_heartbeat(&mut self, heartbeat: &Heartbeat, now: BootTime) -> Result<(), NoGrant> {
        let order = (heartbeat.incarnation, heartbeat.sent);
        if heartbeat.incarnation < self.run {
            return Err(NoGrant::RunOver);
        }
        if self
            .newest
            .is_some_and(|newest| order < (newest.incarnation, newest.sent))
        {
            return Err(NoGrant::Old);
        }
        if self
            .newest
            .is_some_and(|newest| newest.incarnation < heartbeat.incarnation)
        {
            self.applied = 0;
        }
        self.applied = self.applied.max(heartbeat.applied);
        self.newest = Some(Newest {
            incarnation: heartbeat.incarnation,
            sent: heartbeat.sent,
            received: now,
        });
        self.lans.insert(heartbeat.lan, now);
        if heartbeat.incarnation > self.run
            && self
                .unannounced
                .is_none_or(|(run, _)| run != heartbeat.incarnation)
        {
            self.unannounced = Some((heartbeat.incarnation, now));
        }
        Ok(())
    }

    /// A grant is a promise, so the voter remembers it before it gives it.
    fn answer(&mut self, heartbeat: &Heartbeat, now: BootTime) -> HeartbeatVerdict {
        let verdict = self.verdict(heartbeat);
        if verdict.lease_ns().is_some() {
            let until = now.plus_ns(self.timing.declare_after_ns());
            self.promised_until = until.max(self.promised_until);
        }
        verdict
    }

    fn verdict(&self, heartbeat: &Heartbeat) -> HeartbeatVerdict {
        if heartbeat.incarnation > self.run {
            HeartbeatVerdict::NoGrant(NoGrant::RunNotKnown)
        } else if self.opinion != Opinion::Alive {
            HeartbeatVerdict::NoGrant(NoGrant::Declared)
        } else if heartbeat.applied < self.role_change_index {
            HeartbeatVerdict::NoGrant(NoGrant::Behind)
        } else {
            HeartbeatVerdict::Grant {
                lease_ns: self.timing.lease_ns,
            }
        }
    }

    /// True when the member's heartbeats have continued although it has stopped responding. It cannot receive the log from this voter.
    fn is_one_way(&self) -> bool {
        self.newest.is_some_and(|newest| {
            newest.received.ns_since(self.responded) > self.timing.lease_ns / 2
        })
    }

    /// The meaning of the member's silence, or of its heartbeats, at this moment.
    fn sign(&self, look: Look<'_>) -> Sign {
        let now = look.now;
        let is_over = |first: BootTime| now.ns_since(first) > look.announce_after_ns;
        let declare_after_ns = self.timing.declare_after_ns();
        let unannounced = self
            .unannounced
            .map(|(_, first)| first)
            .filter(|first| is_over(*first));
        let heard = match look.holds_third_vote && self.is_one_way() {
            true => Some(self.responded),
            false => self.newest.map(|newest| newest.received),
        };
        let last = unannounced.or(heard).unwrap_or(self.since).max(self.since);
        let silent_ns = now.ns_since(last);
        let is_recent = |at: BootTime| now.ns_since(at) <= declare_after_ns;
        if silent_ns > declare_after_ns && now > self.promised_until {
            Sign::Silent { silent_ns }
        } else if unannounced.is_none() && heard.is_some_and(is_recent) {
            Sign::Heard
        } else {
            Sign::Unsure
        }
    }

    fn look(&mut self, server: ServerId, look: Look<'_>) -> Option<WatcherAction> {
        let sign = self.sign(look);
        let is_silent = match sign {
            Sign::Silent { .. } if !look.may_declare => return None,
            Sign::Silent { .. } => true,
            Sign::Heard => false,
            Sign::Unsure => return None,
        };
        if is_silent && self.opinion == Opinion::Alive {
            self.round.number = self.round.number.saturating_add(1);
            self.opinion = Opinion::Declared(self.round);
            self.proposed = None;
        }
        let Opinion::Declared(round) = self.opinion else {
            return None;
        };
        if is_silent && self.is_on_record {
            return None;
        }
        let proposed_ns = self.proposed.map(|proposed| look.now.ns_since(proposed));
        if proposed_ns.is_some_and(|ns| ns < REPROPOSE_NS) {
            return None;
        }
        self.proposed = Some(look.now);
        let evidence = Evidence {
            watched: self,
            sign,
            look,
        }
        .to_string();
        Some(if is_silent {
            WatcherAction::ProposeDeclare {
                server,
                incarnation: self.run,
                round,
                evidence,
            }
        } else {
            WatcherAction::ProposeWithdraw {
                server,
                round,
                evidence,
            }
        })
    }
}

/// The meaning of a member's silence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    /// The member was silent for longer than any lease that it was granted.
    Silent { silent_ns: u64 },
    /// The member was heard a short time ago.
    Heard,
    /// The member was not heard, but this voter has not listened for long enough to say anything.
    Unsure,
}

/// One check of the other members.
#[derive(Clone, Copy)]
struct Look<'a> {
    my_name: &'a MemberName,
    /// [`Timing::announce_after_ns`] of the profile, because Raft commits a start within the times of the profile.
    announce_after_ns: u64,
    /// This member has a vote. Without one it only withdraws declarations that it made when it had one.
    may_declare: bool,
    /// This member holds the third vote, so no other member can send the log to its peer.
    holds_third_vote: bool,
    now: BootTime,
}

/// The observation of a voter, as a sentence.
struct Evidence<'a> {
    watched: &'a Watched,
    sign: Sign,
    look: Look<'a>,
}

impl fmt::Display for Evidence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |ns: u64| ns as f64 / 1e9;
        let (server, voter, now) = (&self.watched.name, self.look.my_name, self.look.now);
        let silent_ns = match self.sign {
            Sign::Silent { silent_ns } => silent_ns,
            Sign::Heard | Sign::Unsure => {
                let lan = self
                    .watched
                    .lans
                    .iter()
                    .max_by_key(|(_, at)| **at)
                    .map_or(0, |(lan, _)| *lan);
                return write!(f, "{server} reached again by {voter} on LAN {}", lan + 1);
            }
        };
        if let Some((run, first)) = self.watched.unannounced {
            let since = seconds(now.ns_since(first));
            return write!(
                f,
                "{voter} has had heartbeats from run {run} of {server} for {since:.1} s, but its start is not committed"
            );
        }
        if self.look.holds_third_vote && self.watched.is_one_way() {
            return write!(
                f,
                "{voter} got no response from {server} for {:.1} s, although its heartbeats arrive; check the firewalls between them",
                seconds(silent_ns)
            );
        }
        write!(
            f,
            "{voter} got no heartbeat from {server} for {:.1} s on any LAN",
            seconds(silent_ns)
        )?;
        if self.watched.lans.is_empty() {
            return write!(f, "; none since {voter} started to monitor it");
        }
        for (lan, at) in &self.watched.lans {
            let heard = evidence::LastHeard {
                lan: lan + 1,
                seconds_ago: seconds(now.ns_since(*at)),
            };
            write!(f, "{heard}")?;
        }
        Ok(())
    }
}
