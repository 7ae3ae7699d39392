//! Presents the units of a system and of its users to the health check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::health::{Holders, Record, Seen, State};
use super::runtime::Inside;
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

/// A server that exits sooner than this after its start has never served.
const SERVING_MIN: Duration = Duration::from_secs(10);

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
    pub(super) fn name_processes(&self, root: &Path, processes: &mut [Process]) {
        let of_system = self.units.iter().filter(|(name, unit)| *name == unit.id());
        sessions::adopt(
            root,
            processes,
            &Vec::from_iter(of_system.map(|(_, unit)| unit.clone())),
        );
        for process in processes {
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
    }

    /// Whether no boot would start `process`, because it comes from a login or from `systemd-run`.
    pub(super) fn is_stray(&self, root: &Path, process: &Process) -> bool {
        let is_of_login =
            units::user_of(&process.unit).is_some() && !self.units.contains_key(&process.unit);
        let is_unmanaged = process.unit.is_empty()
            && !sessions::is_scope_of_service(root, &process.control_groups());
        (is_of_login || is_unmanaged || self.transient.contains(&process.unit))
            && !sessions::listens_for_others(process)
    }

    /// `held` are the listening sockets of the processes `all`. The first look saw this boot at `booted_at`.
    pub(super) fn describe(
        &self,
        inside: &Inside,
        record: &Record,
        (all, held): (&[Process], &[(&Process, SocketAddr, bool)]),
        booted_at: Duration,
    ) -> BTreeMap<String, Seen> {
        let mut seen = BTreeMap::new();
        for (name, unit) in &self.units {
            let is_own = |process: &Process| {
                let is_helper = OF_PODMAN
                    .iter()
                    .any(|start| process.name.starts_with(start));
                process.unit == *name && !(is_helper && unit.get("SubState") == "exited")
            };
            let mut ports = Holders::new();
            for (process, bound, _) in held.iter().filter(|(process, ..)| is_own(process)) {
                ports.entry(bound.port()).or_default().insert(process.id);
            }
            let own = all.iter().filter(|process| is_own(process));
            let has_ports = record.get(name).is_some_and(|ports| !ports.is_empty());
            let has_started_last = || journal::has_started_last(inside, Subject::parse(name));
            let described = Seen {
                state: match state_of(unit, has_started_last) {
                    State::Ended if is_false_start(unit, has_ports) => State::Failed,
                    state => state,
                },
                is_enabled: unit.is_enabled(),
                has_run: unit.get("Type") != "oneshot"
                    && Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic"))
                        > booted_at,
                invocation: unit.get("InvocationID").to_owned(),
                restarts: unit.number("NRestarts"),
                is_cyclic: is_cyclic(inside, name, unit),
                reload: unit.number("StateChangeTimestampMonotonic"),
                processes: own.map(|process| process.id).collect(),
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

/// Whether a server that the boot starts has exited at once. Some report success when their database is not ready yet.
fn is_false_start(unit: &Unit, has_ports: bool) -> bool {
    let time = |event| Duration::from_micros(unit.number(&format!("{event}TimestampMonotonic")));
    let (began, ended) = (time("ActiveEnter"), time("ActiveExit"));
    let is_server = has_ports || ["forking", "notify"].contains(&unit.get("Type"));
    let was_brief = !began.is_zero() && ended.saturating_sub(began) < SERVING_MIN;
    is_server && was_brief && unit.is_enabled() && unit.state() == "inactive"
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
        "inactive" if unit.was_skipped() => State::Gone,
        "inactive" if units::has_ended_by_itself(unit, has_started_last) => State::Ended,
        "inactive" => State::Stopped,
        _ => State::Changing,
    }
}

#[test]
fn regression_a_server_that_exits_at_once_has_failed() {
    for (kind, boot, seconds, has_ports, expected) in [
        ("forking", "enabled", 0, false, true),
        ("simple", "enabled", 9, true, true),
        ("simple", "enabled", 0, false, false),
        ("forking", "enabled", 60, true, false),
        ("forking", "disabled", 0, true, false),
    ] {
        let ended = 5 + seconds * 1_000_000;
        let unit = Unit::parse(&format!(
            "Type={kind}\nUnitFileState={boot}\nActiveState=inactive\n\
            ActiveEnterTimestampMonotonic=5\nActiveExitTimestampMonotonic={ended}"
        ));
        let found = is_false_start(&unit, has_ports);
        assert_eq!(found, expected, "{kind} {boot} {seconds}");
    }
}
