//! One member: its disk, and its daemon, which may run, be frozen or have ended.

use consensus::state::command::{Declare, ServerStarted, Withdraw};
use std::collections::VecDeque;

use consensus::liveness::{
    BootTime, Heartbeat, HeartbeatVerdict, LeaseHolder, NoGrant, RunTime, Timing, Watcher,
};
use consensus::state::{ClusterState, Command, Incarnation};
use node_core::cluster::activity::Activity;

use super::agent::Agent;
use super::clock::{Clock, MS, SECOND};
use super::copy::Copy;
use super::daemon::Daemon;
use super::desk::Desk;
use super::genesis::Genesis;
use super::message::{Beat, Message, Place};
use super::network::{LANS_MAX, PLACES_MAX};
use super::oracle::{Broken, planted_apply};
use super::outside::{Event, Happening, NAMES, Outside};
use super::place::{holds_copies, id};
use super::proposals::{Proposals, Purpose, proposal};
use super::raft::{self, Raft, RaftRole, Todo};
use super::voters::THIRD;
use crate::planted::Bug;

const TICK: u64 = 50 * MS;
const START_DEADLINE: u64 = 5 * SECOND;
const OPINION_DEADLINE: u64 = SECOND;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) place: Place,
    pub(super) clock: Clock,
    /// On its disk.
    pub(super) durable: raft::Durable,
    pub(super) incarnation: Incarnation,
    /// The run of a clone that took its place. The product then needs an operator; here the member starts again with a higher number.
    pub(super) twin_run: Incarnation,
    /// Its record is on the disk.
    pub(super) activity: Activity,
    /// Per module; empty on the witness.
    pub(super) copies: Vec<Copy>,
    /// Its store was lost: it may not come back under its number (R12).
    pub(super) is_wiped: bool,
    /// The log that was on the wiped disk.
    pub(super) lost: raft::Durable,
    /// When the kernel removes each virtual address, even without a daemon.
    pub(super) address_until: Vec<BootTime>,
    /// Grows with each start and end of the daemon, so that planned events of an earlier run do not happen.
    pub(super) run: u32,
    pub(super) is_frozen: bool,
    pub(super) backlog: Vec<Event>,
    pub(super) daemon: Option<Daemon>,
    /// The daemon is started again as soon as it has stopped.
    pub(super) starts_again: bool,
}

impl Member {
    pub(super) fn new(place: Place, clock: Clock, genesis: &Genesis, modules: usize) -> Self {
        let copies = if holds_copies(place) { modules } else { 0 };
        Self {
            place,
            clock,
            durable: genesis.durable.clone(),
            incarnation: Incarnation(1),
            twin_run: Incarnation(0),
            activity: Activity::default(),
            copies: vec![Copy::default(); copies],
            is_wiped: false,
            lost: raft::Durable::default(),
            address_until: vec![BootTime(0); copies],
            run: 0,
            is_frozen: false,
            backlog: Vec::new(),
            daemon: None,
            starts_again: false,
        }
    }

    pub(super) fn now(&self, out: &Outside) -> BootTime {
        self.clock.boot_time(out.now)
    }

    pub(super) fn is_up(&self) -> bool {
        self.daemon.is_some()
    }

