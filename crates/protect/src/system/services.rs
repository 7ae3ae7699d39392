//! Presents the units of a system and of its users to the health check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::health::{Holders, Record, SERVING_MIN, Seen, State};
use super::programs::{Daemons, Known};
use super::runtime::Inside;
use super::sessions::Occupancy;
use super::subject::{Manager, Subject};
use super::{journal, sessions, units};
use crate::processes::Process;
use crate::systemd::Unit;

/// These stay in a unit that has only started containers. They and their ports belong to the containers, which may stop without it.
const OF_PODMAN: [&str; 7] = [
    "aardvark-dns",
    "catatonit",
    "conmon",
    "fuse-overlayfs",
    "pasta",
    "rootlessport",
    "slirp4netns",
];

/// The units that are active, failed or recorded.
#[derive(Default)]
pub(super) struct Services {
    /// By their names in the record.
    pub(super) units: BTreeMap<String, Unit>,
    /// Those that would not exist after a boot.
    transient: BTreeSet<String>,
    /// The lingering users whose managers have responded.
    pub(super) users: BTreeSet<String>,
}

impl Services {
    pub(super) fn list(inside: &Inside, record: &Record) -> Result<Services, program::Error> {
        let mut services = Services::default();
        services.add(inside, record, None)?;
        let managers = services.units.values().filter(|unit| unit.is_active());
        for user in
            Vec::from_iter(managers.filter_map(|unit| units::user_of(unit.id()).map(str::to_owned)))
        {
            if services.add(inside, record, Some(&user)).is_ok() {
                services.users.insert(user);
            }
        }
        Ok(services)
    }

    fn add(
        &mut self,
        inside: &Inside,
        record: &Record,
        user: Option<&str>,
    ) -> Result<(), program::Error> {
        let manager = Manager::systemd(user);
        let show =
            |arguments: &[&str]| units::show(inside.query().args(manager.command(&[])), arguments);
        let mut found = show(&[
            "--state=active,failed",
            "*.service",
            "*.socket",
            "*.timer",
            "*.path",
            "*.mount",
        ])?;
        let name = |unit: &Unit| manager.key(unit.id());
        self.transient.extend(
            found
                .iter()
                .filter(|unit| unit.get("Transient") == "yes")
                .map(name),
        );
        // The manager of a user also lists the mounts of the system.
        found.retain(|unit| {
            units::is_tracked(unit) && (user.is_none() || !unit.id().ends_with(".mount"))
                || units::is_lingering(&inside.root(), unit)
        });
        let recorded = record.keys().map(|key| Subject::parse(key));
        let recorded = recorded.filter_map(|unit| (unit.manager == manager).then_some(unit.name));
        let others =
            Vec::from_iter(recorded.filter(|id| !found.iter().any(|unit| unit.id() == *id)));
        if !others.is_empty() {
            found.extend(show(&[&["--"], &others[..]].concat())?);
        }
        self.units
            .extend(found.into_iter().map(|unit| (name(&unit), unit)));
        Ok(())
    }

    /// The units that the managers of users keep running, by their names in the record.
    pub(super) fn of_users(&self) -> impl Iterator<Item = String> {
        let running = self.units.iter().filter(|(name, unit)| {
            let is_on_demand = units::is_on_demand(unit) || !unit.get("TriggeredBy").is_empty();
            *name != unit.id() && unit.is_active() && !is_on_demand
        });
        running.map(|(name, _)| name.clone())
    }

    /// Gives each process the name of its unit in the record.
    pub(super) fn name_processes(&self, root: &Path, processes: &mut [Process]) -> Occupancy {
        let of_system = self.units.iter().filter(|(name, unit)| *name == unit.id());
        let mut occupancy = sessions::adopt(
            root,
            processes,
            &Vec::from_iter(of_system.map(|(_, unit)| unit.clone())),
        );
        for process in &mut *processes {
            let Some(user) =
                units::user_of(&process.unit).filter(|user| self.users.contains(*user))
            else {
                continue;
            };
            let groups = process.control_groups();
            let innermost = groups
                .split(['/', '\n'])
                .rfind(|group| group.ends_with(".service"));
            let own = innermost.filter(|unit| *unit != process.unit);
            process.unit = own.map_or(String::new(), |unit| Manager::systemd(Some(user)).key(unit));
        }
        let own = processes.iter().filter(|process| {
            self.units
                .get(&process.unit)
                .is_some_and(|unit| !is_foreign(process, unit))
                && !sessions::is_scope_of_service(root, process)
        });
        for process in own {
            occupancy.certain.insert(process.unit.clone());
            occupancy.possible.insert(process.unit.clone());
        }
        occupancy
    }

    /// Whether no boot would start `process`, because it comes from a login or from `systemd-run`.
    pub(super) fn is_stray(&self, root: &Path, process: &Process) -> bool {
        let is_of_login =
            units::user_of(&process.unit).is_some() && !self.units.contains_key(&process.unit);
        let is_unmanaged = process.unit.is_empty() && !sessions::is_scope_of_service(root, process);
        (is_of_login || is_unmanaged || self.transient.contains(&process.unit))
            && !sessions::listens_for_others(process)
    }

