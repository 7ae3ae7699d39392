//! Failover rules of the simulated servers: whether a `wait` rule holds, and what the agents say of themselves to each other.

use consensus::state::{MirrorRecord, ServerId};
use node_core::mirror::plan::Running;
use node_core::mirror::planner::MayLead;
use node_core::mirror::wait_rules::{Part, Situation, Successor, WaitRules, WaitingRole};

use super::clock::{MS, SECOND};
use super::desk::Desk;
use super::message::Place;
use super::place::{holds_copies, id};

/// Between two questions to the other server.
const ASK_EVERY: u64 = 2 * SECOND;
/// An agent that has said nothing for this time does not answer.
const ANSWERS_WITHIN: u64 = 300 * MS;
/// Questions without an answer after which a server is silent.
const MISSED_MAX: u32 = 2;
/// The first looks of the checkers take so long.
const DECIDES_WITHIN: u64 = 200 * MS;

/// The servers that hold copies.
const SERVERS: usize = 2;

/// What holds on each server, and what its agents say.
#[derive(Debug, Default)]
pub(super) struct Rules {
    holds: [bool; SERVERS],
    /// When the agent of each module last said whether it could take over.
    words: [Vec<(u64, bool)>; SERVERS],
}

impl Rules {
    pub(super) fn set(&mut self, place: Place, holds: bool) {
        self.holds[place] = holds;
    }

    /// True when no server may begin to lead: there is no primary, and each whole copy is on a server that must wait.
    pub(super) fn forbid_start(&self, record: &MirrorRecord) -> bool {
        let must_wait = |server: &ServerId| {
            (0..SERVERS)
                .any(|place| holds_copies(place) && id(place) == *server && self.holds[place])
        };
        record.primary.is_none() && record.in_sync.iter().all(must_wait)
    }

    fn say(&mut self, place: Place, module: usize, now: u64, is_ready: bool) {
        let words = &mut self.words[place];
        words.resize(words.len().max(module + 1), (0, false));
        words[module] = (now, is_ready);
    }

    fn word(&self, place: Place, module: usize, now: u64) -> Option<bool> {
        let (at, is_ready) = self.words[place].get(module)?;
        (now - at < ANSWERS_WITHIN).then_some(*is_ready)
    }
}

/// An agent's view of the rules.
#[derive(Debug, Default)]
pub(super) struct Follower {
    role: WaitingRole,
    /// Since when this daemon runs.
    since: Option<u64>,
    asked_at: Option<u64>,
    missed: u32,
    heard: Option<bool>,
}

impl Follower {
    /// What the rules say about leading now.
    pub(super) fn look(
        &mut self,
        running: Running,
        is_in_session: bool,
        desk: &mut Desk<'_>,
    ) -> MayLead {
        let (now, record) = (desk.out.now, desk.record());
        let since = *self.since.get_or_insert(now);
        let rules = match desk.out.rules.holds[desk.place] {
            false => WaitRules::Free,
            true if now - since < DECIDES_WITHIN => WaitRules::Deciding,
            true => WaitRules::Hold,
        };
        let is_whole = record.is_some_and(|record| record.in_sync.contains(&desk.me));
        let is_ready = is_in_session && is_whole && rules == WaitRules::Free;
        desk.out.rules.say(desk.place, desk.module, now, is_ready);
        let is_needed = rules != WaitRules::Free || self.role.is_passing_on();
        self.ask(is_needed, desk);
        self.role.look(&Situation {
            me: desk.me,
            record,
            part: match running {
                Running::Nothing => Part::Waiting,
                Running::Following => Part::Following,
                Running::Leading(_) => Part::Leading,
            },
            rules,
            successor: match self.heard {
                _ if desk.peer_is_down() => Successor::Unable,
                Some(true) => Successor::Ready,
                Some(false) => Successor::Unable,
                None if self.missed >= MISSED_MAX => Successor::Unable,
                None => Successor::Unheard,
            },
        });
        self.role.may_lead()
    }

    fn ask(&mut self, is_needed: bool, desk: &Desk<'_>) {
        let now = desk.out.now;
        if !is_needed {
            (self.asked_at, self.missed, self.heard) = (None, 0, None);
        } else if self.asked_at.is_none_or(|at| now - at >= ASK_EVERY) {
            self.asked_at = Some(now);
            let answer = desk.out.rules.word(desk.peer(), desk.module, now);
            self.missed = if answer.is_some() { 0 } else { self.missed + 1 };
            if self.missed == 0 || self.missed >= MISSED_MAX {
                self.heard = answer;
            }
        }
    }
}
