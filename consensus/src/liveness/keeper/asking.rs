//! When a server asks its tie-breaker, and what follows from the answer.

use super::record::{Barrier, TakeRecord};
use super::{KeeperAction, Phase, VoteKeeper};
use crate::liveness::BootTime;
use crate::state::TiebreakerKind;

const SECOND_NS: u64 = 1_000_000_000;
/// Time between two readings of the next record of a store. They find takes whose answer was lost, and takes of another machine.
const PATROL_NS: u64 = 10 * SECOND_NS;
/// Pause after a question that failed or was refused.
const ASK_AGAIN_NS: u64 = SECOND_NS;
/// For this part of its delay the second server does not even ask for the status, because a power strip may allow only one session.
const SWITCH_QUIET_NS: u64 = 3 * SECOND_NS;

/// A question to the tie-breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// Create the record of this number unless it exists.
    Create(u64, TakeRecord),
    /// Read the record of this number.
    Read(u64),
    /// Switch the other server off, or ping the router.
    Permit,
    /// Ask the switch whether the other server is on.
    Status,
}

/// An answer of the tie-breaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// This very request has created the record, or the other server is off, or the router answers.
    Granted,
    /// The record exists.
    Exists,
    /// The record, if there is one.
    Found(Option<TakeRecord>),
    /// The switch reports that the other server is off.
    Off,
    /// The switch reports that the other server is on.
    On {
        /// How long that server may need to switch this one off.
        delay_ns: u64,
    },
    /// There is no answer, for this reason. The request may take effect all the same.
    Failed(String),
}

/// The question that waits for its answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question {
    pub(super) ask: Ask,
    /// A take does not wait for it.
    is_patrol: bool,
    asked_at: BootTime,
}

impl VoteKeeper {
    /// Takes the answer to the question of this number.
    pub fn on_tiebreaker(&mut self, number: u64, answer: Answer, now: BootTime) {
        self.notice_freeze(now);
        let Some(question) = self.question.take_if(|_| number == self.questions) else {
            return;
        };
        match (question.ask, answer) {
            (Ask::Create(record, _), Answer::Granted) => {
                self.passed = record;
                self.hold(true);
            }
            (Ask::Create(..), Answer::Exists) => (self.vacant, self.must_read) = (None, true),
            (Ask::Read(record), Answer::Found(found)) => self.on_record(record, found, now),
            (Ask::Permit, Answer::Granted) => {
                if self.view.kind == Some(TiebreakerKind::Switch) || self.contact.is_armed {
                    self.hold_by_claim();
                }
            }
            (Ask::Status, Answer::Off) => self.switch_from = Some(now),
            (Ask::Status, Answer::On { delay_ns }) => {
                // A late response means an outage of the switch, which has held up the other server too.
                let is_prompt = now <= question.asked_at.plus_ns(SWITCH_QUIET_NS);
                let start = if is_prompt { question.asked_at } else { now };
                let left_ns = delay_ns.saturating_sub(SWITCH_QUIET_NS);
                let from = *self.switch_from.get_or_insert(start.plus_ns(left_ns));
                let (other, seconds) = (self.view.other_name(), delay_ns / SECOND_NS);
                let why = format!(
                    "{other} is still on, and has a head start of {seconds} s at the switch"
                );
                self.pause(why, now);
                self.ask_from = self.ask_from.min(from);
            }
            (_, Answer::Failed(why)) => {
                // A server that has lost the router may have missed that the other one took the vote.
                self.contact.is_armed &= self.view.kind != Some(TiebreakerKind::Router);
                let ask_from = self.ask_from;
                self.pause(why, now);
                if question.is_patrol {
                    self.ask_from = ask_from;
                }
            }
            (
                _,
                Answer::Granted
                | Answer::Exists
                | Answer::Found(_)
                | Answer::Off
                | Answer::On { .. },
            ) => {}
        }
    }

    fn on_record(&mut self, number: u64, found: Option<TakeRecord>, now: BootTime) {
        let Some(record) = found else {
            (self.vacant, self.obstacle) = (Some(number), None);
            self.patrol_from = now.plus_ns(PATROL_NS);
            return;
        };
        if record.lineage > self.note.lineage {
            self.on_newer_takeover(record.lineage, now);
        }
        let why = match record.barrier(&self.own_record(), self.log.end) {
            None => {
                self.passed = self.passed.max(number);
                self.patrol_from = now;
                return;
            }
            // The return has come while the store answered.
            Some(_) if number < self.next_record() => return,
            Some(Barrier::HeldBy(_)) => {
                self.takeover.is_held_in_store = true;
                format!("{} holds the third vote", self.view.other_name())
            }
            Some(Barrier::Superseded) => "another machine has taken the vote under the name of this server, so one of the two is a clone or a restored snapshot; when that one is off, repeat `skcli cluster tiebreaker set`".to_owned(),
        };
        if matches!(self.phase, Phase::Holding { .. }) {
            self.end_take();
        }
        self.pause(why, now);
    }

