//! How the proposals of a member reach the leader.

use std::sync::Arc;

use consensus::liveness::BootTime;
use consensus::state::Proposal;

use super::clock::SECOND;
use super::member::Member;
use super::message::{Message, Place};
use super::outside::Outside;
use super::raft::{RaftRole, Todo};

/// The proposer has stopped waiting after this time.
const HELD_MAX: u64 = 2 * SECOND;

/// A proposal that has reached the leader.
#[derive(Debug)]
pub(super) struct Held {
    arrived: BootTime,
    number: u64,
    origin: Place,
    proposal: Arc<Proposal>,
}

impl Member {
    pub(super) fn send_proposals(&mut self, out: &mut Outside) {
        let now = self.now(out);
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let leader = match daemon.raft.role {
            RaftRole::Leader => Some(self.place),
            RaftRole::Follower | RaftRole::PreCandidate(_) | RaftRole::Candidate(_) => {
                daemon.raft.leader
            }
        };
        // The server of a pair that knows no leader asks the other one, which may lead without reaching it.
        let peer = daemon.keeping.as_ref().map(|_| 1 - self.place);
        let leader = leader.or(peer.filter(|peer| daemon.hears(*peer, now)));
        let due = daemon.proposals.due(leader, now);
        let Some(leader) = leader.filter(|_| !due.is_empty()) else {
            return;
        };
        if leader == self.place {
            for (number, proposal) in due {
                self.on_propose(number, self.place, false, proposal, out);
            }
            self.settle_own(out);
            return;
        }
        // Over another member, when the link to the leader is silent.
        let through = if daemon.hears(leader, now) {
            leader
        } else {
            daemon
                .places()
                .find(|place| *place != self.place && *place != leader && daemon.hears(*place, now))
                .unwrap_or(leader)
        };
        let lan = daemon.best_lan(through);
        for (number, proposal) in due {
            let message = Message::Propose {
                id: number,
                origin: self.place,
                is_relayed: false,
                proposal,
            };
            daemon.send(self.place, through, lan, message, out);
        }
    }

    /// Applies entries that needed no other member to be committed.
    fn settle_own(&mut self, out: &mut Outside) {
        while self.apply_next(out) {}
    }

    /// Appends the proposals that the keeper of a pair allows (R20), and in other clusters all of them.
    pub(super) fn append_held(&mut self, out: &mut Outside) {
        let now = self.now(out);
        let Some(daemon) = self
            .daemon
            .as_mut()
            .filter(|daemon| !daemon.held.is_empty())
        else {
            return;
        };
        let mut todo = Todo::default();
        for held in std::mem::take(&mut daemon.held) {
            if daemon.raft.role != RaftRole::Leader || now.ns_since(held.arrived) > HELD_MAX {
                continue;
            }
            let command = &held.proposal.command;
            if daemon
                .keeping()
                .is_some_and(|keeping| !keeping.keeper.may_append(command, held.arrived))
            {
                daemon.held.push(held);
                continue;
            }
            let index = daemon.raft.append(Some(held.proposal), now, &mut todo);
            daemon
                .asked
                .push((index, daemon.raft.term, held.origin, held.number));
        }
        self.perform(todo, out);
    }

    pub(super) fn on_propose(
        &mut self,
        number: u64,
        origin: Place,
        is_relayed: bool,
        proposal: Arc<Proposal>,
        out: &mut Outside,
    ) {
        let now = self.now(out);
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        if daemon.raft.role == RaftRole::Leader {
            daemon.held.push(Held {
                arrived: now,
                number,
                origin,
                proposal,
            });
            self.append_held(out);
            if let Some(daemon) = self
                .daemon
                .as_mut()
                .filter(|daemon| !daemon.held.is_empty())
            {
                daemon.beat_due = now;
            }
            return;
        }
        match daemon.raft.leader {
            Some(leader) if !is_relayed && leader != self.place && leader != origin => {
                let lan = daemon.best_lan(leader);
                let message = Message::Propose {
                    id: number,
                    origin,
                    is_relayed: true,
                    proposal,
                };
                daemon.send(self.place, leader, lan, message, out);
            }
            Some(_) | None => {
                let lan = daemon.best_lan(origin);
                let message = Message::Answered {
                    id: number,
                    is_decided: false,
                };
                daemon.send(self.place, origin, lan, message, out);
            }
        }
    }
}