    /// `held` are the listening sockets of the processes `all`. The first look saw this boot at `booted_at`.
    pub(super) fn describe(
        &self,
        inside: &Inside,
        (record, known): (&Record, &Known),
        (all, held): (&[Process], &[(&Process, SocketAddr, bool)]),
        occupancy: &Occupancy,
        booted_at: Duration,
    ) -> BTreeMap<String, Seen> {
        let (mut seen, daemons) = (BTreeMap::new(), Daemons::find(&self.units, all, occupancy));
        for (name, unit) in &self.units {
            let is_own = |process: &Process| process.unit == *name && !is_foreign(process, unit);
            let mut ports = Holders::new();
            for (process, bound, _) in held.iter().filter(|(process, ..)| is_own(process)) {
                ports.entry(bound.port()).or_default().insert(process.id);
            }
            let own = all.iter().filter(|process| is_own(process));
            let processes = BTreeSet::from_iter(own.map(|process| process.id));
            let has_started_last = || journal::has_started_last(inside, Subject::parse(name));
            let described = Seen {
                state: state_of(unit, has_started_last),
                is_enabled: is_wanted(unit),
                is_meant_to_stay: is_meant_to_stay(unit),
                is_vacant: processes.is_empty(),
                is_uncertain: !occupancy.certain.contains(name)
                    && (occupancy.possible.contains(name) || !processes.is_empty()),
                is_skipped: unit.was_skipped(),
                was_brief: was_brief(unit),
                has_run: unit.get("Type") != "oneshot"
                    && Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic"))
                        > booted_at,
                invocation: unit.get("InvocationID").to_owned(),
                restarts: unit.number("NRestarts"),
                is_cyclic: is_cyclic(inside, name, unit),
                reload: unit.number("StateChangeTimestampMonotonic"),
                processes,
                lasting_programs: daemons.certain(name, known),
                lost_programs: daemons.lost(name, record),
                ports,
                ..Seen::default()
            };
            seen.insert(name.clone(), described);
        }
        // While the manager of a user is expected but cannot tell, what it runs is neither forgotten nor restarted.
        for name in record.keys() {
            let is_unknown = |user: &str| {
                !self.users.contains(user)
                    && self.units.contains_key(&format!("user@{user}.service"))
            };
            if Subject::parse(name).manager.user.is_some_and(is_unknown) {
                seen.entry(name.clone()).or_default();
            }
        }
        seen
    }
}

/// Whether `unit`, which has this `name` in the record, is meant to run again and again.
pub(super) fn is_cyclic(inside: &Inside, name: &str, unit: &Unit) -> bool {
    is_between_runs(unit)
        || unit.number("NRestarts") > 0
            && journal::has_restarted_without_failure(inside, Subject::parse(name))
}

/// Whether a process in `unit` belongs to a container, or to a unit of the user whose manager it is.
pub(super) fn is_foreign(process: &Process, unit: &Unit) -> bool {
    let is_named = |start: &&str| process.name.starts_with(start);
    unit.get("SubState") == "exited" && OF_PODMAN.iter().any(is_named)
        || units::user_of(unit.id()).is_some()
}

fn was_brief(unit: &Unit) -> bool {
    let time = |event| Duration::from_micros(unit.number(&format!("{event}TimestampMonotonic")));
    let (began, ended) = (time("ActiveEnter"), time("ActiveExit"));
    unit.state() == "inactive" && !began.is_zero() && ended.saturating_sub(began) < SERVING_MIN
}

/// A generator may have made another unit want it, as for a script of SysV init. systemd does not call that enabled.
fn is_wanted(unit: &Unit) -> bool {
    unit.is_enabled() || !unit.get("WantedBy").is_empty()
}

/// Whether the boot starts it, or it is of a type that only daemons have. A script that remains active may have started one.
fn is_meant_to_stay(unit: &Unit) -> bool {
    is_wanted(unit) || !["simple", "exec", "idle"].contains(&unit.get("Type"))
}

fn is_between_runs(unit: &Unit) -> bool {
    unit.get("SubState") == "auto-restart" && unit.get("Result") == "success"
}

/// systemd forgets an inactive unit that is not enabled. `has_started_last` then tells an exit from a stop.
fn state_of(unit: &Unit, has_started_last: impl Fn() -> bool) -> State {
    match unit.state() {
        _ if unit.is_active() => State::Active,
        _ if !unit.is_loaded() => State::Gone,
        _ if is_between_runs(unit) => State::Ended,
        _ if unit.number("Job") > 0 => State::Changing,
        "failed" if units::has_failed_to_stop(unit) => State::Stopped,
        "failed" => State::Failed,
        "inactive" if unit.was_skipped() => State::Stopped,
        "inactive" if units::has_ended_by_itself(unit, has_started_last) => State::Ended,
        "inactive" => State::Stopped,
        _ => State::Changing,
    }
}
