//! Decides what the units inside a system mean for its health, and which to restart. Pure.
//!
//! Nothing lists the services that should run. A unit is expected from the moment it is active until an administrator stops it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::programs::Programs;

/// A service gets this time to open its ports, and a port may be silent for as long.
pub(super) const GRACE: Duration = Duration::from_secs(60);
/// A server that exits sooner than this after its start has never served.
pub(super) const SERVING_MIN: Duration = Duration::from_secs(10);
/// So many such starts are repeated if the unit has no port. It may be a job after all, but then one that each boot repeats.
const FALSE_STARTS_MAX: u32 = 5;
/// A unit that may be a job counts as a daemon after running for this long.
pub(super) const JOB_MAX: Duration = Duration::from_hours(24);
/// A service is restarted when all its ports that have responded are silent for this long.
const HANG: Duration = Duration::from_secs(180);
/// From this port on, numbers are usually chosen at random.
const RANDOM_PORTS: u16 = 32768;
/// So many automatic restarts, without a run of [`GRACE`] between them, are a crash loop.
const LOOP_RESTARTS: u64 = 3;
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(5);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(300);

/// The expected units. It is replicated, so it also holds after a failover.
pub(super) type Record = BTreeMap<String, Expectation>;

/// What a unit has shown since an administrator last stopped it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Expectation {
    pub(super) ports: BTreeSet<u16>,
    /// Its processes have lasted, so they are neither a job nor part of a script.
    pub(super) is_daemon: bool,
    /// It has exited successfully after a real run. That may have been intended, so it is not started again.
    pub(super) has_ended: bool,
    /// The daemons that its script starts.
    #[serde(default)]
    pub(super) programs: Programs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum State {
    Active,
    /// It is starting or stopping, or waits for that.
    #[default]
    Changing,
    Stopped,
    /// It has stopped with what runs it, as a container does with Docker.
    Interrupted,
    /// Its process has exited successfully, without a request of systemd.
    Ended,
    Failed,
    /// It was removed or masked.
    Gone,
}

/// The processes that have each open port.
pub(super) type Holders = BTreeMap<u16, BTreeSet<u32>>;

/// A unit or a container as it is now.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) state: State,
    /// The boot starts it.
    pub(super) is_enabled: bool,
    /// Its definition suggests a daemon rather than a job.
    pub(super) is_meant_to_stay: bool,
    /// It has no process, as after a script.
    pub(super) is_vacant: bool,
    /// Whether it has processes is a guess, because they are in sessions that another unit may have opened.
    pub(super) is_uncertain: bool,
    /// A condition has prevented its last start.
    pub(super) is_skipped: bool,
    /// Its last run was too short to have served anyone.
    pub(super) was_brief: bool,
    /// Whether it has been active since the boot, even if no look saw that.
    pub(super) has_run: bool,
    /// A failure is not repaired, because it may be a job that has done a part of its work, or may have been stopped on purpose.
    pub(super) is_left_failed: bool,
    /// It fails its own health check.
    pub(super) is_unhealthy: bool,
    /// Different for each start.
    pub(super) invocation: String,
    /// How often its manager has restarted it by itself.
    pub(super) restarts: u64,
    /// It has exited successfully before those restarts.
    pub(super) is_cyclic: bool,
    /// Different after each reload.
    pub(super) reload: u64,
    pub(super) processes: BTreeSet<u32>,
    /// The daemons that its start has created, and that cannot be jobs.
    pub(super) lasting_programs: Programs,
    /// Those of [`Expectation::programs`] that lack a process.
    pub(super) lost_programs: Vec<String>,
    /// The process of Podman that watches a container.
    pub(super) monitor: Option<u32>,
    pub(super) ports: Holders,
    /// The ports at which a client has waited for [`GRACE`] to be accepted.
    pub(super) stalled: BTreeSet<u16>,
    /// For each port that has responded before, how long it has been silent.
    pub(super) silences: BTreeMap<u16, Duration>,
}

