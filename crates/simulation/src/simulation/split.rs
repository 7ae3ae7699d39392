//! The oracle's view of a pair, whose log may fork (R21).
//!
//! The notes on the two disks say whether the servers may have gone different ways, and whose log stays. Meanwhile the truth is that log
//! alone, and P1 and P2 are not judged. When the other server has rejoined, each write that it acknowledged alone must be accounted for.

use std::collections::BTreeMap;

use consensus::liveness::{Relation, Stance, VoteNote};
use consensus::state::{ClusterState, Incarnation, Round, ServerId};

use super::copy::Writes;
use super::member::Member;
use super::message::Place;
use super::oracle::{Broken, Oracle};
use super::outside::{NAMES, Outside};
use super::pair::Pair;
use super::place::id;
use super::raft::{Durable, Entry};
use crate::planted::Bug;

/// What each server of a pair has decided.
#[derive(Debug)]
pub(super) struct Branches {
    pair: Pair,
    /// The state after the first entries, and their number.
    first: (ClusterState, usize),
    /// The entries that each has applied in any run, since it last gave its log up.
    applied: [Vec<Entry>; 2],
    notes: [VoteNote; 2],
    /// The server whose log will not stay.
    loser: Option<Place>,
    /// The server that has given its log up, and the run that did, until the other log says so.
    rejoining: Option<(Place, Incarnation)>,
    /// The newest take that each server has returned.
    returned: BTreeMap<ServerId, Round>,
    pub(super) rejoins: u64,
}

impl Branches {
    pub(super) fn new(pair: Pair, state: &ClusterState, log: &[Entry]) -> Self {
        Self {
            pair,
            first: (state.clone(), log.len()),
            applied: [log.to_vec(), log.to_vec()],
            notes: Default::default(),
            loser: None,
            rejoining: None,
            returned: BTreeMap::new(),
            rejoins: 0,
        }
    }

    fn loser_by_notes(&self) -> Option<Place> {
        let yielding = self.notes.iter().position(|note| note.yields_to.is_some());
        let [first, second] = self.notes.each_ref().map(|note| Stance {
            lineage: note.lineage,
            claim: note.claim.map(|claim| claim.weight),
            ..Stance::default()
        });
        yielding.or(match first.relation(id(0), &second, id(1)) {
            Relation::Together => None,
            Relation::Prevails => Some(1),
            Relation::Yields => Some(0),
        })
    }
}

impl Outside {
    /// This note is on the disk of `place`.
    pub(super) fn on_note(&mut self, place: Place, note: &VoteNote) {
        if self.oracle.on_note(place, note, self.bug) {
            let noted = format_args!("{} notes {note:?}", NAMES[place]);
            self.trace.note(self.now, noted);
            self.must_check = true;
            self.ambush();
        }
    }
}

impl Oracle {
    /// True while two servers may serve, and a copy may lack acknowledged writes.
    pub(super) fn is_split(&self) -> bool {
        let mut branches = self.branches.iter();
        branches.any(|branches| branches.loser.is_some() || branches.rejoining.is_some())
    }

    /// A member applies an entry. False when its log will not stay.
    pub(super) fn on_applied(&mut self, place: Place, index: usize, entry: &Entry) -> bool {
        let Some(branches) = &mut self.branches else {
            return true;
        };
        let stays = branches.loser != Some(place);
        match branches.applied[place].get(index - 1) {
            None => branches.applied[place].push(entry.clone()),
            Some(known) if known.is_same(entry) => {}
            Some(_) => self.report(Broken::LogDiffers { index }),
        }
        stays
    }

    /// A daemon starts. A follower may have applied entries that did not reach its disk.
    pub(super) fn on_start(&mut self, place: Place, durable: &Durable) {
        if let Some(branches) = &mut self.branches {
            let applied = &mut branches.applied[place];
            let pairs = applied.iter().zip(&durable.log);
            let kept = pairs.take_while(|(applied, kept)| applied.is_same(kept));
            applied.truncate(kept.count().max(branches.first.1));
        }
    }

