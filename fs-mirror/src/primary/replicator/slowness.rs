//! Decides when a peer is reported as slow. Pure.

use std::time::Duration;

/// A change that is not acknowledged for so long is late.
pub(super) const LATE_AFTER: Duration = Duration::from_millis(250);
/// A peer is slow when a change was late at so many of the last 16 looks, and until none was at as many in a row.
const LOOKS: u32 = 8;

/// The looks at one session, about one a second.
#[derive(Default)]
pub(super) struct Slowness {
    /// One bit for each look; the lowest is the newest.
    late: u16,
    is_slow: bool,
}

impl Slowness {
    /// Notes a look. True while the peer is slow.
    pub(super) fn look(&mut self, is_late: bool) -> bool {
        self.late = self.late << 1 | u16::from(is_late);
        self.is_slow =
            (self.is_slow || self.late.count_ones() >= LOOKS) && self.late.trailing_zeros() < LOOKS;
        self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_not_reported_and_a_pause_ends_no_report() {
        let late = "xxxxxxx................x.x.x.x.x.x.x.x.......x.........";
        let slow = ".....................................xxxxxxxxxxxxxxxx..";
        let mut slowness = Slowness::default();
        for (at, (late, slow)) in late.chars().zip(slow.chars()).enumerate() {
            assert_eq!(slowness.look(late == 'x'), slow == 'x', "look {at}");
        }
    }
}
