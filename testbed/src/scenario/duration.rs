//! Says how long a scenario takes, before it begins and while it runs.

use std::time::Duration;

/// A round of a scenario that is not named below, with the start of its lab.
const USUAL_ROUND_S: u64 = 15;
/// The measured rounds that differ much from it, on two cores.
const ROUNDS_S: &[(&str, u64)] = &[
    ("active_active_power_cut", 45),
    ("earlier_split", 50),
    ("farm_mirror_power_cut", 30),
    ("farm_of_apache", 65),
    ("faulty_copy_of_primary", 60),
    ("faulty_copy_of_secondary", 75),
    ("faulty_state_of_primary", 40),
    ("faulty_state_of_secondary", 45),
    ("n_1_power_cut", 75),
    ("n_1_second_loss", 40),
    ("operator_sequences", 40),
    ("operator_sequences_witness", 40),
    ("primary_daemon_killed", 3),
    ("primary_power_cut", 5),
    ("router_power_cut", 6),
    ("store_blackout", 40),
    ("store_link_cut", 10),
    ("store_misbehaves", 25),
    ("store_power_cut", 7),
    ("storm", 60),
    ("switch_takeover", 25),
    ("switch_unused", 50),
    ("templates", 170),
    ("templates_further", 150),
    ("templates_large", 175),
    ("templates_rhel", 160),
    ("tiebreaker_changes", 40),
    ("ups_shutdown", 45),
    ("virtual_machine_by_virsh", 50),
    ("virtual_machine_hangs", 60),
];

/// The line before the first round. `fault` is the length that the user has given to the fault.
pub(super) fn announcement(name: &str, rounds: u32, fault: Option<Duration>) -> String {
    let known = ROUNDS_S.iter().find(|(of, _)| *of == name);
    let round = Duration::from_secs(known.map_or(USUAL_ROUND_S, |(_, seconds)| *seconds));
    let round = round.saturating_add(fault.unwrap_or_default());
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
    fn every_measured_scenario_exists() {
        for (name, _) in ROUNDS_S {
            assert!(crate::scenario::named(name).is_some(), "{name}");
        }
    }

    #[test]
    fn the_time_follows_rounds_faults_and_the_pace_so_far() {
        let minute = Duration::from_secs(60);
        assert_eq!(announcement("storm", 1, None), "storm takes about 60 s");
        assert_eq!(
            announcement("storm", 3, Some(minute)),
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
