//! Common times for the periodic work of all modules, because waking an idle processor costs more than that work.

use std::time::Duration;

use crate::gate::boot_ns;

/// The time until the next multiple of `period`: more than nothing, and one period at most.
pub fn until_tick(period: Duration) -> Duration {
    let past = u128::from(boot_ns()) % period.as_nanos();
    period.saturating_sub(Duration::from_nanos(u64::try_from(past).unwrap_or(0)))
}
