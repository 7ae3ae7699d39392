//! Common times for the periodic looks of all modules, because waking a thread costs more than a look.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The first multiple of `period` after `now`.
pub(super) fn next_tick(now: Instant, period: Duration) -> Instant {
    let past = now.duration_since(*ORIGIN).as_nanos() % period.as_nanos();
    now + period - Duration::from_nanos(u64::try_from(past).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_meet_and_are_at_most_one_period_apart() {
        let at = |ms| *ORIGIN + Duration::from_millis(ms);
        for (now, next) in [(0, 500), (1, 500), (499, 500), (500, 1000), (7777, 8000)] {
            assert_eq!(next_tick(at(now), Duration::from_millis(500)), at(next));
        }
    }
}