/// What is known about a unit since the module was started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    state: State,
    is_enabled: bool,
    /// If it is stopped now, an administrator has done that.
    may_be_stopped: bool,
    /// It has been changing at each look since a reboot from inside.
    is_rebooted: bool,
    /// Of the last start that was seen; empty if the next one is not an administrator's.
    invocation: String,
    /// When that start was first seen.
    started_at: Duration,
    restarts: u64,
    /// That count when it was last stable.
    stable_restarts: u64,
    reload: u64,
    /// Whether that start has lasted for [`SERVING_MIN`].
    has_served: bool,
    /// Since when it has had processes at each look. A reload gives one to a script for a moment.
    occupied_since: Option<Duration>,
    /// Whether its processes have outlasted that start, even if that is a guess.
    had_daemon: bool,
    /// Since when one of its programs has lacked a process.
    incomplete_since: Option<Duration>,
    ports: Holders,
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
    /// It has exited successfully, which an administrator may have caused.
    Ended,
    /// It is still active, but its script has lost its daemon.
    Vacant,
    /// A condition prevents its start.
    Skipped,
    Looping,
    Unhealthy,
    Closed(Vec<u16>),
    /// These of its daemons do not run.
    Lost(Vec<String>),
    Silent(Vec<u16>),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Judgement {
    pub(super) problems: Vec<(String, Problem)>,
    /// The units to restart now.
    pub(super) repairs: Vec<String>,
}

/// After a reboot from inside, only the enabled units have to start.
pub(super) fn on_reboot(histories: &mut BTreeMap<String, History>) {
    for history in histories.values_mut() {
        *history = History {
            is_rebooted: true,
            ..History::default()
        };
    }
}

