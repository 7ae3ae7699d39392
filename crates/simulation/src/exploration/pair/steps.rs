//! A moment of a pair, and everything that can happen in it.

use consensus::liveness::BootTime;
use consensus::state::command::{Declare, DropSecondary};
use consensus::state::{Command, Incarnation, Round, ServerId};

use super::PairBounds;
use super::one_way::{Fault, Loss};
use super::parts::{Input, LogId, Parts, Question, RunId, Store, number_in};
use crate::planted::Bug;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) run: RunId,
    pub(super) term: u8,
    pub(super) leads: bool,
    pub(super) log: LogId,
    /// So many entries of its log are committed, whether it knows that or not.
    pub(super) committed: u8,
    /// A grant of the other server runs. It lasts until that one declares, which is the longest that clocks allow.
    pub(super) is_granted: bool,
    pub(super) has_declared: bool,
    /// The switch has acted on its open question.
    pub(super) has_switched: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Moment {
    pub(super) servers: [Server; 2],
    pub(super) store: Store,
    /// With it, a server misses or declares the other one only for a real reason.
    pub(super) fault: Option<Fault>,
    /// A record whose request has failed, and may take effect all the same.
    pub(super) forgotten: Option<u8>,
    /// The command of an operator that changes the tie-breaker.
    pub(super) change: Option<usize>,
    /// How many more events of each kind may happen.
    pub(super) left: PairBounds,
    pub(super) is_overwritten: bool,
}

/// Which server does what, with which command.
pub(super) type Step = (usize, &'static str, Option<usize>);

pub(super) fn id(server: usize) -> ServerId {
    ServerId(server as u64 + 1)
}

/// Finds the moments that can follow one moment by a step of the server `me`.
pub(super) struct Steps<'a> {
    pub(super) parts: &'a mut Parts,
    pub(super) now: Moment,
    pub(super) me: usize,
    pub(super) found: &'a mut Vec<(Step, Moment)>,
}

