//! The configuration of the simulated Raft.

use std::collections::BTreeSet;

use consensus::state::{ServerId, THIRD_VOTER};

use super::message::Place;
use super::network::PLACES_MAX;

/// The place of the third voter of a pair, where other clusters have their witness.
pub(super) const THIRD: Place = 2;

/// Two sets of places, one bit for each. Each set needs a majority. They differ while the voters are being changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Voters {
    old: u8,
    new: u8,
}

impl Voters {
    pub(super) fn of(voters: &BTreeSet<ServerId>) -> Self {
        let bit = |voter: &ServerId| match *voter {
            THIRD_VOTER => 1 << THIRD,
            ServerId(number) => 1 << (number - 1),
        };
        let new = voters.iter().map(bit).sum();
        Self { old: new, new }
    }

    pub(super) fn only(place: Place) -> Self {
        let new = 1 << place;
        Self { old: new, new }
    }

    /// The next configuration on the way to `wanted`.
    pub(super) fn towards(self, wanted: Voters) -> Self {
        let is_joint = self.old != self.new;
        Self {
            old: self.new,
            new: if is_joint { self.new } else { wanted.new },
        }
    }

    pub(super) fn contains(self, place: Place) -> bool {
        (self.old | self.new) & (1 << place) != 0
    }

    pub(super) fn has_majority(self, places: u8) -> bool {
        let is_most = |set: u8| (set & places).count_ones() > set.count_ones() / 2;
        is_most(self.old) && is_most(self.new)
    }

    /// The highest index that a majority has reached.
    pub(super) fn agreed(self, matched: &[usize; PLACES_MAX]) -> usize {
        let is_agreed = |index: &usize| {
            let reached = (0..PLACES_MAX).filter(|place| matched[*place] >= *index);
            self.has_majority(reached.map(|place| 1 << place).sum())
        };
        matched.iter().copied().filter(is_agreed).max().unwrap_or(0)
    }
}
