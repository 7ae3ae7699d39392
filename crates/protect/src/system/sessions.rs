//! Finds the service of a daemon that `su` or `runuser` has moved from its unit into a session.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::runtime::TIMER_SLACK_OF_EXEC_NS;
use crate::processes::Process;
use crate::systemd::Unit;
use crate::tree;

/// The services of PAM through which a daemon or a job changes its user.
const OF_SERVICES: [&str; 6] = ["cron", "crond", "runuser", "runuser-l", "su", "su-l"];
const SCRIPT_BYTES_MAX: u64 = 64 << 10;
/// A script may leave `su` in the background, so that the session opens up to this long after its end.
const LAG_US_MAX: u64 = 10_000_000;

fn scopes(groups: &str) -> impl Iterator<Item = (&str, &str)> {
    let groups = groups.split(['/', '\n']);
    groups.filter_map(|group| group.strip_suffix(".scope")?.split_once('-'))
}

/// What logind below `root` knows about the session of `process`, if a service has opened it. Within a login, `su` opens none.
fn session_of_service(root: &Path, process: &Process) -> Option<Unit> {
    if process.timer_slack_ns() == Some(TIMER_SLACK_OF_EXEC_NS) {
        return None;
    }
    let groups = process.control_groups();
    let (_, id) = scopes(&groups)
        .filter(|(kind, _)| *kind == "session")
        .last()?;
    let text = fs::read_to_string(root.join("run/systemd/sessions").join(id)).ok()?;
    Some(Unit::parse(&text)).filter(|session| OF_SERVICES.contains(&session.get("SERVICE")))
}

pub(super) fn is_in_container(process: &Process) -> bool {
    scopes(&process.control_groups()).any(|(kind, _)| ["docker", "libpod"].contains(&kind))
}

/// Whether a service of the server in `root` has put `process` into a scope: a container, or a session.
pub(super) fn is_scope_of_service(root: &Path, process: &Process) -> bool {
    is_in_container(process) || session_of_service(root, process).is_some()
}

/// Whether its ports need no service: the forwardings of an SSH login, the sockets of systemd, and the name server that Podman starts.
pub(super) fn listens_for_others(process: &Process) -> bool {
    ["aardvark-dns", "ssh", "systemd"]
        .iter()
        .any(|start| process.name.starts_with(start))
}

/// Which units have processes.
#[derive(Default)]
pub(super) struct Occupancy {
    /// These have some that every boot would attribute to them.
    pub(super) certain: BTreeSet<String>,
    /// These may have some. They include the certain ones.
    pub(super) possible: BTreeSet<String>,
}

/// Gives each such daemon of the system in `root` to the unit that has most likely started it.
pub(super) fn adopt(root: &Path, processes: &mut [Process], units: &[Unit]) -> Occupancy {
    let script = |unit: &Unit| {
        let paths = ["SourcePath", "FragmentPath"].map(|name| Path::new(unit.get(name)));
        String::from_iter(paths.map(|path| tree::read_settings_in(root, path, SCRIPT_BYTES_MAX)))
    };
    let (mut owners, mut sessions) = (BTreeMap::new(), BTreeMap::new());
    for process in processes {
        if !process.unit.is_empty() {
            owners.insert(process.id, process.unit.as_str());
        } else if let Some(session) = session_of_service(root, process) {
            let opened = session.number("MONOTONIC");
            let (_, members) = sessions.entry(opened).or_insert((session, Vec::new()));
            members.push(process);
        }
    }
    let mut occupancy = Occupancy::default();
    for (session, members) in sessions.into_values() {
        let mut parents = members.iter().flat_map(|member| member.ids(&["PPid:"]));
        let parent = parents.find_map(|id| owners.get(&id).copied());
        let origin = Origin::of(&session, parent, units, script);
        for member in members {
            member.unit = origin.starter.unwrap_or_default().to_owned();
        }
        if let [only] = origin.candidates[..] {
            occupancy.certain.insert(only.to_owned());
        }
        let possible = origin.candidates.into_iter().map(str::to_owned);
        occupancy.possible.extend(possible);
    }
    occupancy
}

/// The units that may have opened a session.
#[derive(Default)]
struct Origin<'a> {
    /// The most likely one.
    starter: Option<&'a str>,
    /// Those for which there is more evidence than the time of their start.
    candidates: Vec<&'a str>,
}

