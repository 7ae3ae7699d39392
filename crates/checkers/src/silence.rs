//! Decides what the silence of a custom checker means. It has no clock: the time is an argument.
//!
//! Many programs report only when something changes, so silence alone proves nothing. Without `timeout` a program is overdue when it has
//! given up a habit of repeating itself, or when it waits for a command that does not end. That is told, and no rule acts on it.

use crate::{Started, words};
use module::ResourceState;
use std::time::Duration;

/// No result is too old before this time.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(60);
/// So many reports in a row that change nothing are a habit. Fewer may be those of an operator.
const HABIT: u32 = 3;
/// A program with a habit may miss so many reports.
const MISSED_MAX: u32 = 3;

/// What follows from the time since the last report.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Nothing,
    /// The last result cannot be trusted any more, for this reason.
    Overdue(String),
    /// `timeout` has passed.
    Down(String),
}

/// The reports of one run of a program. Times count from its start.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    timeout: Option<Duration>,
    since: Duration,
    said: Option<ResourceState>,
    repeats: u32,
    /// Between the last two reports.
    pause: Duration,
}

impl Silence {
    pub(crate) fn new(timeout: Option<Duration>) -> Silence {
        Silence {
            timeout,
            ..Silence::default()
        }
    }

    pub(crate) fn on_report(&mut self, now: Duration, state: ResourceState) {
        let is_repeat = self.said.replace(state) == Some(state);
        self.repeats = u32::from(is_repeat) * self.repeats.saturating_add(1);
        self.pause = now.saturating_sub(self.since);
        self.since = now;
    }

    /// The program cannot be expected to report now, so its time begins anew.
    pub(crate) fn excuse(&mut self, now: Duration) {
        self.since = now;
    }

    /// `started` is only called after a long silence.
    pub(crate) fn meaning(&self, now: Duration, started: impl FnOnce() -> Vec<Started>) -> Meaning {
        let silence = now.saturating_sub(self.since);
        let silent_for = |time| format!("has not reported for {}", words::duration(time));
        let expected = self.pause.saturating_mul(MISSED_MAX).max(AGE_MAX);
        match self.timeout {
            Some(timeout) if !timeout.is_zero() && silence >= timeout => {
                Meaning::Down(silent_for(timeout))
            }
            Some(_) => Meaning::Nothing,
            None if silence < AGE_MAX => Meaning::Nothing,
            None if self.repeats >= HABIT && silence >= expected => {
                Meaning::Overdue(silent_for(expected))
            }
            None => {
                // What is older than the last report has not kept the program from making it.
                let hangs =
                    |each: &Started| each.name != "sleep" && (AGE_MAX..silence).contains(&each.age);
                let awaited = started().into_iter().filter(hangs);
                let youngest = awaited.min_by_key(|each| each.age);
                youngest.map_or(Meaning::Nothing, |Started { name, .. }| {
                    Meaning::Overdue(format!("{} and waits for {name}", silent_for(AGE_MAX)))
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResourceState::{Down, Up};

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn after(timeout: Option<u64>, reports: &[(u64, ResourceState)]) -> Silence {
        let mut silence = Silence::new(timeout.map(s));
        for (at, state) in reports {
            silence.on_report(s(*at), *state);
        }
        silence
    }

    fn only(name: &str, age: u64) -> impl FnOnce() -> Vec<Started> {
        let (name, age) = (name.to_owned(), s(age));
        move || vec![Started { name, age }]
    }

    #[test]
    fn a_program_that_reports_only_changes_may_be_silent_for_ever() {
        let silence = after(None, &[(1, Up), (5, Down), (9, Up), (13, Down), (17, Up)]);
        for (name, age) in [("sleep", 290), ("curl", 2), ("python3", 86_400)] {
            let meaning = silence.meaning(s(86_400), only(name, age));
            assert_eq!(meaning, Meaning::Nothing, "{name}");
        }
    }

    #[test]
    fn regression_a_program_that_waits_for_a_command_is_overdue() {
        let silence = after(None, &[(1, Up)]);
        assert_eq!(silence.meaning(s(61), only("curl", 59)), Meaning::Nothing);
        let said = "has not reported for 60 s and waits for curl".to_owned();
        let meaning = silence.meaning(s(62), only("curl", 60));
        assert_eq!(meaning, Meaning::Overdue(said));
    }

    #[test]
    fn regression_a_program_that_gives_up_its_habit_is_overdue() {
        for (pause, limit, words) in [(5, 60, "60 s"), (300, 900, "15 min")] {
            let silence = after(None, &[0, 1, 2, 3].map(|round| (round * pause, Up)));
            let meaning = |silent: u64| silence.meaning(s(3 * pause + silent), Vec::new);
            assert_eq!(meaning(limit - 1), Meaning::Nothing);
            let said = format!("has not reported for {words}");
            assert_eq!(meaning(limit), Meaning::Overdue(said));
        }
    }

    #[test]
    fn a_timeout_counts_from_the_last_report_or_excuse_and_zero_is_none() {
        let mut silence = after(Some(10), &[(5, Up)]);
        assert_eq!(silence.meaning(s(14), Vec::new), Meaning::Nothing);
        let said = "has not reported for 10 s".to_owned();
        assert_eq!(silence.meaning(s(15), Vec::new), Meaning::Down(said));
        silence.excuse(s(15));
        assert_eq!(silence.meaning(s(24), Vec::new), Meaning::Nothing);
        let silence = after(Some(0), &[0, 1, 2, 3].map(|at| (at, Up)));
        assert_eq!(silence.meaning(s(999), only("ip", 900)), Meaning::Nothing);
    }
}
