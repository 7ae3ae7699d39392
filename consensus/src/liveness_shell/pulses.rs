//! The pulses that modules ask for. More heartbeats never harm a lease, so no other member needs to know of them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

/// More heartbeats would only load the voters.
const PULSE_MIN: Duration = Duration::from_millis(20);

/// A pulse counts until this is dropped.
#[must_use]
pub struct Pulse(Arc<Duration>);

#[derive(Default)]
pub(crate) struct Pulses(Mutex<Vec<Weak<Duration>>>);

impl Pulses {
    pub(crate) fn ask(&self, every: Duration) -> Pulse {
        let pulse = Pulse(Arc::new(every.max(PULSE_MIN)));
        self.0.lock().push(Arc::downgrade(&pulse.0));
        pulse
    }

    /// The time until the next heartbeat, which is never longer than the lease needs.
    pub(super) fn period(&self, of_lease: Duration) -> Duration {
        let mut asked = self.0.lock();
        asked.retain(|each| each.strong_count() > 0);
        asked
            .iter()
            .filter_map(Weak::upgrade)
            .fold(of_lease, |least, each| least.min(*each))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_pulse_counts_while_it_is_asked_for() {
        let (pulses, ms) = (Pulses::default(), Duration::from_millis);
        let mut asked = Vec::from([700, 100, 1].map(|every| pulses.ask(ms(every))));
        for expected in [20, 100, 150, 150] {
            assert_eq!(pulses.period(ms(150)), ms(expected));
            asked.pop();
        }
    }
}
