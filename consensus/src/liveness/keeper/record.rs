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

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"server":1,"run":4,"nonce":77,"lineage":{"seizures":1,"at_unix_ms":9,"by":2},"log":[3,20]}"#;

    #[test]
    fn a_run_passes_only_its_own_past_and_older_lineages() {
        let own: TakeRecord = serde_json::from_str(STORED).unwrap();
        assert_eq!(serde_json::to_string(&own).unwrap(), STORED);
        let (server, run, lineage) = (ServerId(2), Incarnation(3), Lineage::default());
        let end = LogPosition { term: 3, index: 25 };
        for (record, expected) in [
            (own, None),
            (
                TakeRecord {
                    run,
                    nonce: 1,
                    ..own
                },
                None,
            ),
            (
                TakeRecord {
                    server,
                    lineage,
                    ..own
                },
                None,
            ),
            (TakeRecord { server, ..own }, Some(Barrier::HeldBy(server))),
            (TakeRecord { nonce: 1, ..own }, Some(Barrier::Superseded)),
            (
                TakeRecord {
                    run,
                    log: (3, 26),
                    ..own
                },
                Some(Barrier::Superseded),
            ),
        ] {
            assert_eq!(record.barrier(&own, end), expected, "{record:?}");
        }
    }
}
