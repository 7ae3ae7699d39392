//! Carries out what the keeper of the third vote decides, and answers for the third voter (R20). It stands in for
//! `consensus/src/liveness_shell/keeping.rs` and `raft/third_voter.rs`.

use std::sync::Arc;

use consensus::LogPosition;
use consensus::liveness::{Answer, BootTime, KeeperAction, LogFacts};
use consensus::state::{Command, Incarnation, Proposal};

use super::arbiter::Request;
use super::arrival::Admission;
use super::clock::{MS, SECOND};
use super::daemon::Daemon;
use super::genesis::Genesis;
use super::member::Member;
use super::message::{Connection, Message, Place};
use super::outside::{Event, Happening, NAMES, Outside};
use super::place::id;
use super::proposals::{Purpose, proposal};
use super::raft::{Durable, Entry, RaftMessage, RaftRole, Todo};
use super::voters::{THIRD, Voters};
use crate::planted::{Bug, Keeper};

const ELECT_AGAIN: u64 = SECOND;
const PROPOSAL_DEADLINE: u64 = SECOND;

/// The part of a daemon that only the server of a pair has.
#[derive(Debug)]
pub(super) struct Keeping {
    pub(super) keeper: Keeper,
    /// The entry up to which the keeper knows the state.
    told: Option<usize>,
    /// The task of the keeper waits for the disk, and does nothing else.
    is_saving: bool,
    /// The newest question to the tie-breaker, and its answer until the keeper gets it.
    question: (u64, Option<Answer>),
    elected: Option<BootTime>,
    /// The term and the end of the entries to which the third voter has yet to agree.
    unanswered: Option<(u64, usize)>,
    /// The run of the other server that called last, and gets the answers.
    pub(super) caller: Incarnation,
    pub(super) admission: Admission,
    pub(super) farewell_until: Option<BootTime>,
}

impl Keeping {
    pub(super) fn new(keeper: Keeper) -> Self {
        Self {
            keeper,
            told: None,
            is_saving: false,
            question: (0, None),
            elected: None,
            unanswered: None,
            caller: Incarnation(0),
            admission: Admission::default(),
            farewell_until: None,
        }
    }
}

impl Daemon {
    /// The keeper of a pair, which knows the applied state and the log by then.
    pub(super) fn keeping(&mut self) -> Option<&mut Keeping> {
        let keeping = self.keeping.as_mut()?;
        let changes = |entry: &Entry| {
            let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
            matches!(command, Some(Command::SetTiebreaker(_)))
        };
        let unapplied = self.raft.log.get(self.applied..).unwrap_or_default();
        let change = unapplied.iter().rposition(changes);
        let index = change.map_or(0, |offset| self.applied + offset + 1);
        keeping.keeper.on_change_logged(index as u64);
        if keeping.told.replace(self.applied) != Some(self.applied) {
            keeping.keeper.on_applied(&self.state, self.applied as u64);
        }
        Some(keeping)
    }

    fn log_facts(&self, durable: &Durable, unconnected_ns: u64) -> LogFacts {
        let position = |index: usize| LogPosition {
            term: durable.log[..index].last().map_or(0, |entry| entry.term),
            index: index as u64,
        };
        LogFacts {
            unconnected_ns,
            end: position(durable.log.len()),
            kept: position(durable.log.len().min(self.applied)),
            has_third_voter: self.raft.voters.contains(THIRD),
            is_configured: self.raft.committed_voters() == Some(Voters::of(&self.state.voters())),
        }
    }
}

impl Member {
    /// One round of the task of the keeper.
    pub(super) fn keep(&mut self, genesis: &Genesis, out: &mut Outside) {
        self.publish_side(out);
        let now = self.now(out);
        let Some(daemon) = self.daemon.as_mut().filter(|_| genesis.pair.is_some()) else {
            return;
        };
        let unconnected_ns = out.network.firewalls.failing_for(self.place, out.now);
        let facts = daemon.log_facts(&self.durable, unconnected_ns);
        let Some(keeping) = daemon.keeping().filter(|keeping| !keeping.is_saving) else {
            return;
        };
        if let Some(answer) = keeping.question.1.take() {
            keeping
                .keeper
                .on_tiebreaker(keeping.question.0, answer, now);
        }
        let (mut todo, has_yielded) = (Todo::default(), keeping.keeper.has_yielded());
        for action in keeping.keeper.on_tick(facts, now) {
            self.carry_out(action, &mut todo, out);
        }
        if has_yielded {
            self.give_way(out);
        }
        self.lead(now, &mut todo, out);
        self.perform(todo, out);
        self.publish_lease(now, genesis, out);
        out.must_check = true;
    }

    fn carry_out(&mut self, action: KeeperAction, todo: &mut Todo, out: &mut Outside) {
        let (place, run, now) = (self.place, self.run, self.now(out));
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let Some(keeping) = &mut daemon.keeping else {
            return;
        };
        match action {
            KeeperAction::Save(note) => {
                keeping.is_saving = true;
                daemon.raft.persist_note(note, todo);
            }
            KeeperAction::Reconnect => out.network.firewalls.close(place, Connection::Beats),
            KeeperAction::Seize(seizure) => {
                daemon
                    .raft
                    .lead_alone(Arc::new(seizure), now, &mut out.random, todo);
            }
            KeeperAction::Ask(number, ask) => {
                keeping.question = (number, None);
                if let Some(tiebreaker) = daemon.state.tiebreaker().cloned() {
                    let request = Request {
                        place,
                        run,
                        tiebreaker,
                        number,
                        ask,
                    };
                    request.send(out);
                }
            }
            KeeperAction::Propose(command, evidence) => {
                let unix_ms = self.clock.unix_ms(out.now);
                let proposal = proposal(command, id(place), &evidence, unix_ms);
                let deadline = now.plus_ns(PROPOSAL_DEADLINE);
                let again = proposal.clone();
                if daemon.proposals.begin(Purpose::Keeper, proposal, deadline) {
                    echo(place, run, again, keeping, out);
                    out.ambush();
                }
            }
        }
    }