/// `units` has those of `record`, and all that are active or failed. `open` has all ports of the system, also those outside any unit.
pub(super) fn judge(
    record: &mut Record,
    histories: &mut BTreeMap<String, History>,
    units: &BTreeMap<String, Seen>,
    open: &BTreeSet<u16>,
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
    record.retain(|name, expected| {
        let history = histories.entry(name.clone()).or_default();
        let Some(seen) = units.get(name).filter(|seen| seen.state != State::Gone) else {
            return false;
        };
        let was_failed = std::mem::replace(&mut history.state, seen.state) == State::Failed;
        if seen.state != State::Changing && std::mem::take(&mut history.is_rebooted) {
            history.may_be_stopped = !seen.is_enabled;
        }
        let is_stopped = was_failed || history.may_be_stopped && !has_new_failure;
        let is_disabled =
            std::mem::replace(&mut history.is_enabled, seen.is_enabled) && !seen.is_enabled;
        // A cyclic unit leaves the record after each run, and its next start adds it again.
        let is_job = expected.ports.is_empty() && (!expected.is_daemon || seen.is_cyclic);
        let is_finished = match seen.state {
            State::Ended => is_job || is_disabled,
            State::Stopped => is_stopped || is_disabled || is_job && seen.is_skipped,
            State::Active | State::Changing | State::Interrupted | State::Failed | State::Gone => {
                false
            }
        };
        if is_finished {
            return false;
        }
        let (mut problem, needs_repair) = history.examine(expected, seen, open, now);
        if needs_repair && may_repair && history.take_repair(now) {
            judgement.repairs.push(name.clone());
            // This is the regular start of a unit that the boot does not start.
            if matches!(seen.state, State::Stopped | State::Interrupted) && history.repairs == 1 {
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
    /// Updates what is `expected`. Also returns whether a restart may help.
    fn examine(
        &mut self,
        expected: &mut Expectation,
        seen: &Seen,
        open: &BTreeSet<u16>,
        now: Duration,
    ) -> (Option<Problem>, bool) {
        let is_late = now - *self.wrong_since.get_or_insert(now) >= GRACE;
        let may_retry =
            !expected.has_ended && (!expected.ports.is_empty() || self.repairs < FALSE_STARTS_MAX);
        match seen.state {
            State::Changing if is_late => return (Some(Problem::Down), false),
            State::Changing => return (Some(Problem::Starting), false),
            // Some servers exit successfully when their database is not ready yet.
            State::Ended if seen.was_brief && seen.is_enabled && may_retry => {
                return (Some(Problem::Down), true);
            }
            // An administrator may have used a command of the application.
            State::Ended => {
                expected.has_ended |= self.has_served && !seen.is_cyclic;
                return (Some(Problem::Ended), false);
            }
            State::Stopped | State::Interrupted if expected.has_ended => {
                return (Some(Problem::Ended), false);
            }
            State::Stopped | State::Interrupted | State::Failed | State::Gone => {
                self.may_be_stopped = false;
                self.invocation.clear();
                let problem = match seen.is_skipped {
                    true => Problem::Skipped,
                    false => Problem::Down,
                };
                return (
                    Some(problem),
                    seen.state != State::Failed || !seen.is_left_failed,
                );
            }
            State::Active => self.may_be_stopped = true,
        }
        self.learn(expected, seen, now);
        if seen.restarts >= self.stable_restarts + LOOP_RESTARTS && !seen.is_cyclic {
            return (Some(Problem::Looping), false);
        }
        // A script leaves its unit active when the daemon exits. An administrator may have stopped that, so it is not restarted.
        let has_lost_daemon =
            seen.is_vacant && (self.had_daemon || expected.is_daemon && !seen.is_uncertain);
        if expected.ports.is_empty() && has_lost_daemon {
            return (Some(Problem::Vacant), false);
        }
        let is_closed = |port: &&u16| !open.contains(port) && !seen.ports.contains_key(port);
        let closed = Vec::from_iter(expected.ports.iter().filter(is_closed).copied());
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
        // It may serve one client at a time, whom a restart would interrupt.
        if !seen.stalled.is_empty() {
            return (
                Some(Problem::Silent(Vec::from_iter(seen.stalled.clone()))),
                false,
            );
        }
        match self.incomplete_since {
            Some(since) if now - since >= GRACE => {
                return (Some(Problem::Lost(seen.lost_programs.clone())), false);
            }
            Some(_) => return (Some(Problem::Starting), false),
            None => {}
        }
        if seen.is_unhealthy {
            return (Some(Problem::Unhealthy), false);
        }
        if now - self.repaired_at > REPAIR_PAUSE_MAX {
            self.repairs = 0;
        }
        (None, false)
    }

    /// Updates what is expected of an active unit. After an administrator's restart or reload, it may have other ports.
    fn learn(&mut self, expected: &mut Expectation, seen: &Seen, now: Duration) {
        let before = std::mem::replace(&mut self.invocation, seen.invocation.clone());
        let is_reloaded = std::mem::replace(&mut self.reload, seen.reload) != seen.reload;
        let has_crashed = std::mem::replace(&mut self.restarts, seen.restarts) < seen.restarts;
        let is_new = before != seen.invocation || has_crashed;
        if is_new {
            (self.started_at, self.occupied_since, self.had_daemon) = (now, None, false);
        }
        self.stable_restarts = self.stable_restarts.min(seen.restarts);
        if is_new && !before.is_empty() && !has_crashed {
            expected.ports.clear();
        } else if !is_new && !seen.ports.is_empty() {
            // A port is lost only if it has closed with its processes.
            for (port, holders) in &self.ports {
                let is_given_up = is_reloaded || !holders.is_disjoint(&seen.processes);
                if is_given_up && !seen.ports.contains_key(port) {
                    expected.ports.remove(port);
                }
            }
        }
        self.ports.clone_from(&seen.ports);
        let age = now - self.started_at;
        self.has_served = age >= SERVING_MIN;
        expected.has_ended &= !self.has_served;
        // A port that opens later may belong to one call or transfer.
        if age < GRACE {
            let fixed = seen.ports.range(..RANDOM_PORTS);
            expected.ports.extend(fixed.map(|(port, _)| port));
        } else {
            self.stable_restarts = seen.restarts;
        }
        self.incomplete_since =
            (!seen.lost_programs.is_empty()).then(|| self.incomplete_since.unwrap_or(now));
        for (name, count) in &seen.lasting_programs {
            let known = expected.programs.entry(name.clone()).or_default();
            *known = (*known).max(*count);
        }
        self.occupied_since = (!seen.is_vacant).then(|| self.occupied_since.unwrap_or(now));
        let lifetime_min = if seen.is_meant_to_stay {
            GRACE
        } else {
            JOB_MAX
        };
        if self
            .occupied_since
            .is_some_and(|since| now - since >= lifetime_min)
        {
            self.had_daemon = true;
            expected.is_daemon |= !seen.is_uncertain;
        }
    }

    /// The pauses between restarts grow.
    fn take_repair(&mut self, now: Duration) -> bool {
        let pause =
            REPAIR_PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.repairs.saturating_sub(1)));
        let is_due = self.repairs == 0 || now - self.repaired_at >= pause.min(REPAIR_PAUSE_MAX);
        if is_due {
            (self.repairs, self.repaired_at) = (self.repairs + 1, now);
            (self.may_be_stopped, self.has_served, self.state) = (false, false, State::Changing);
            self.invocation.clear();
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
