//! How the server of a pair meets the other one, leaves it, takes over by hand and gives its log up (R21). It stands in for
//! `consensus/src/liveness_shell/stances.rs`, `raft/fork.rs`, `handle/pair.rs` and `node/src/daemon/participation.rs`.

use consensus::liveness::{BootTime, Relation, RunTime, Stance, Timing, VoteNote};
use consensus::state::command::{Rejoin, SeizeVote};
use consensus::state::{ClusterState, Command, Incarnation};
use node_core::cluster::activity::{Activity, Situation};

use super::agent::Agent;
use super::clock::{MS, SECOND};
use super::daemon::Daemon;
use super::keeping::Keeping;
use super::member::Member;
use super::message::{Message, Place};
use super::outside::{NAMES, Outside};
use super::place::id;
use super::proposals::proposal;
use super::raft::Durable;
use super::voters::{THIRD, Voters};
use crate::planted::{Bug, Keeper};

const FAREWELL_MAX: u64 = 2 * SECOND;

/// How far a daemon that has started takes part.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Admission {
    /// When the present question to the other server counts as unanswered.
    asks_until: Option<BootTime>,
    /// The response to the present question told this server to wait.
    is_held_back: bool,
    /// The keeper and the modules may act.
    is_allowed: bool,
    /// Raft may answer and append.
    pub(super) is_open: bool,
    /// The other server has answered. Until then this one only asks it.
    is_checked: bool,
}

impl Keeping {
    /// Adds the stance to a message. `None`: this daemon makes no such call yet.
    pub(super) fn wrap(&self, message: Message) -> Option<Message> {
        let is_answer = message.is_answer();
        let may_call = self.admission.is_checked || matches!(message, Message::Recall { .. });
        (is_answer || may_call).then(|| Message::InPair {
            stance: self.keeper.stance(),
            to_run: is_answer.then_some(self.caller),
            message: Box::new(message),
        })
    }
}

impl Member {
    /// Reads the note at a start. If this server has to yield and the other one answers, gives up its log first.
    pub(super) fn open_note(&mut self, profile: Timing, out: &mut Outside) -> Keeping {
        let (me, run) = (id(self.place), self.incarnation);
        self.activity = Activity::resume(self.activity.record().clone(), run);
        let observed = &mut out.oracle.observed[self.place];
        (observed.booted_at, observed.read) = (Some(out.now), Default::default());
        let other = 1 - self.place;
        let is_answered = out.is_running[other] && out.network.connects(self.place, other);
        if let Some(lineage) = self.durable.note.yields_to.filter(|_| is_answered) {
            let Durable { log, note, .. } = std::mem::take(&mut self.durable);
            let mut state = ClusterState::default();
            for (index, entry) in (1..).zip(log) {
                // A refused entry changes nothing.
                let _ = entry.proposal.map(|proposal| state.apply(index, &proposal));
            }
            let earlier = note.rejoin.map(|earlier| Rejoin { run, ..earlier });
            let unchanged = &self.activity.record().unchanged;
            let mut rejoin = earlier.unwrap_or_else(|| state.rejoin_of(me, run, unchanged));
            if out.bug == Some(Bug::OwnWritesForgotten) {
                rejoin.without_own_writes = state.modules.into_keys().collect();
            }
            self.durable.note = VoteNote {
                lineage,
                rejoin: Some(rejoin),
                ..VoteNote::default()
            };
            out.on_note(self.place, &self.durable.note);
        }
        out.oracle.on_start(self.place, &self.durable);
        let (note, now) = (self.durable.note.clone(), self.now(out));
        Keeping::new(Keeper::new(profile, me, run, note, now, out.bug))
    }

    pub(super) fn is_fresh(&self) -> bool {
        let mut daemons = self.daemon.iter();
        daemons.any(|daemon| daemon.state.knows_run(id(self.place), self.incarnation))
    }