impl<'a> Origin<'a> {
    /// A `su` that still runs is the main process of its unit, or has its `parent` there. Otherwise the kernel keeps no link, but
    /// the unit was starting when the session was opened, and has no process left. Of several such units, one whose script names
    /// the program and the user is preferred, and then the one that started last.
    fn of(
        session: &Unit,
        parent: Option<&'a str>,
        units: &'a [Unit],
        script: impl Fn(&Unit) -> String,
    ) -> Origin<'a> {
        // cron is the parent of its jobs, but does not depend on them.
        if session.get("SERVICE").starts_with("cron") {
            return Origin::default();
        }
        let is_leader = |unit: &&Unit| {
            unit.number("MainPID") == session.number("LEADER") && unit.number("MainPID") > 0
        };
        if let Some(unit) = parent.or(units.iter().find(is_leader).map(Unit::id)) {
            let (starter, candidates) = (Some(unit), vec![unit]);
            return Origin {
                starter,
                candidates,
            };
        }
        let began = |unit: &&Unit| unit.number("InactiveExitTimestampMonotonic");
        let starting = |lag_us: u64| {
            units.iter().filter(move |unit| {
                let ended = unit.number("ActiveEnterTimestampMonotonic");
                unit.get("SubState") == "exited"
                    && unit.get("DefaultDependencies") != "no"
                    && (began(unit)..=ended + lag_us).contains(&session.number("MONOTONIC"))
            })
        };
        let names = |unit: &Unit, wanted: &str| {
            let is_separator = |each: char| !each.is_alphanumeric() && !"_-".contains(each);
            script(unit).split(is_separator).any(|word| word == wanted)
        };
        let (user, program) = (
            session.get("USER"),
            session.get("SERVICE").trim_end_matches("-l"),
        );
        let candidates =
            starting(LAG_US_MAX).filter(|unit| names(unit, user) && names(unit, program));
        let candidates = Vec::from_iter(candidates);
        let guess = || starting(0).max_by_key(|unit| (names(unit, user), began(unit)));
        Origin {
            starter: candidates
                .iter()
                .copied()
                .max_by_key(began)
                .or_else(guess)
                .map(Unit::id),
            candidates: Vec::from_iter(candidates.into_iter().map(Unit::id)),
        }
    }
}

#[test]
fn a_session_belongs_to_the_unit_that_has_opened_it() {
    let units = [
        ("erp", "exited", 0, 10, 30),
        ("erp.setup", "exited", 0, 1, 2),
        ("backup", "exited", 0, 15, 40),
        ("database", "running", 77, 18, 60),
    ]
    .map(|(id, state, main, began_s, ended_s)| {
        Unit::parse(&format!(
            "Id={id}\nSubState={state}\nMainPID={main}\nInactiveExitTimestampMonotonic={began_s}000000\n\
            ActiveEnterTimestampMonotonic={ended_s}000000"
        ))
    });
    let origin = |service: &str, user: &str, opened_s: u32, leader: u32, parent| {
        let session = Unit::parse(&format!(
            "SERVICE={service}\nUSER={user}\nLEADER={leader}\nMONOTONIC={opened_s}000000"
        ));
        let found = Origin::of(&session, parent, &units, |unit| {
            format!("su - {}", unit.id())
        });
        format!("{} {:?}", found.starter.unwrap_or("none"), found.candidates)
    };
    for (user, opened_s, expected) in [
        ("erp", 20, r#"erp ["erp"]"#),
        ("erp", 35, r#"erp ["erp"]"#),
        ("erp", 11, r#"erp ["erp", "erp.setup"]"#),
        ("er", 20, "backup []"),
        ("marie", 12, "erp []"),
        ("marie", 45, "none []"),
        ("erp", 45, "none []"),
    ] {
        assert_eq!(
            origin("su-l", user, opened_s, 5, None),
            expected,
            "{user} at {opened_s} s"
        );
    }
    assert_eq!(
        origin("su", "erp", 20, 77, None),
        r#"database ["database"]"#
    );
    assert_eq!(origin("su", "erp", 20, 5, Some("web")), r#"web ["web"]"#);
    assert_eq!(origin("runuser", "erp", 20, 0, None), "erp []");
    assert_eq!(origin("cron", "erp", 20, 5, Some("cron")), "none []");
}
