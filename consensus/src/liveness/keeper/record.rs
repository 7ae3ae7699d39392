//! The records of a store. They are numbered, and never changed or removed.

use serde::{Deserialize, Serialize};

use crate::liveness::Lineage;
use crate::position::LogPosition;
use crate::state::{Incarnation, ServerId};

/// A take, as the store has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeRecord {
    /// The server that took the vote.
    pub server: ServerId,
    /// Its run.
    pub run: Incarnation,
    /// A random number of that run, because a clone counts its runs as its original does.
    pub nonce: u64,
    /// The lineage of its log.
    pub lineage: Lineage,
    /// Its log reached this term and index, for ever.
    pub log: (u64, u64),
}

/// Why a record that is not returned keeps a server from taking the vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Barrier {
    /// This other server holds it.
    HeldBy(ServerId),
    /// A later run under the same number took it, or an earlier one with more of the log.
    Superseded,
}

impl TakeRecord {
    /// What this record means for the run that would write `own`, and whose log ends at `end`.
    pub(super) fn barrier(&self, own: &TakeRecord, end: LogPosition) -> Option<Barrier> {
        if self.lineage < own.lineage {
            return None;
        }
        if self.server != own.server {
            return Some(Barrier::HeldBy(self.server));
        }
        let is_ahead =
            self.lineage > own.lineage || self.run >= own.run || self.log > (end.term, end.index);
        (is_ahead && (self.run, self.nonce) != (own.run, own.nonce)).then_some(Barrier::Superseded)
    }
}
