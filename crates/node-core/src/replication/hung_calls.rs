//! Decides when one call to the disk of a copy has hung for too long.
//!
//! The time is counted in looks, so that a pause of the daemon does not count against the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use fs_mirror::DiskCall;
use fs_mirror::primary::replicator::ACKNOWLEDGE_SYNC_MAX;

/// How long the calls of the last look have been seen.
#[derive(Debug, Default)]
pub struct CallAges(BTreeMap<u64, Duration>);

impl CallAges {
    /// Takes the calls that are under way, `pause` after the last look. Returns the name of an overdue one, and its deadline.
    pub fn look(
        &mut self,
        calls: &[DiskCall],
        pause: Duration,
        patience: Duration,
    ) -> Option<(&'static str, Duration)> {
        let counts = |call: &&DiskCall| call.is_lengthy || !is_held_up(call, calls);
        let age = |call: &DiskCall| {
            let before = self.0.get(&call.number);
            (
                call.number,
                before.map_or(Duration::ZERO, |age| *age + pause),
            )
        };
        self.0 = calls.iter().filter(counts).map(age).collect();
        calls.iter().find_map(|call| {
            let deadline = match call.is_lengthy {
                true => patience.max(ACKNOWLEDGE_SYNC_MAX),
                false => patience,
            };
            (*self.0.get(&call.number)? >= deadline).then_some((call.operation, deadline))
        })
    }
}

/// The file system may make a call wait for a lengthy one that began before it.
fn is_held_up(call: &DiskCall, calls: &[DiskCall]) -> bool {
    calls
        .iter()
        .any(|other| other.is_lengthy && other.number < call.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(10);
    const PATIENCE: Duration = Duration::from_secs(30);

    fn call(number: u64, is_lengthy: bool) -> DiskCall {
        DiskCall {
            number,
            operation: "call",
            is_lengthy,
        }
    }

    fn first_overdue(at_look: impl Fn(u64) -> Vec<DiskCall>) -> Option<u64> {
        let mut ages = CallAges::default();
        (0..100).find(|look| ages.look(&at_look(*look), PAUSE, PATIENCE).is_some())
    }

    #[test]
    fn only_one_and_the_same_call_becomes_overdue() {
        assert_eq!(first_overdue(|_| vec![call(7, false)]), Some(3));
        assert_eq!(first_overdue(|_| vec![call(7, true)]), Some(60));
        assert_eq!(first_overdue(|look| vec![call(look / 3, false)]), None);
    }

    #[test]
    fn only_an_earlier_lengthy_call_excuses_a_brief_one() {
        let beside = |lengthy| first_overdue(|_| vec![call(7, false), call(lengthy, true)]);
        assert_eq!([beside(6), beside(8)], [Some(60), Some(3)]);
    }

    #[test]
    fn the_time_of_a_brief_call_begins_when_the_lengthy_one_ends() {
        let calls = |look| {
            Vec::from_iter(
                (look < 10)
                    .then(|| call(6, true))
                    .into_iter()
                    .chain([call(7, false)]),
            )
        };
        assert_eq!(first_overdue(calls), Some(13));
    }
}