impl Steps<'_> {
    pub(super) fn all(mut self) {
        self.tiebreaker();
        self.proposals();
        self.elections();
        self.replication();
        self.heartbeats();
        let (now, me) = (self.now, self.me);
        let own = now.servers[me];
        let applied = self.parts.logs[self.parts.run(own.run).applied].length;
        if applied < own.committed {
            let log = self.parts.prefix(own.log, applied + 1);
            let mut next = self.feed(now, me, Input::Applied(log));
            // The keeper drops its question to the former tie-breaker, and may ask the new one at once.
            next.servers[me].has_switched &= !self.parts.ends_in_change(log);
            self.add("applies an entry", next);
        }
        if now.left.crashes > 0 {
            let mut next = self.restart(now, me);
            next.left.crashes -= 1;
            self.add("crashes and starts again", next);
        }
    }

    /// Each keeper learns of a change in its log before anything else happens.
    fn add(&mut self, what: &'static str, mut next: Moment) {
        for server in 0..2 {
            let change = self.parts.logs[next.servers[server].log].change;
            if next.change.is_some() {
                next = self.feed(next, server, Input::ChangeLogged(change));
            }
        }
        self.found.push(((self.me, what, None), next));
    }

    fn feed(&mut self, mut next: Moment, server: usize, input: Input) -> Moment {
        let run = &mut next.servers[server].run;
        *run = self.parts.feed(*run, input, next.store).0;
        next
    }

    /// A server that is off is one that does nothing for a while.
    fn restart(&mut self, next: Moment, server: usize) -> Moment {
        let mut next = self.feed(next, server, Input::Restart);
        let server = &mut next.servers[server];
        (server.leads, server.is_granted, server.has_switched) = (false, false, false);
        next
    }

    /// The moment after the other server has got a call, and whether it answers it.
    fn call(&mut self) -> (Moment, bool) {
        let mut next = self.now;
        let stance = self.parts.run(next.servers[self.me].run).stance;
        let other = &mut next.servers[1 - self.me].run;
        let (run, is_together) = self.parts.feed(*other, Input::Called(stance), next.store);
        *other = run;
        (next, is_together)
    }

    fn uses_vote(&self) -> bool {
        let run = self.parts.run(self.now.servers[self.me].run);
        run.keeper.uses_vote()
    }

    fn tiebreaker(&mut self) {
        let (now, me) = (self.now, self.me);
        if let Some(record) = now.forgotten.filter(|_| me == 0) {
            let mut next = now;
            next.store = self.parts.create(now.store, record).unwrap_or(now.store);
            next.forgotten = None;
            self.add("does nothing, and the store acts on a failed request", next);
        }
        let Some((question, _)) = self.parts.run(now.servers[me].run).question else {
            let is_granted = now.answers_heartbeats(me) && !now.servers[1 - me].has_declared;
            if now.left.takes > 0 && (now.fault.is_none() || !is_granted) {
                let next = self.feed(now, me, Input::Silence);
                self.add("misses the other", next);
            }
            return;
        };
        let mut answered = now;
        answered.servers[me].has_switched = false;
        if now.left.failures > 0 {
            let mut next = self.feed(answered, me, Input::Failed);
            next.left.failures -= 1;
            if let Question::Create(record) = question {
                next.forgotten = Some(record);
            }
            self.add("gets no answer from the tie-breaker", next);
        }
        if now.servers[me].has_switched {
            let next = self.feed(answered, me, Input::Granted);
            return self.add("is told that the other is off", next);
        }
        let mut taken = now;
        let Some(takes) = now.left.takes.checked_sub(1) else {
            return;
        };
        taken.left.takes = takes;
        let (what, next) = match question {
            Question::Create(record) => match self.parts.create(now.store, record) {
                Some(store) => {
                    taken.store = store;
                    ("creates a record", self.feed(taken, me, Input::Granted))
                }
                None => ("finds a record", self.feed(now, me, Input::Exists)),
            },
            Question::Switch => {
                taken.servers[me].has_switched = true;
                ("switches the other off", self.restart(taken, 1 - me))
            }
            Question::Router => ("reaches the router", self.feed(taken, me, Input::Granted)),
        };
        self.add(what, next);
    }

    fn proposals(&mut self) {
        let (now, me) = (self.now, self.me);
        let declaration = now.servers[me].has_declared.then(|| {
            let incarnation = Incarnation(1);
            let declare = Declare {
                voter: id(me),
                round: Round {
                    incarnation,
                    number: 1,
                },
                server: id(1 - me),
                incarnation,
                evidence: "silent".to_owned(),
            };
            number_in(&mut self.parts.commands, Command::Declare(declare))
        });
        let of_keeper = self.parts.run(now.servers[me].run).proposal;
        for command in [of_keeper, declaration, now.change, self.drop_of_peer()]
            .into_iter()
            .flatten()
        {
            for (at, leader) in now.servers.into_iter().enumerate() {
                let has_room = self.parts.logs[leader.log].length < now.left.entries;
                if !leader.leads || !has_room || self.parts.has_command(leader.log, command) {
                    continue;
                }
                if now.fault.is_some() && !self.gets_into_log(at, command) {
                    continue;
                }
                let (mut next, arrives) = if at == me { (now, true) } else { self.call() };
                if arrives {
                    next.servers[at].log = self.parts.append(leader.log, leader.term, command);
                    self.add(["proposes to a", "proposes to b"][at], next);
                    if let Some(((_, _, proposed), _)) = self.found.last_mut() {
                        *proposed = Some(command);
                    }
                }
            }
        }
    }

    /// The proposal of a primary whose stream the fault has broken.
    fn drop_of_peer(&mut self) -> Option<usize> {
        let (now, me) = (self.now, self.me);
        let state = &self.parts.logs[self.parts.run(now.servers[me].run).applied].state;
        let record = state.modules.values().find(|record| {
            !now.connects(me) && record.primary == Some(id(me)) && record.in_sync.len() > 1
        })?;
        let drop = Command::DropSecondary(DropSecondary {
            module: record.name.clone(),
            epoch: record.epoch,
            primary: id(me),
            server: id(1 - me),
        });
        Some(number_in(&mut self.parts.commands, drop))
    }

    /// True when the command passes the fault and the keeper of `leader`.
    fn gets_into_log(&self, leader: usize, command: usize) -> bool {
        // The command is older than the last response exactly if responses keep coming.
        let arrived = match self.now.answers_heartbeats(leader) {
            true => BootTime(0),
            false => BootTime(u64::MAX),
        };
        let keeper = &self.parts.run(self.now.servers[leader].run).keeper;
        (leader == self.me || self.now.delivers(self.me))
            && keeper.may_append(&self.parts.commands[command], arrived)
    }

    fn elections(&mut self) {
        let (now, me) = (self.now, self.me);
        let (own, other) = (now.servers[me], now.servers[1 - me]);
        if own.leads && own.term >= other.term {
            return;
        }
        let end = |log: LogId| (self.parts.logs[log].term, self.parts.logs[log].length);
        let term = own.term.max(other.term) + 1;
        if term <= now.left.terms
            && now.fault.is_none()
            && end(own.log) >= end(other.log)
            && let (mut next, true) = self.call()
        {
            for (at, server) in next.servers.iter_mut().enumerate() {
                (server.term, server.leads) = (term, at == me);
            }
            self.add("is elected by both", next);
        }
        let follows = self.parts.bug == Some(Bug::HolderFollows) && now.delivers_heartbeats(1 - me);
        if self.uses_vote() && !follows && own.term < now.left.terms {
            let mut next = now;
            (next.servers[me].term, next.servers[me].leads) = (own.term + 1, true);
            self.add("is elected with the third vote", next);
        }
    }

    fn replication(&mut self) {
        let (now, me) = (self.now, self.me);
        let (own, other) = (now.servers[me], now.servers[1 - me]);
        if !own.leads {
            return;
        }
        let (length, last_term) = (
            self.parts.logs[own.log].length,
            self.parts.logs[own.log].term,
        );
        let is_open = own.committed < length && last_term == own.term;
        if is_open && self.uses_vote() {
            let mut next = now;
            next.servers[me].committed = length;
            self.add("commits with the third vote", next);
        }
        let (mut next, is_together) = self.call();
        if !now.delivers(me) || !is_together || other.term > own.term {
            return;
        }
        let shared = self.parts.shared(own.log, other.log);
        next.is_overwritten = shared < other.committed.min(length);
        let follower = &mut next.servers[1 - me];
        (follower.term, follower.leads) = (own.term, false);
        follower.committed = other.committed.max(own.committed);
        if shared < length {
            follower.log = own.log;
        }
        self.add("replicates", next);
        if is_open && now.connects(me) {
            for server in &mut next.servers {
                server.committed = server.committed.max(length);
            }
            self.add("commits with the other", next);
        }
    }

    fn heartbeats(&mut self) {
        let (now, me) = (self.now, self.me);
        let (mut next, is_together) = self.call();
        let other = next.servers[1 - me];
        let is_grant = is_together && !other.has_declared;
        let stance = self.parts.run(other.run).stance;
        if now.answers_heartbeats(me) {
            next.servers[me].is_granted |= is_grant;
            let next = self.feed(next, me, Input::Answered(stance, is_grant));
            self.add("gets answers to its heartbeats", next);
        }
        if now.has_only_heartbeats(me) && is_grant {
            let (run, reconnects) =
                self.parts
                    .feed(next.servers[me].run, Input::Unconnected(stance), next.store);
            next.servers[me].run = run;
            if reconnects {
                next.fault = Some(Fault {
                    server: 1 - me,
                    loss: Loss::Calls,
                });
                self.add(
                    "cannot connect, and closes the connection of its heartbeats",
                    next,
                );
            }
        }
        let state = &self.parts.logs[self.parts.run(now.servers[me].run).applied].state;
        let is_silent = now.fault.is_none()
            || !now.delivers_heartbeats(1 - me)
            || state.vote_holder() == Some(id(me)) && !now.answers_heartbeats(me);
        if is_silent && now.left.declarations > 0 && !now.servers[me].has_declared {
            let mut next = now;
            next.left.declarations -= 1;
            next.servers[me].has_declared = true;
            next.servers[1 - me].is_granted = false;
            self.add("finds the other silent", next);
        }
    }
}
