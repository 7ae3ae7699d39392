//! Finds the outages that no change of roles records: crashes, hangs and restarts of the application on its primary.

use std::ops::Range;

/// Outages closer than this are one, so that a crash loop does not flood the history.
const MERGE_MS: u64 = 10_000;
/// A longer outage is recorded in parts, because the daemon may exit before it ends.
const PART_MS: u64 = 600_000;

/// The application at one moment.
#[derive(Clone, Copy, Debug)]
pub enum Service {
    /// It serves, since the start at this time.
    Up { started_ms: u64 },
    /// It has not served since this time, because of a failure.
    Failed { since_ms: u64 },
    /// It is being started or stopped.
    Paused,
    /// This server is not the primary.
    Elsewhere,
}

#[derive(Default)]
pub struct Interruptions {
    /// The start of the application that last served, and when it was last seen serving.
    last_up: Option<(u64, u64)>,
    outage: Option<Range<u64>>,
    is_down: bool,
}

impl Interruptions {
    /// Returns an outage that has ended, or a part of a long one.
    pub fn observe(&mut self, now_ms: u64, service: Service) -> Option<Range<u64>> {
        let began_ms = match (service, self.last_up) {
            (Service::Failed { since_ms }, Some((_, seen_ms))) => Some(since_ms.min(seen_ms)),
            (Service::Up { started_ms }, Some((before, seen_ms))) if started_ms != before => {
                Some(seen_ms)
            }
            (Service::Failed { since_ms }, None) => Some(since_ms),
            _ => None,
        };
        if let Some(began_ms) = began_ms {
            self.outage.get_or_insert(began_ms..now_ms);
            self.is_down = true;
        }
        if let Some(outage) = self.outage.as_mut().filter(|_| self.is_down) {
            outage.end = now_ms;
        }
        match service {
            Service::Up { started_ms } => {
                (self.last_up, self.is_down) = (Some((started_ms, now_ms)), false)
            }
            Service::Elsewhere => (self.last_up, self.is_down) = (None, false),
            Service::Failed { .. } | Service::Paused => {}
        }
        if self.is_down
            && let Some(part) = self.outage.take_if(|it| it.end >= it.start + PART_MS)
        {
            self.outage = Some(now_ms..now_ms);
            return Some(part);
        }
        self.outage
            .take_if(|outage| now_ms.abs_diff(outage.end) >= MERGE_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::Service::{Elsewhere, Failed, Paused, Up};
    use super::*;

    fn outages(seconds: &[(u64, Service)]) -> Vec<(u64, u64)> {
        let mut tracker = Interruptions::default();
        let found = seconds
            .iter()
            .filter_map(|(at, service)| tracker.observe(at * 1000, *service));
        found.map(|it| (it.start / 1000, it.end / 1000)).collect()
    }

    #[test]
    fn hangs_and_restarts_are_outages_and_a_switchover_is_left_to_its_event() {
        let [first, second, third] = [1, 2, 3].map(|started_ms| Up { started_ms });
        let hung = Failed { since_ms: 5000 };
        assert_eq!(
            outages(&[
                (9, first),
                (10, hung),
                (700, hung),
                (750, second),
                (760, second)
            ]),
            [(5, 700), (700, 750)]
        );
        assert_eq!(
            outages(&[
                (9, first),
                (10, hung),
                (30, Paused),
                (50, second),
                (60, second)
            ]),
            [(5, 50)]
        );
        assert_eq!(
            outages(&[(9, first), (10, hung), (30, Elsewhere), (40, Elsewhere)]),
            [(5, 30)]
        );
        assert_eq!(
            outages(&[
                (1, first),
                (2, second),
                (4, third),
                (14, third),
                (30, third)
            ]),
            [(1, 4)]
        );
        assert_eq!(
            outages(&[
                (1, first),
                (2, Paused),
                (3, Elsewhere),
                (4, second),
                (30, second)
            ]),
            []
        );
    }
}
