//! Decides whether a failed check is explained by a package update or by `systemctl restart`, and how long to wait for that.

use std::time::Duration;

/// For a package manager that has stopped a unit. It may unpack many other packages before it starts the unit again.
pub const PACKAGES_MAX: Duration = Duration::from_secs(1800);
/// Without units nothing tells its work from a crash.
const PACKAGES_WITHOUT_UNITS_MAX: Duration = Duration::from_secs(120);
const JOB_MAX: Duration = Duration::from_secs(600);
/// An active unit may not accept clients yet.
const WARM_UP: Duration = Duration::from_secs(60);

/// The properties of a systemd unit. Times are those of `CLOCK_MONOTONIC`.
#[derive(Debug, Default)]
pub struct UnitState {
    pub active_state: String,
    pub has_job: bool,
    /// systemd has restarted it by `Restart=` since its last requested start, or is about to.
    pub has_crashed: bool,
    pub active_since: Duration,
}

/// The longest wait for whoever is at work; `None` if nobody is. Sidekick itself last started the application at `started`.
pub fn patience(
    units: &[UnitState],
    is_updating: bool,
    started: Duration,
    now: Duration,
) -> Option<Duration> {
    let any_is = |state| units.iter().any(|it| it.active_state == state);
    let is_requested =
        |it: &UnitState| it.has_job && (!it.has_crashed || it.active_state == "deactivating");
    let is_warming_up = |it: &UnitState| {
        it.active_state == "active"
            && !it.has_crashed
            && it.active_since > started
            && now < it.active_since + WARM_UP
    };
    if units.is_empty() {
        is_updating.then_some(PACKAGES_WITHOUT_UNITS_MAX)
    } else if units.iter().any(is_requested) {
        Some(if is_updating { PACKAGES_MAX } else { JOB_MAX })
    } else if any_is("failed") {
        None
    } else {
        (is_updating && any_is("inactive") || units.iter().any(is_warming_up))
            .then_some(PACKAGES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requested_changes_are_awaited() {
        let seconds = Duration::from_secs;
        for (state, has_job, has_crashed, since, is_updating, waits) in [
            ("inactive", false, false, 90, true, true),
            ("inactive", false, false, 90, false, false),
            ("failed", false, false, 90, true, false),
            ("active", false, false, 90, true, false),
            ("activating", true, false, 90, false, true),
            ("activating", true, true, 90, false, false),
            ("deactivating", true, true, 90, false, true),
            ("active", false, false, 190, false, true),
            ("active", false, true, 190, false, false),
            ("active", false, false, 110, false, false),
        ] {
            let unit = [UnitState {
                active_state: state.to_owned(),
                has_job,
                has_crashed,
                active_since: seconds(since),
            }];
            assert_eq!(
                patience(&unit, is_updating, seconds(100), seconds(200)).is_some(),
                waits,
                "{unit:?} {is_updating}"
            );
        }
        assert_eq!(
            [false, true].map(|it| patience(&[], it, seconds(0), seconds(0))),
            [None, Some(seconds(120))]
        );
    }
}