    /// Stands in for `node/src/membership/activity.rs`.
    pub(super) fn publish_side(&mut self, out: &Outside) {
        let (now, unix_ms) = (self.now(out), self.clock.unix_ms(out.now));
        let (is_fresh, serves) = (self.is_fresh(), self.serves(out));
        let Some(daemon) = self.daemon.as_mut().filter(|it| it.keeping.is_some()) else {
            return;
        };
        let peer = 1 - self.place;
        let side = self.activity.update(&Situation {
            me: id(self.place),
            state: &daemon.state,
            is_fresh,
            is_serving: is_fresh && daemon.lease_until > now || serves,
            has_met_peer: daemon.heard[peer].iter().any(Option::is_some),
            is_alone: !daemon.has_heard_within_lease(peer, now),
            now,
            unix_ms,
        });
        if let Some(keeping) = daemon.keeping() {
            keeping.keeper.set_side(side, unix_ms);
        }
    }

    /// Takes the stance in a message. Returns the message if Raft and leases may have it.
    pub(super) fn meet(
        &mut self,
        theirs: Stance,
        to_run: Option<Incarnation>,
        message: Message,
        out: &mut Outside,
    ) -> Option<Message> {
        let yields = |member: &Self| {
            let mut keepings = member.daemon.iter().flat_map(|daemon| &daemon.keeping);
            keepings.any(|keeping| keeping.keeper.note().yields_to.is_some())
        };
        let had_yielded = yields(self);
        if message.is_answer() {
            self.publish_side(out);
        }
        let message = self.on_stance(theirs, to_run, message, out);
        if yields(self) && !had_yielded {
            out.oracle.observed[self.place].yielded = Some(self.serves(out));
            out.must_check = true;
        }
        message
    }

    fn on_stance(
        &mut self,
        theirs: Stance,
        to_run: Option<Incarnation>,
        message: Message,
        out: &mut Outside,
    ) -> Option<Message> {
        // An answer comes over the connection of its call.
        if to_run.is_some_and(|run| run != self.incarnation) {
            return None;
        }
        let (me, other, now) = (self.place, 1 - self.place, self.now(out));
        let has_log = !self.durable.log.is_empty();
        let daemon = self.daemon.as_mut()?;
        let keeping = daemon.keeping()?;
        if to_run.is_none() {
            keeping.caller = theirs.run;
        }
        let is_open = keeping.admission.is_open;
        let mut call = || keeping.keeper.on_call(theirs, has_log, now);
        let mut answer = None;
        let relation = match &message {
            Message::Recall { asked } => {
                answer = Some((0, Message::Recalled { asked: *asked }));
                None
            }
            Message::Recalled { asked } => {
                call();
                let keeper = &mut keeping.keeper;
                let yields = keeper.on_answer(theirs, *asked, false, now) == Relation::Yields;
                keeping.admission.is_held_back = yields;
                if !yields {
                    self.take_part(true, out);
                }
                return None;
            }
            Message::BeatAnswer { sent, lease_ns, .. } => {
                call();
                let (keeper, is_grant) = (&mut keeping.keeper, lease_ns.is_some());
                Some(keeper.on_answer(theirs, *sent, is_grant, now))
            }
            Message::Beat(beat) => {
                let refusal = Message::BeatAnswer {
                    lan: beat.lan,
                    sent: beat.sent,
                    lease_ns: None,
                    known: RunTime::default(),
                };
                answer = Some((beat.lan, refusal));
                Some(call())
            }
            Message::Propose { .. } => Some(call()),
            Message::Raft(_) if to_run.is_none() => is_open.then_some(call()),
            _ => return Some(message),
        };
        if relation == Some(Relation::Together) {
            return Some(message);
        }
        let (lan, answer) = answer?;
        daemon.send(me, other, lan, answer, out);
        None
    }

    /// Asks the other server until it has answered, and starts the modules when they may run.
    pub(super) fn arrive(&mut self, out: &mut Outside) {
        let (me, now) = (self.place, self.now(out));
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let Some(keeping) = &mut daemon.keeping else {
            return;
        };
        let admission = &mut keeping.admission;
        let may_run = admission.is_allowed
            && !keeping.keeper.has_yielded()
            && self.durable.note.rejoin.is_none();
        if may_run && daemon.agents.is_empty() && daemon.leaving_since.is_none() {
            let agent = |_| Agent::new(now, daemon.profile);
            daemon.agents = self.copies.iter().map(agent).collect();
        }
        if admission.is_checked || admission.asks_until.is_some_and(|until| now < until) {
            return;
        }
        let until = now.plus_ns(out.random.pick(&[200, 1200]) * MS);
        let is_unanswered = admission.asks_until.replace(until).is_some()
            && !std::mem::take(&mut admission.is_held_back);
        let lan = out.random.between(1, out.network.lans as u64) as usize - 1;
        daemon.send(me, 1 - me, lan, Message::Recall { asked: now }, out);
        if is_unanswered {
            self.take_part(false, out);
        }
    }

