//! The one rule that picks a copy when two could become the reference (R22).

use std::cmp::Ordering;

/// Two sides that have both served throughout a split count nearly the same time, so a smaller lead decides nothing.
const SERVED_MARGIN_MINUTES: u64 = 10;

/// How a side has been serving clients. A later variant takes precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Service {
    /// It is not serving.
    #[default]
    Idle,
    /// It is serving, but has just booted. Many applications write when they start, so such writes say little about the age of the data.
    JustBooted,
    /// It had been serving until this wall-clock time, in milliseconds. It may have booted since.
    Until(u64),
    /// It has been serving, and still is. For a stopped module: it was the last primary.
    Ongoing,
}

/// What one server has done since the copies were last in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Side {
    /// It has changes that the other side lacks, or cannot rule that out.
    pub has_written: bool,
    /// How it has been serving.
    pub service: Service,
    /// With a router: the wall-clock second until which it continued to serve after it lost its peer, or 0. It is the first tie rule for two
    /// servers that have both rebooted early in a split.
    pub continued_until_s: u64,
    /// The minutes that it has served alone, across reboots, apart from those in which it had just booted. It is the first tie rule for two
    /// servers that are both serving: one of them may have been off for weeks, and then unable to reach its peer.
    pub served_minutes: u64,
}

impl Side {
    /// `Greater` when this side wins: it alone has written, or else it has been serving. `Equal` leaves the choice to the caller's tie rules.
    #[must_use]
    pub fn precedence(self, other: Side) -> Ordering {
        (self.has_written, self.service).cmp(&(other.has_written, other.service))
    }

    /// True when this side has served clearly longer than `other`, whose [`Side::precedence`] is equal.
    #[must_use]
    pub fn has_served_longer(self, other: Side) -> bool {
        match self.service {
            Service::Ongoing => {
                self.served_minutes > other.served_minutes.saturating_add(SERVED_MARGIN_MINUTES)
            }
            Service::Idle | Service::JustBooted | Service::Until(_) => {
                self.continued_until_s > other.continued_until_s
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Service::{Idle, JustBooted, Ongoing, Until};
    use super::*;

    #[test]
    fn writes_count_first_then_service() {
        let side = |(has_written, service)| Side {
            has_written,
            service,
            ..Side::default()
        };
        for (winner, loser) in [
            ((true, Idle), (false, Ongoing)),
            ((true, Ongoing), (true, JustBooted)),
            ((true, Ongoing), (true, Until(u64::MAX))),
            ((true, Until(1)), (true, JustBooted)),
            ((true, Until(2)), (true, Until(1))),
            ((true, JustBooted), (true, Idle)),
            ((false, Ongoing), (false, Idle)),
        ] {
            assert_eq!(side(winner).precedence(side(loser)), Ordering::Greater);
            assert_eq!(side(loser).precedence(side(winner)), Ordering::Less);
        }
    }
}
