//! Decides what happens when an application has died: it is started again until it has died too often.

use std::time::Duration;

/// How often an application is started again after it died (`maxloop` and `loop_interval`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    /// Restarts within `within`; the death after them stops the module on this server.
    pub restarts_max: u64,
    /// Older deaths are forgotten; zero: none is counted.
    pub within: Duration,
}

/// More than the highest `maxloop`. The count stays at this number.
const DEATHS_KEPT_MAX: usize = 2000;
/// Reboots are counted over this time at least, because a shorter `loop_interval` would let a server reboot for ever.
const REBOOTS_WITHIN_MIN: Duration = Duration::from_secs(24 * 3600);

impl Limit {
    /// The limit that `<service>` sets.
    pub fn of(service: &module::Service) -> Limit {
        Limit {
            restarts_max: service.restarts_max,
            within: service.restarts_within,
        }
    }
}

/// The reaction to a death.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeathResponse {
    /// The application is started again on this server.
    Restart {
        /// Which restart within the interval this is, from 1; zero when none is counted.
        number: u64,
    },
    /// The limit is exceeded, and another server may lead.
    Stop {
        /// How often the application died within the interval.
        deaths: u64,
    },
}

/// When the application died on this server, as seconds of Unix time: these times outlive the daemon.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestartLimit(pub Vec<u64>);

impl RestartLimit {
    /// The deaths that still count at `now`.
    pub fn count(&self, now: u64, limit: Limit) -> u64 {
        let counts = |at: &&u64| now.abs_diff(**at) < limit.within.as_secs();
        self.0.iter().filter(counts).count() as u64
    }

    /// Notes a reboot at `now`; false when it would be one too many.
    pub fn on_reboot(&mut self, now: u64, limit: Limit) -> bool {
        let limit = Limit {
            within: limit.within.max(REBOOTS_WITHIN_MIN),
            ..limit
        };
        let is_allowed = self.count(now, limit) < limit.restarts_max;
        if is_allowed {
            self.on_death(now, limit);
        }
        is_allowed
    }

    /// Notes a death at `now` and returns the reaction.
    pub fn on_death(&mut self, now: u64, limit: Limit) -> DeathResponse {
        if limit.within.is_zero() {
            self.0.clear();
            return DeathResponse::Restart { number: 0 };
        }
        // After the clock was set back, an old death must not count for ever, and a recent one must still count.
        self.0
            .retain(|at| now.abs_diff(*at) < limit.within.as_secs());
        self.0.push(now);
        self.0.drain(..self.0.len().saturating_sub(DEATHS_KEPT_MAX));
        let deaths = self.0.len() as u64;
        if deaths > limit.restarts_max {
            DeathResponse::Stop { deaths }
        } else {
            DeathResponse::Restart { number: deaths }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;
    const DAY: Duration = Duration::from_secs(24 * HOUR);

    /// Plays deaths at the given hours. Each letter is a reaction: the number of the restart, or `S` for a stop.
    fn story(limit: Limit, hours: &[u64]) -> String {
        let mut deaths = RestartLimit::default();
        let letter = |answer| match answer {
            DeathResponse::Restart { number } => number.to_string(),
            DeathResponse::Stop { .. } => "S".to_owned(),
        };
        hours
            .iter()
            .map(|hour| letter(deaths.on_death(hour * HOUR, limit)))
            .collect()
    }

    /// Goal: the fourth death within a day stops the module, deaths that are far apart never do.
    #[test]
    fn so_many_restarts_within_so_long() {
        let limit = |restarts_max, within| Limit {
            restarts_max,
            within,
        };
        let table: [(Limit, &[u64], &str); 7] = [
            (limit(3, DAY), &[100, 101, 102, 103], "123S"),
            (limit(3, DAY), &[100, 101, 102, 123, 124], "123SS"),
            (limit(3, DAY), &[100, 101, 102, 124], "1233"),
            (limit(3, DAY), &[100, 109, 118, 127, 136], "12333"),
            (limit(0, DAY), &[100, 200], "SS"),
            (limit(0, Duration::ZERO), &[100, 100, 100, 100], "0000"),
            // The clock was set back by an hour, then by a week.
            (limit(2, DAY), &[200, 199, 199, 31, 31], "12S12"),
        ];
        for (limit, hours, expected) in table {
            assert_eq!(story(limit, hours), expected, "{limit:?} {hours:?}");
        }
    }

    #[test]
    fn reboots_are_limited_even_where_restarts_are_not() {
        let limit = Limit {
            restarts_max: 2,
            within: Duration::ZERO,
        };
        let mut reboots = RestartLimit::default();
        let allowed =
            [100, 110, 111, 123, 124, 125].map(|hour| reboots.on_reboot(hour * HOUR, limit));
        assert_eq!(allowed, [true, true, false, false, true, false]);
    }
}
