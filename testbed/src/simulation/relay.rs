//! How the proposals of a member reach the leader.

use std::sync::Arc;

use consensus::state::Proposal;

use super::member::Member;
use super::message::{Message, Place};
use super::outside::Outside;
use super::raft::{RaftRole, Todo};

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
            let mut todo = Todo::default();
            let index = daemon.raft.append(Some(proposal), now, &mut todo);
            let term = daemon.raft.term;
            daemon.asked.push((index, term, origin, number));
            self.perform(todo, out);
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
