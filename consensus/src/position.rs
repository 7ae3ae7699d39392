//! A place in the log, with the term that distinguishes it from the same place in another history.

/// The end of a log: the last entry's term, then its index. Positions are ordered in the same way, as in Raft's votes.
///
/// The length alone does not distinguish an old log from a new one. A copy may end in an entry that was never committed, while the log
/// itself went on with an entry of a later term. And after its tail was overwritten, a log may be shorter than before, with a later term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, derive_more::Display)]
#[display("entry {index} of term {term}")]
pub struct LogPosition {
    /// Term of the entry; 0 before the first.
    pub term: u64,
    /// Index of the entry; 0 before the first.
    pub index: u64,
}

impl LogPosition {
    /// The earlier of two positions in the same log.
    pub(crate) fn earlier(self, other: LogPosition) -> LogPosition {
        if self.index <= other.index {
            self
        } else {
            other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term, index }
    }

    #[test]
    fn regression_an_old_log_as_long_as_the_new_one_is_older() {
        // Pairs of an earlier and a later end of one log.
        let table = [
            (at(0, 0), at(1, 1)),
            (at(3, 7), at(3, 8)),
            // The earlier end is as far, or farther, because of entries that were never committed.
            (at(3, 8), at(4, 8)),
            (at(3, 9), at(4, 8)),
        ];
        for (old, new) in table {
            assert!(old < new, "{old} {new}");
        }
    }

    #[test]
    fn of_one_log_the_shorter_part_is_the_earlier() {
        assert_eq!(at(3, 7).earlier(at(4, 8)), at(3, 7));
        assert_eq!(at(4, 8).earlier(at(3, 7)), at(3, 7));
    }
}
