//! Times that a cron expression names, in the time zone of the server.

use crate::configuration::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;
use chrono::{DateTime, Local};
use croner::Cron;
use serde::Serialize;
use std::time::SystemTime;

const EXPECTED: &str = "none, or a cron expression that can occur, such as 0 1 * * *";

/// Minute, hour, day, month and day of the week, as in `crontab(5)`. A sixth field in front is the second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Schedule {
    text: String,
    #[serde(skip)]
    cron: Cron,
}

impl Schedule {
    pub(in crate::configuration) fn read(
        element: &Element,
        reading: &mut Reading,
        name: &'static str,
    ) -> Result<Option<Schedule>, ConfigError> {
        let value = reading.value(element, name)?;
        value
            .filter(|value| !["", "none"].contains(&value.text.as_str()))
            .map(|value| Schedule::parse(&value.text).ok_or_else(|| value.wrong(EXPECTED)))
            .transpose()
    }

    /// Reads no clock, because a package that was accepted must stay so.
    #[must_use]
    pub fn parse(text: &str) -> Option<Schedule> {
        let cron: Cron = text.is_ascii().then(|| text.parse().ok())??;
        cron.find_next_occurrence(&DateTime::UNIX_EPOCH, false)
            .ok()?;
        Some(Schedule {
            text: text.to_owned(),
            cron,
        })
    }

    /// True when one of the times lies after `from`, and not after `to`.
    pub fn is_between(&self, from: SystemTime, to: SystemTime) -> bool {
        self.next_after(from)
            .is_some_and(|next| SystemTime::from(next) <= to)
    }

    /// The next time after `now`, for people.
    pub fn next_text(&self, now: SystemTime) -> String {
        self.next_after(now)
            .map_or("a time that never occurs".to_owned(), |next| {
                next.to_string()
            })
    }

    /// The first of the times that lies after `time`.
    #[must_use]
    pub fn next_after(&self, time: SystemTime) -> Option<DateTime<Local>> {
        let second = DateTime::from_timestamp(DateTime::<Local>::from(time).timestamp(), 0)?;
        self.cron
            .find_next_occurrence(&second.with_timezone(&Local), false)
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn each_time_falls_between_two_looks_once() {
        let schedule = Schedule::parse("*/5 * * * *").unwrap();
        let look =
            |n: u64| SystemTime::UNIX_EPOCH + Duration::from_millis(1_800_000_000_000 + n * 750);
        let due = (0..1000).filter(|n| schedule.is_between(look(*n), look(n + 1)));
        assert_eq!(due.collect::<Vec<_>>(), [399, 799]);
    }

    #[test]
    fn times_that_never_come_are_refused() {
        for text in ["nightly", "0 25 * * *", "*/0 * * * *", "0 0 30 2 *"] {
            assert_eq!(Schedule::parse(text), None, "{text}");
        }
    }
}