    /// A question to the other server has ended. Without an answer this one takes part only if it is a majority by itself.
    fn take_part(&mut self, is_answered: bool, out: &Outside) {
        let (me, now) = (self.place, self.now(out));
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let voters = Voters::of(&daemon.state.voters());
        let leads_alone = daemon.raft.voters == Voters::only(me);
        let Some(keeping) = daemon.keeping() else {
            return;
        };
        keeping.keeper.allow(now);
        let is_first = !is_answered && !keeping.admission.is_allowed;
        if keeping.keeper.note().is_outdated() || is_first && keeping.keeper.is_reading_store() {
            return;
        }
        let has_seized = keeping.keeper.note().lineage.by == id(me).0;
        let votes = 1 << me | u8::from(keeping.keeper.uses_vote()) << THIRD;
        let admission = &mut keeping.admission;
        admission.is_allowed = true;
        admission.is_checked |= is_answered;
        admission.is_open |= is_answered || voters.has_majority(votes) || leads_alone && has_seized;
    }

    /// True when this run may report its start.
    pub(super) fn may_announce(&self) -> bool {
        let mut keepings = self.daemon.iter().flat_map(|daemon| &daemon.keeping);
        keepings.all(|keeping| keeping.admission.is_open) && self.durable.note.rejoin.is_none()
    }

    /// The log of this server yields: it fences its modules, and starts anew once that is noted.
    pub(super) fn give_way(&mut self, out: &Outside) {
        let mut keepings = self.daemon.iter().flat_map(|daemon| &daemon.keeping);
        if keepings.any(|keeping| keeping.keeper.saved_note().is_some()) {
            self.starts_again |= !self.is_leaving();
            self.leave(out);
        }
        self.address_until.fill(BootTime(0));
        if let Some(daemon) = &mut self.daemon {
            daemon.agents.clear();
        }
    }

    /// The modules have ended. True when the daemon may end too.
    pub(super) fn say_farewell(&mut self, now: BootTime) -> bool {
        let Some(daemon) = self.daemon.as_mut().filter(|d| d.keeping.is_some()) else {
            return true;
        };
        daemon.agents.clear();
        daemon.keeping().is_none_or(|keeping| {
            keeping.keeper.leave(now);
            if keeping.keeper.draining_peers(now).next().is_some() {
                return false;
            }
            let until = keeping
                .farewell_until
                .get_or_insert(now.plus_ns(FAREWELL_MAX));
            now >= *until || keeping.keeper.has_handed_over(now)
        })
    }

    /// An operator says that the other server is off. The refusals are those of `Consensus::check_seize`.
    pub(super) fn seize(&mut self, out: &mut Outside) {
        let (me, now, unix_ms) = (self.place, self.now(out), self.clock.unix_ms(out.now));
        let Some(daemon) = self.daemon.as_mut().filter(|_| !self.is_frozen) else {
            return;
        };
        let is_heard = daemon.has_heard_within_lease(1 - me, now);
        let Some(keeping) = daemon.keeping() else {
            return;
        };
        let (keeper, note) = (&keeping.keeper, keeping.keeper.note());
        let is_rejoining = note.rejoin.is_some() || keeper.has_yielded();
        if is_rejoining || is_heard || !keeper.has_listened(now) {
            return;
        }
        let command = Command::SeizeVote(SeizeVote {
            server: id(me),
            reason: "it is off".to_owned(),
        });
        keeping
            .keeper
            .seize(proposal(command, id(me), "asked by a person", unix_ms));
        out.oracle.observed[me].booted_at = None;
        let seized = format_args!("{} takes over by hand", NAMES[me]);
        out.trace.note(out.now, seized);
    }
}

impl Daemon {
    fn has_heard_within_lease(&self, other: Place, now: BootTime) -> bool {
        let lease_ns = self.holder.length_ns(&self.state);
        let mut heard = self.heard[other].iter().flatten();
        heard.any(|at| now.ns_since(*at) <= lease_ns)
    }
}