    /// False when the note is as before.
    fn on_note(&mut self, place: Place, note: &VoteNote, bug: Option<Bug>) -> bool {
        let Some(branches) = self.branches.as_mut().filter(|b| b.notes[place] != *note) else {
            return false;
        };
        let before = std::mem::replace(&mut branches.notes[place], note.clone());
        if let (Some(_), None, Some(rejoin)) = (before.yields_to, note.yields_to, &note.rejoin) {
            branches.applied[place].truncate(branches.first.1);
            branches.rejoining = Some((place, rejoin.run));
        }
        let loser = branches.loser_by_notes();
        if branches.notes.iter().all(|note| note.yields_to.is_some()) {
            self.report(Broken::Vote("both servers give their logs up"));
        } else if loser.is_some() && !branches.pair.may_split() {
            self.report(Broken::Vote("both servers have a claim"));
        } else if std::mem::replace(&mut branches.loser, loser) != loser {
            self.follow_winner(bug);
        }
        true
    }

    /// Makes the truth anew of the log that stays. If both stay, they must be one.
    fn follow_winner(&mut self, bug: Option<Bug>) {
        let Some(branches) = &mut self.branches else {
            return;
        };
        let [first, second] = &branches.applied;
        let logs = match branches.loser {
            Some(loser) => vec![branches.applied[1 - loser].clone()],
            None => vec![first.clone(), second.clone()],
        };
        branches.returned.clear();
        let (state, length) = branches.first.clone();
        let counted = (self.failovers, self.role_changes, self.takes);
        self.go_back(state, length);
        for log in logs {
            for (index, entry) in (1..).zip(&log) {
                self.on_committed(index, entry, bug);
            }
        }
        (self.failovers, self.role_changes, self.takes) = counted;
    }

    /// Checks the third vote at this moment, and judges a server that has just rejoined.
    pub(super) fn check_pair(&mut self, members: &[Member]) {
        let Some(branches) = &mut self.branches else {
            return;
        };
        let vote = &self.truth.third_vote;
        let has_rejoined = |(place, run): &mut (Place, Incarnation)| {
            branches.loser.is_none() && vote.rejoined.get(&id(*place)) >= Some(run)
        };
        if branches.rejoining.take_if(has_rejoined).is_some() {
            branches.rejoins += 1;
            return self.set_aside(members);
        }
        branches.returned.extend(&vote.returned);
        let is_revived = vote
            .holder
            .is_some_and(|by| branches.returned.get(&by.server) >= Some(&by.take));
        let keeping = |place: Place| members[place].daemon.as_ref()?.keeping.as_ref();
        let uses_vote = |place| keeping(place).is_some_and(|keeping| keeping.keeper.uses_vote());
        let is_overlooked = |place: Place| {
            let other = keeping(1 - place);
            uses_vote(place) && other.is_some_and(|other| other.keeper.is_ready())
        };
        let broken = match branches.pair {
            _ if is_revived => "a take that was returned is on record again",
            _ if branches.loser.is_some() => return,
            _ if uses_vote(0) && uses_vote(1) => "both servers use the third vote",
            Pair::Switch if is_overlooked(0) || is_overlooked(1) => {
                "a server may switch off the holder of the third vote"
            }
            _ => return,
        };
        self.report(Broken::Vote(broken));
    }

    /// An acknowledged write that a whole copy lacks must be on the other copy, which is marked so that its files are set aside.
    fn set_aside(&mut self, members: &[Member]) {
        let mut broken = None;
        for (module, record) in self.truth.modules.values().enumerate() {
            let mut served = Writes::default();
            for write in self.modules[module].acknowledged.iter() {
                let has = |place: Place| members[place].copies[module].memory.contains(write);
                let is_kept = |place: Place| has(place) && record.diverged.contains_key(&id(place));
                if (0..2).any(|place| has(place) && record.in_sync.contains(&id(place))) {
                    served.insert(write);
                } else if !(0..2).any(is_kept) {
                    broken.get_or_insert(Broken::WriteLost {
                        module: record.name.to_string(),
                        write,
                        place: "after a split: it is neither served nor set aside".to_owned(),
                    });
                }
            }
            self.modules[module].acknowledged = served;
        }
        broken.into_iter().for_each(|broken| self.report(broken));
    }
}