    pub(super) fn next_question(&mut self, now: BootTime) -> Option<KeeperAction> {
        let is_store = self.view.kind == Some(TiebreakerKind::Store);
        let wants_vote = now >= self.ask_from
            && match self.phase {
                // A take by hand needs a record too, which stops the former holder.
                Phase::Holding { has_record, .. } => is_store && !has_record,
                Phase::Free | Phase::Returning { .. } => self.may_take() && self.misses_other(now),
            };
        let is_delayed = self.follow_switch_delay(now);
        let record = self.next_record();
        let (ask, is_patrol) = match self.question {
            _ if std::mem::take(&mut self.must_read) && is_store => (Ask::Read(record), false),
            Some(asked) if !(asked.is_patrol && wants_vote) => return None,
            _ if wants_vote && is_store => (Ask::Create(record, self.own_record()), false),
            _ if wants_vote && is_delayed => (Ask::Status, false),
            _ if wants_vote => (Ask::Permit, false),
            _ if is_store && now >= self.patrol_from => (Ask::Read(record), true),
            _ => return None,
        };
        if wants_vote && !matches!(self.phase, Phase::Holding { .. }) {
            self.evidence = self.silence(now);
        }
        if ask == Ask::Permit && self.contact.has_left {
            self.hold_by_claim();
            return None;
        }
        self.questions += 1;
        self.question = Some(Question {
            ask,
            is_patrol,
            asked_at: now,
        });
        Some(KeeperAction::Ask(self.questions, ask))
    }

    /// True while the other server may be switching this one off. A switch carries out an order even if its sender dies, so a second
    /// order in that time would leave both servers off.
    fn follow_switch_delay(&mut self, now: BootTime) -> bool {
        let is_second = self.view.kind == Some(TiebreakerKind::Switch) && !self.view.is_first;
        let applies = is_second && !self.contact.has_left && self.misses_other(now);
        self.switch_from.take_if(|_| !applies);
        let is_delayed = applies && self.switch_from.is_none_or(|from| now < from);
        self.question
            .take_if(|asked| asked.ask == Ask::Status && !is_delayed);
        is_delayed
    }

    /// The server with more primary roles asks first.
    fn misses_other(&self, now: BootTime) -> bool {
        let (contact, lease_ns) = (&self.contact, self.profile.lease_ns);
        let behind = |ns: u64| if self.view.is_first { 0 } else { ns };
        let wait_ns = self.gap_ns() + behind(self.gap_ns());
        let is_silent = match self.view.kind {
            // After a blackout the other server may be a moment later.
            Some(TiebreakerKind::Store) if contact.granted_at.is_none() => {
                contact.ungranted_ns(now) > 2 * lease_ns + behind(lease_ns / 2)
            }
            Some(TiebreakerKind::Store) => contact.ungranted_ns(now) > wait_ns,
            _ if !contact.is_armed => return false,
            Some(TiebreakerKind::Switch) => {
                contact.unheard_ns(now) > 2 * lease_ns + behind(SWITCH_QUIET_NS)
            }
            Some(TiebreakerKind::Router) | None => contact.unheard_ns(now) > wait_ns,
        };
        // If both servers are stopping, the vote stays free, so that either can start alone (R23).
        is_silent || contact.has_left && self.shutdowns.since.is_none()
    }

    fn silence(&self, now: BootTime) -> String {
        let other = self.view.other_name();
        if self.contact.has_left {
            return format!("the daemon of {other} has announced that it is stopping");
        }
        let seconds = self.contact.ungranted_ns(now) as f64 / 1e9;
        let decided = match self.view.kind {
            Some(TiebreakerKind::Switch) => "its switch reports that it is off",
            Some(TiebreakerKind::Router) => "the router responds",
            Some(TiebreakerKind::Store) | None => "the store has accepted the record",
        };
        format!("{other} has granted no lease for {seconds:.1} s, and {decided}")
    }

    fn pause(&mut self, why: String, now: BootTime) {
        (self.obstacle, self.vacant) = (Some(why), None);
        self.ask_from = now.plus_ns(ASK_AGAIN_NS);
        self.patrol_from = self.ask_from;
    }

    fn own_record(&self) -> TakeRecord {
        TakeRecord {
            server: self.me,
            run: self.run,
            nonce: self.nonce,
            lineage: self.note.lineage,
            log: (self.log.kept.term, self.log.kept.index),
        }
    }
}