    /// The daemon starts; one that is still stopping does so as soon as it has ended.
    pub(super) fn boot(&mut self, genesis: &Genesis, out: &mut Outside) {
        self.starts_again = self.is_leaving();
        if self.is_up() || (self.is_wiped && out.bug != Some(Bug::NumberReused)) {
            return;
        }
        self.run += 1;
        self.incarnation = self.incarnation.max(self.twin_run).next();
        self.is_frozen = false;
        out.is_running[self.place] = true;
        // Addresses go before the start is announced: from then on another server may lead.
        self.address_until
            .iter_mut()
            .for_each(|until| *until = BootTime(0));
        let (me, now) = (id(self.place), self.now(out));
        let profile = Timing::new(genesis.lease_ms);
        let watched = match out.bug {
            Some(Bug::TakeoverBeforeGrace) => Timing {
                lease_ns: profile.lease_ns / 3,
                ..profile
            },
            _ => profile,
        };
        if out.bug == Some(Bug::AdditionForgottenOverRestart) {
            self.copies.iter_mut().for_each(|copy| copy.addition = None);
        }
        let keeping = genesis.pair.map(|_| self.open_note(profile, out));
        // In a pair the modules wait until the daemon has asked the other server.
        let agents = self.copies.iter().filter(|_| keeping.is_none());
        let agents = agents.map(|_| Agent::new(now, profile)).collect();
        let (state, applied) = if self.durable.log.len() < genesis.durable.log.len() {
            (ClusterState::default(), 0)
        } else {
            (genesis.state.clone(), genesis.durable.log.len())
        };
        self.daemon = Some(Daemon {
            raft: Raft::new(
                self.place,
                genesis,
                &self.durable,
                now,
                &mut out.random,
                out.bug,
            ),
            syncs: VecDeque::new(),
            disk_free_at: out.now,
            state,
            applied,
            watcher: Watcher::new(watched, me, self.incarnation, now),
            holder: LeaseHolder::new(profile, me, self.incarnation),
            keeping,
            lease_until: BootTime(0),
            heard: [[None; LANS_MAX]; PLACES_MAX],
            responded: [None; PLACES_MAX],
            reports: [0; PLACES_MAX],
            beat_due: now,
            profile,
            handed_over_at: None,
            proposals: Proposals::new(u64::from(self.run) << 32),
            asked: Vec::new(),
            held: Vec::new(),
            next_session: self.incarnation.0 << 32,
            agents,
            leaving_since: None,
        });
        out.trace.note(
            out.now,
            format_args!("{} starts, run {}", NAMES[self.place], self.incarnation),
        );
        self.settle(genesis, out);
        self.publish_side(out);
        let wait = out.random.between(0, 50) * MS;
        out.later(self.place, self.run, wait, Happening::Tick);
    }

    pub(super) fn on_happening(&mut self, what: Happening, genesis: &Genesis, out: &mut Outside) {
        match what {
            Happening::Tick => self.on_tick(genesis, out),
            Happening::DiskDone => self.on_disk_done(genesis, out),
            Happening::Decided { number, answer } => {
                self.on_decided(number, answer, out);
                self.keep(genesis, out);
            }
            Happening::Local { from, message } => self.on_message(from, message, genesis, out),
            Happening::StepDone { module } => {
                self.at_desk(module, genesis, out, |agent, desk| agent.on_step_done(desk));
            }
            Happening::ScriptDone { module, tenure } => {
                self.at_desk(module, genesis, out, |agent, desk| {
                    agent.on_script_done(tenure, desk);
                });
            }
            Happening::Write { module, tenure } => {
                self.at_desk(module, genesis, out, |agent, desk| {
                    agent.on_application(tenure, desk);
                });
            }
            Happening::Written {
                module,
                tenure,
                write,
            } => self.at_desk(module, genesis, out, |agent, desk| {
                agent.on_written(tenure, write, desk);
            }),
            Happening::SendPart { module, session } => {
                self.at_desk(module, genesis, out, |agent, desk| {
                    agent.send_part(session, desk);
                });
            }
            Happening::Stored {
                module,
                session,
                ack,
                payload,
            } => self.at_desk(module, genesis, out, |agent, desk| {
                agent.on_stored(session, ack, &payload, desk);
            }),
        }
        self.settle(genesis, out);
    }

    pub(super) fn on_message(
        &mut self,
        from: Place,
        message: Message,
        genesis: &Genesis,
        out: &mut Outside,
    ) {
        let now = self.now(out);
        let own = RunTime {
            run: self.incarnation,
            at: now,
        };
        match message {
            Message::InPair {
                stance,
                to_run,
                message,
            } => {
                if let Some(message) = self.meet(stance, to_run, *message, out) {
                    return self.on_message(from, message, genesis, out);
                }
            }
            Message::Recall { .. } | Message::Recalled { .. } => {}
            Message::Beat(beat) => self.on_beat(from, beat, now, out),
            Message::BeatAnswer { known, .. } if own.is_superseded_by(known) => {
                self.crash(false, out);
                self.boot(genesis, out);
            }
            Message::BeatAnswer {
                lan,
                sent,
                lease_ns,
                ..
            } => self.on_beat_answer(from, lan, sent, lease_ns, now, genesis, out),
            Message::Raft(message) => {
                let mut todo = Todo::default();
                if let Some(daemon) = &mut self.daemon {
                    daemon
                        .raft
                        .on_message(from, message, now, &mut out.random, &mut todo);
                }
                self.perform(todo, out);
            }
            Message::Propose {
                id,
                origin,
                is_relayed,
                proposal,
            } => self.on_propose(id, origin, is_relayed, proposal, out),
            Message::Answered { id, is_decided } => {
                if let Some(daemon) = &mut self.daemon {
                    daemon.proposals.on_answer(id, is_decided, now);
                }
            }
            Message::Mirror {
                module,
                session,
                mirror,
            } => self.at_desk(module, genesis, out, |agent, desk| {
                agent.on_mirror(session, mirror, desk);
            }),
        }
        self.settle(genesis, out);
    }

