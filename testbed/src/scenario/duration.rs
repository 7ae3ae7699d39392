//! Says how long a scenario takes, before it begins and while it runs.

use std::time::Duration;

/// The line before the first round. `fault` is the length that the user has given to the fault.
pub(super) fn announcement(
    name: &str,
    round_s: u64,
    rounds: u32,
    fault: Option<Duration>,
) -> String {
    let round = Duration::from_secs(round_s).saturating_add(fault.unwrap_or_default());
    format!(
        "{name} takes about {}",
        spoken(round.saturating_mul(rounds))
    )
}

/// The line after `done` of all `rounds`, which took `elapsed`. Only each tenth of the way has one.
pub(super) fn progress(done: u32, rounds: u32, elapsed: Duration) -> Option<String> {
    let is_due = done < rounds && done.is_multiple_of(rounds.div_ceil(10));
    is_due.then(|| {
        let left = spoken(elapsed / done * (rounds - done));
        format!("{done} of {rounds} rounds are done; about {left} are left")
    })
}

fn spoken(length: Duration) -> String {
    match length.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_follows_rounds_faults_and_the_pace_so_far() {
        let minute = Duration::from_secs(60);
        assert_eq!(announcement("storm", 60, 1, None), "storm takes about 60 s");
        assert_eq!(
            announcement("storm", 60, 3, Some(minute)),
            "storm takes about 6 minutes"
        );
        assert_eq!(
            progress(20, 200, minute).unwrap(),
            "20 of 200 rounds are done; about 9 minutes are left"
        );
        assert_eq!(progress(21, 200, minute), None);
        assert_eq!(progress(200, 200, minute), None);
    }
}
