//! Decides what the units inside a system mean for its health, and which to restart. Pure.
//!
//! Nothing lists the services that should run. A unit is expected from the moment it is active until an administrator stops it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A service gets this time to open its ports, and a port may be silent for as long.
const GRACE: Duration = Duration::from_secs(60);
/// A service is restarted when all its ports that have responded are silent for this long.
const HANG: Duration = Duration::from_secs(180);
/// From this port on, numbers are usually chosen at random.
const RANDOM_PORTS: u16 = 32768;
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(5);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(300);

/// The expected units, with the ports of each. It is replicated, so it also holds after a failover.
pub(super) type Record = BTreeMap<String, BTreeSet<u16>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum State {
    Active,
    /// It is starting or stopping, or waits for that.
    #[default]
    Changing,
    Stopped,
    Failed,
    /// It was removed or masked, or a condition keeps it from starting.
    Gone,
}

/// A unit as it is now.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) state: State,
    /// Whether it has been active since the boot, even if no look saw that.
    pub(super) has_run: bool,
    /// Different for each start.
    pub(super) invocation: String,
    pub(super) ports: BTreeSet<u16>,
    /// For each port that has responded before, how long it has been silent.
    pub(super) silences: BTreeMap<u16, Duration>,
}

/// What is known about a unit since the module was started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    state: State,
    /// If it is stopped now, an administrator has done that.
    may_be_stopped: bool,
    /// Of the last start that was seen; empty if the next one is not an administrator's.
    invocation: String,
    /// When that start was first seen.
    started_at: Duration,
    ports: BTreeSet<u16>,
    /// Since when it has not been as expected.
    wrong_since: Option<Duration>,
    repairs: u32,
    repaired_at: Duration,
}

/// What is wrong with a unit.
#[derive(Debug, PartialEq)]
pub(super) enum Problem {
    /// It may still come up by itself.
    Starting,
    Down,
    Closed(Vec<u16>),
    Silent(Vec<u16>),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Judgement {
    pub(super) problems: Vec<(String, Problem)>,
    /// The units to restart now.
    pub(super) repairs: Vec<String>,
}

/// After a reboot from inside, the system itself decides which units start.
pub(super) fn on_reboot(histories: &mut BTreeMap<String, History>) {
    for history in histories.values_mut() {
        *history = History {
            may_be_stopped: true,
            ..History::default()
        };
    }
}

/// `units` has those of `record`, and all that are active or failed.
pub(super) fn judge(
    record: &mut Record,
    histories: &mut BTreeMap<String, History>,
    units: &BTreeMap<String, Seen>,
    may_repair: bool,
    now: Duration,
) -> Judgement {
    let is_expected =
        |seen: &Seen| seen.state == State::Active || seen.state == State::Failed && seen.has_run;
    for (name, _) in units.iter().filter(|(_, seen)| is_expected(seen)) {
        record.entry(name.clone()).or_default();
    }
    // The failure of one unit stops those that are bound to it.
    let has_new_failure = record.keys().any(|name| {
        let was_failed = histories
            .get(name)
            .is_some_and(|history| history.state == State::Failed);
        !was_failed
            && units
                .get(name)
                .is_some_and(|seen| seen.state == State::Failed)
    });
    let mut judgement = Judgement::default();
    record.retain(|name, ports| {
        let history = histories.entry(name.clone()).or_default();
        let Some(seen) = units.get(name).filter(|seen| seen.state != State::Gone) else {
            return false;
        };
        let was_failed = std::mem::replace(&mut history.state, seen.state) == State::Failed;
        if seen.state == State::Stopped
            && (was_failed || history.may_be_stopped && !has_new_failure)
        {
            return false;
        }
        let (mut problem, needs_repair) = history.examine(ports, seen, now);
        if needs_repair && may_repair && history.take_repair(now) {
            judgement.repairs.push(name.clone());
            // This is the regular start of a unit that the boot does not start.
            if seen.state == State::Stopped && history.repairs == 1 {
                problem = Some(Problem::Starting);
            }
        }
        judgement
            .problems
            .extend(problem.map(|problem| (name.clone(), problem)));
        true
    });
    histories.retain(|name, _| record.contains_key(name));
    judgement
}

impl History {
    /// Updates the `expected` ports. Also returns whether a restart may help.
    fn examine(
        &mut self,
        expected: &mut BTreeSet<u16>,
        seen: &Seen,
        now: Duration,
    ) -> (Option<Problem>, bool) {
        let is_late = now - *self.wrong_since.get_or_insert(now) >= GRACE;
        match seen.state {
            State::Changing if is_late => return (Some(Problem::Down), false),
            State::Changing => return (Some(Problem::Starting), false),
            State::Stopped | State::Failed | State::Gone => {
                self.may_be_stopped = false;
                self.invocation.clear();
                return (Some(Problem::Down), true);
            }
            State::Active => self.may_be_stopped = true,
        }
        // After an administrator's restart or reload, the service may have other ports.
        let before = std::mem::replace(&mut self.invocation, seen.invocation.clone());
        if before != seen.invocation {
            self.started_at = now;
        }
        if !before.is_empty() && before != seen.invocation {
            expected.clear();
        } else if !seen.ports.is_empty() && before == seen.invocation {
            expected.retain(|port| !self.ports.contains(port) || seen.ports.contains(port));
        }
        self.ports.clone_from(&seen.ports);
        // A port that opens later may belong to one call or transfer.
        if now - self.started_at < GRACE {
            expected.extend(seen.ports.range(..RANDOM_PORTS));
        }
        let closed = Vec::from_iter(expected.difference(&seen.ports).copied());
        if !closed.is_empty() {
            return (
                Some(if is_late {
                    Problem::Closed(closed)
                } else {
                    Problem::Starting
                }),
                false,
            );
        }
        self.wrong_since = None;
        let silent = seen
            .silences
            .iter()
            .filter(|(_, silence)| **silence >= GRACE);
        let silent = Vec::from_iter(silent.map(|(port, _)| *port));
        if !silent.is_empty() {
            return (
                Some(Problem::Silent(silent)),
                seen.silences.values().all(|silence| *silence >= HANG),
            );
        }
        if now - self.repaired_at > REPAIR_PAUSE_MAX {
            self.repairs = 0;
        }
        (None, false)
    }

    /// The pauses between restarts grow.
    fn take_repair(&mut self, now: Duration) -> bool {
        let pause =
            REPAIR_PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.repairs.saturating_sub(1)));
        let is_due = self.repairs == 0 || now - self.repaired_at >= pause.min(REPAIR_PAUSE_MAX);
        if is_due {
            (self.repairs, self.repaired_at) = (self.repairs + 1, now);
            (self.may_be_stopped, self.state) = (false, State::Changing);
            self.invocation.clear();
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