    /// The agent of `module`, with everything it may use.
    pub(super) fn at_desk(
        &mut self,
        module: usize,
        genesis: &Genesis,
        out: &mut Outside,
        act: impl FnOnce(&mut Agent, &mut Desk<'_>),
    ) {
        let now = self.now(out);
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let peer_lan = daemon.best_lan(1 - self.place.min(1));
        let (Some(copy), Some(address_until), Some(name)) = (
            self.copies.get_mut(module),
            self.address_until.get_mut(module),
            genesis.modules.get(module),
        ) else {
            return;
        };
        let me = id(self.place);
        let is_fresh =
            out.bug == Some(Bug::RunUnannounced) || daemon.state.knows_run(me, self.incarnation);
        let mut desk = Desk {
            place: self.place,
            me,
            run: self.run,
            now,
            clock: self.clock,
            module,
            name,
            state: &daemon.state,
            is_fresh,
            is_in_pair: genesis.pair.is_some(),
            lease_until: daemon.lease_until,
            profile: daemon.profile,
            leads_raft: daemon.raft.role == RaftRole::Leader,
            activity: &mut self.activity,
            copy,
            address_until,
            next_session: &mut daemon.next_session,
            proposals: &mut daemon.proposals,
            peer_lan,
            out,
        };
        if let Some(agent) = daemon.agents.get_mut(module) {
            act(agent, &mut desk);
        }
    }

    pub(super) fn each_agent(
        &mut self,
        genesis: &Genesis,
        out: &mut Outside,
        act: impl Fn(&mut Agent, &mut Desk<'_>),
    ) {
        for module in 0..self.copies.len() {
            self.at_desk(module, genesis, out, &act);
        }
    }

    fn on_tick(&mut self, genesis: &Genesis, out: &mut Outside) {
        let now = self.now(out);
        let mut todo = Todo::default();
        if let Some(daemon) = &mut self.daemon {
            daemon.raft.on_tick(now, &mut out.random, &mut todo);
            daemon.hand_over_if_better(self.place, now, &mut todo);
        }
        self.perform(todo, out);
        self.arrive(out);
        self.keep(genesis, out);
        self.send_beats(now, out);
        self.look_around(now, out);
        self.publish_lease(now, genesis, out);
        self.each_agent(genesis, out, |agent, desk| agent.on_tick(desk));
        self.end_leaving(genesis, out);
        out.later(
            self.place,
            self.run,
            self.clock.lasts(TICK),
            Happening::Tick,
        );
    }

    fn send_beats(&mut self, now: BootTime, out: &mut Outside) {
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        if now < daemon.beat_due {
            return;
        }
        let timing = daemon.profile.of_server(&daemon.state, id(self.place));
        daemon.beat_due = now.plus_ns(timing.heartbeat_ns);
        let mut hears = 0;
        for place in daemon.places() {
            if daemon.reaches(place, now) {
                hears |= 1 << place;
            }
        }
        for to in daemon.places().filter(|to| *to != self.place) {
            for lan in 0..out.network.lans {
                let beat = Beat {
                    incarnation: self.incarnation,
                    sent: now,
                    applied: daemon.applied as u64,
                    lan,
                    hears,
                };
                daemon.send(self.place, to, lan, Message::Beat(beat), out);
            }
        }
    }

    /// Declarations, withdrawals, and the start of this run.
    fn look_around(&mut self, now: BootTime, out: &mut Outside) {
        let may_announce = self.may_announce();
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let (me, unix_ms) = (id(self.place), self.clock.unix_ms(out.now));
        if may_announce && !daemon.state.knows_run(me, self.incarnation) {
            let command = Command::ServerStarted(ServerStarted {
                server: me,
                incarnation: self.incarnation,
            });
            let start = proposal(command, me, "daemon started", unix_ms);
            let deadline = now.plus_ns(START_DEADLINE);
            daemon.proposals.begin(Purpose::Start, start, deadline);
        }
        let age_ns = |voter| {
            let place = (0..PLACES_MAX).find(|place| id(*place) == voter)?;
            Some(now.ns_since(*daemon.heard[place].iter().flatten().max()?))
        };
        daemon.watcher.check_quorum(&daemon.state, age_ns, now);
        for action in daemon.watcher.on_tick(now) {
            let (command, evidence) = action.into_command(me);
            let about = match &command {
                Command::Declare(Declare { server, .. })
                | Command::Withdraw(Withdraw { server, .. }) => *server,
                _ => me,
            };
            let opinion = proposal(command, me, &evidence, unix_ms);
            let deadline = now.plus_ns(OPINION_DEADLINE);
            let purpose = Purpose::Opinion(about);
            daemon.proposals.begin(purpose, opinion, deadline);
        }
    }

    /// An operator at this member makes a request.
    pub(super) fn ask(&mut self, command: Command, out: &Outside) {
        let now = self.now(out);
        let unix_ms = self.clock.unix_ms(out.now);
        if let Some(daemon) = &mut self.daemon {
            let asked = proposal(command, id(self.place), "asked by a person", unix_ms);
            let deadline = now.plus_ns(OPINION_DEADLINE);
            daemon.proposals.begin(Purpose::Operator, asked, deadline);
        }
    }

    fn on_beat(&mut self, from: Place, beat: Beat, now: BootTime, out: &mut Outside) {
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        daemon.heard[from][beat.lan] = Some(now);
        daemon.reports[from] = beat.hears;
        if out.bug == Some(Bug::OneWayCountsAsAlive) {
            daemon.watcher.on_response(id(from), now);
        }
        let applied = match out.bug {
            Some(Bug::LeaseOnStaleRecord) => u64::MAX,
            _ => beat.applied,
        };
        let heartbeat = Heartbeat {
            from: id(from),
            incarnation: beat.incarnation,
            sent: beat.sent,
            applied,
            lan: beat.lan,
        };
        let verdict = daemon.watcher.on_heartbeat(&heartbeat, now);
        let full = daemon.profile.of_server(&daemon.state, id(from)).lease_ns;
        let lease_ns = match (verdict, out.bug) {
            (HeartbeatVerdict::NoGrant(NoGrant::Declared), Some(Bug::LeaseWhileDeclared)) => {
                Some(full)
            }
            (
                HeartbeatVerdict::NoGrant(NoGrant::RunNotKnown | NoGrant::OwnStartNotApplied),
                Some(Bug::RunUnannounced),
            ) => Some(full),
            // With this bug the voter waits for only a third of the lease that it grants.
            (HeartbeatVerdict::Grant { .. }, Some(Bug::TakeoverBeforeGrace)) => Some(full),
            (HeartbeatVerdict::Grant { .. }, Some(Bug::LeaseLongerThanWaited)) => {
                Some(daemon.profile.lease_ns)
            }
            (verdict, _) => verdict.lease_ns(),
        };
        let answer = Message::BeatAnswer {
            lan: beat.lan,
            sent: beat.sent,
            lease_ns,
            known: daemon.watcher.committed_run(id(from)),
        };
        daemon.send(self.place, from, beat.lan, answer, out);
    }

    #[expect(clippy::too_many_arguments, reason = "an answer as it arrived")]
    fn on_beat_answer(
        &mut self,
        from: Place,
        lan: usize,
        sent: BootTime,
        lease_ns: Option<u64>,
        now: BootTime,
        genesis: &Genesis,
        out: &mut Outside,
    ) {
        if let Some(daemon) = &mut self.daemon {
            daemon.heard[from][lan] = Some(now);
            daemon.responded[from] = Some(now);
            daemon.watcher.on_response(id(from), now);
            let sent = match out.bug {
                Some(Bug::LeaseFromReceipt) => now,
                _ => sent,
            };
            daemon.holder.on_answer(id(from), sent, lease_ns, now);
        }
        self.publish_lease(now, genesis, out);
    }

    pub(super) fn publish_lease(&mut self, now: BootTime, genesis: &Genesis, out: &mut Outside) {
        let incarnation = self.incarnation;
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let is_lent = daemon
            .keeping()
            .is_some_and(|keeping| keeping.keeper.lends_lease(now));
        daemon.holder.count_third_vote(is_lent);
        let until = match out.bug {
            Some(Bug::RunUnannounced) => {
                let mut state = daemon.state.clone();
                if let Some(me) = state.members.get_mut(&id(self.place)) {
                    me.incarnation = incarnation;
                }
                daemon.holder.valid_until(&state, now)
            }
            _ => daemon.holder.valid_until(&daemon.state, now),
        };
        let until = until.unwrap_or_default();
        if daemon.lease_until != until {
            daemon.lease_until = until;
            self.each_agent(genesis, out, |agent, desk| agent.on_lease(desk));
        }
    }

    pub(super) fn perform(&mut self, todo: Todo, out: &mut Outside) {
        let now = self.now(out);
        let mut todos = VecDeque::from([todo]);
        let mut to_third = Vec::new();
        while let Some(Todo { sends, syncs }) = todos.pop_front() {
            let Some(daemon) = &mut self.daemon else {
                return;
            };
            for (to, message) in sends {
                if to == self.place {
                    let mut more = Todo::default();
                    daemon
                        .raft
                        .on_message(to, message, now, &mut out.random, &mut more);
                    todos.push_back(more);
                } else if to == THIRD && daemon.keeping.is_some() {
                    to_third.push(message);
                } else {
                    let lan = daemon.best_lan(to);
                    daemon.send(self.place, to, lan, Message::Raft(message), out);
                }
            }
            for sync in syncs {
                let is_empty = sync.is_empty(daemon.syncs.back(), &self.durable);
                if daemon.syncs.is_empty() && is_empty {
                    let commit = self.durable.commit;
                    let sends = sync.finish(&mut self.durable);
                    if daemon.keeping.is_some() {
                        // The mark reaches the disk only with a real write, and a pair depends on that.
                        self.durable.commit = commit;
                    }
                    let syncs = Vec::new();
                    todos.push_back(Todo { sends, syncs });
                    continue;
                }
                daemon.syncs.push_back(sync);
                let latency = if is_empty {
                    0
                } else {
                    out.disk_latency(self.place)
                };
                daemon.disk_free_at = daemon.disk_free_at.max(out.now) + latency;
                let wait = daemon.disk_free_at - out.now;
                out.later(self.place, self.run, wait, Happening::DiskDone);
            }
        }
        for call in to_third {
            self.ask_third(call, out);
        }
    }

    fn on_disk_done(&mut self, genesis: &Genesis, out: &mut Outside) {
        let sync = self
            .daemon
            .as_mut()
            .and_then(|daemon| daemon.syncs.pop_front());
        if let Some(sync) = sync {
            let has_note = sync.note.is_some();
            let sends = sync.finish(&mut self.durable);
            let syncs = Vec::new();
            self.perform(Todo { sends, syncs }, out);
            if has_note {
                self.on_note_saved(out);
                self.keep(genesis, out);
            }
        }
    }

    /// Applies committed entries and sends due proposals.
    pub(super) fn settle(&mut self, genesis: &Genesis, out: &mut Outside) {
        let mut has_changed = false;
        while self.apply_next(out) {
            has_changed = true;
        }
        if has_changed {
            let now = self.now(out);
            self.publish_lease(now, genesis, out);
            self.each_agent(genesis, out, |agent, desk| agent.on_change(desk));
            self.keep(genesis, out);
        }
        self.send_proposals(out);
        self.append_held(out);
        self.agree_as_third(out);
    }

    pub(super) fn apply_next(&mut self, out: &mut Outside) -> bool {
        let now = self.now(out);
        let unix_ms = self.clock.unix_ms(out.now);
        let Some(daemon) = &mut self.daemon else {
            return false;
        };
        if daemon.applied >= daemon.raft.commit {
            return false;
        }
        let Some(entry) = daemon.raft.log.get(daemon.applied).cloned() else {
            return false;
        };
        daemon.applied += 1;
        let index = daemon.applied;
        let is_own_word = daemon.keeping.is_some()
            && daemon.raft.role == RaftRole::Leader
            && daemon.raft.voters.contains(self.place);
        if is_own_word && !self.durable.holds(index, &entry) {
            out.oracle.report(Broken::Vote(
                "the leader commits an entry that is not on its disk",
            ));
        }
        if let Some(proposal) = &entry.proposal {
            planted_apply(&mut daemon.state, index, proposal, out.bug, unix_ms);
        }
        out.on_applied(self.place, index, &entry, &daemon.state);
        daemon.watcher.on_applied(&daemon.state, now);
        let mut answers = Vec::new();
        daemon.asked.retain(|(asked, term, origin, number)| {
            if *asked > index {
                return true;
            }
            if *asked == index && *term == entry.term {
                answers.push((*origin, *number));
            }
            false
        });
        for (origin, number) in answers {
            if origin == self.place {
                daemon.proposals.on_answer(number, true, now);
                continue;
            }
            let lan = daemon.best_lan(origin);
            let message = Message::Answered {
                id: number,
                is_decided: true,
            };
            daemon.send(self.place, origin, lan, message, out);
        }
        true
    }

    pub(super) fn modules_shown(&self) -> String {
        let agents = self.daemon.iter().flat_map(|daemon| &daemon.agents);
        let shown: Vec<String> = agents.map(Agent::shown).collect();
        if self.is_up() {
            shown.join("; ")
        } else {
            "down".to_owned()
        }
    }
}