    /// Makes a holder the leader at once, and lets a leader bring Raft's configuration to that of the state.
    fn lead(&mut self, now: BootTime, todo: &mut Todo, out: &mut Outside) {
        let Some(daemon) = &mut self.daemon else {
            return;
        };
        let follows = out.bug == Some(Bug::HolderFollows) && daemon.hears(1 - self.place, now);
        let (Some(keeping), raft) = (&mut daemon.keeping, &mut daemon.raft) else {
            return;
        };
        raft.may_campaign = keeping.keeper.note().rejoin.is_none();
        let is_recent = |at: BootTime| now.ns_since(at) <= ELECT_AGAIN;
        if !keeping.keeper.uses_vote() || follows {
            keeping.elected = None;
        } else if !keeping.elected.is_some_and(is_recent) {
            keeping.elected = Some(now);
            if raft.role != RaftRole::Leader {
                raft.campaign(now, &mut out.random, todo);
            }
        }
        raft.reconfigure(Voters::of(&daemon.state.voters()), now, todo);
    }

    pub(super) fn on_decided(&mut self, number: u64, answer: Answer, out: &mut Outside) {
        let keeping = self.daemon.as_mut().and_then(Daemon::keeping);
        if let Some(keeping) = keeping.filter(|keeping| keeping.question.0 == number) {
            if answer != Answer::Found(None) {
                let told = format_args!("{} is told {answer:?}", NAMES[self.place]);
                out.trace.note(out.now, told);
            }
            let read = &mut out.oracle.observed[self.place].read;
            if let Answer::Found(Some(record)) = answer
                && record.lineage > read.0
            {
                *read = (record.lineage, out.now);
            }
            keeping.question.1 = Some(answer);
        }
    }

    /// The note is on the disk.
    pub(super) fn on_note_saved(&mut self, out: &mut Outside) {
        if let Some(keeping) = self.daemon.as_mut().and_then(Daemon::keeping) {
            keeping.is_saving = false;
            keeping.keeper.on_saved(self.durable.note.clone());
        }
        out.on_note(self.place, &self.durable.note);
    }

    /// A call of Raft to the third voter. Raft asks for a vote only when its own is on the disk.
    pub(super) fn ask_third(&mut self, call: RaftMessage, out: &mut Outside) {
        let Some(keeping) = self.daemon.as_mut().and_then(Daemon::keeping) else {
            return;
        };
        let is_granted = true;
        let answer = match call {
            RaftMessage::PreVote { term, .. } => RaftMessage::PreVoteAnswer { term, is_granted },
            RaftMessage::Vote { term, .. } => RaftMessage::VoteAnswer { term, is_granted },
            RaftMessage::Append {
                term,
                before,
                entries,
                ..
            } => return keeping.unanswered = Some((term, before.index + entries.len())),
            _ => return,
        };
        if keeping.keeper.uses_vote() {
            self.answer_as_third(answer, out);
        }
    }

    /// The third voter agrees to entries once the vote is held and they are on the disk.
    pub(super) fn agree_as_third(&mut self, out: &mut Outside) {
        let Some(keeping) = self.daemon.as_mut().and_then(Daemon::keeping) else {
            return;
        };
        let may_answer = keeping.keeper.uses_vote() && keeping.admission.is_open;
        let is_planted = out.bug == Some(Bug::VoteAheadOfDisk);
        let is_durable = |(term, index): &mut (u64, usize)| {
            is_planted || self.durable.term == *term && self.durable.log.len() >= *index
        };
        let agreed = keeping
            .unanswered
            .take_if(|end| may_answer && is_durable(end));
        if let Some((term, index)) = agreed {
            let answer = RaftMessage::AppendAnswer {
                term,
                is_accepted: true,
                index,
            };
            self.answer_as_third(answer, out);
        }
    }

    /// The keeper may stop using the vote before Raft reads the answer.
    fn answer_as_third(&self, answer: RaftMessage, out: &mut Outside) {
        let wait = out.random.pick(&[20, 20, 20, 300, 5000]) * 1000;
        let (from, message) = (THIRD, Message::Raft(answer));
        out.later(
            self.place,
            self.run,
            wait,
            Happening::Local { from, message },
        );
    }
}

/// Sometimes a proposal arrives once more, seconds late, at either server.
fn echo(origin: Place, run: u32, proposal: Proposal, keeping: &Keeping, out: &mut Outside) {
    if out.ambushes == 0 || !out.random.chance(15) {
        return;
    }
    let message = Message::Propose {
        id: 0,
        origin,
        is_relayed: true,
        proposal: Arc::new(proposal),
    };
    let (from, to) = (origin, out.random.pick(&[0, 1]));
    let wait = out.random.between(100, 8000) * MS;
    out.arbiter.echoes_until = out.arbiter.echoes_until.max(out.now + wait);
    if to == origin {
        out.later(origin, run, wait, Happening::Local { from, message });
    } else if let Some(message) = keeping.wrap(message) {
        out.schedule(out.now + wait, Event::Deliver { from, to, message });
    }
}
