//! Finds the service of a daemon that `su` or `runuser` has moved from its unit into a session.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;

use super::below;
use crate::processes::Process;
use crate::systemd::Unit;
use crate::tree;

/// The services of PAM through which a daemon or a job changes its user.
const OF_SERVICES: [&str; 6] = ["cron", "crond", "runuser", "runuser-l", "su", "su-l"];
const SCRIPT_BYTES_MAX: u64 = 64 << 10;

fn scopes(groups: &str) -> impl Iterator<Item = (&str, &str)> {
    let groups = groups.split(['/', '\n']);
    groups.filter_map(|group| group.strip_suffix(".scope")?.split_once('-'))
}

/// What logind below `root` knows about the session in these control groups, if a service has opened it. Within a login, `su` opens none.
fn session_of_service(root: &Path, groups: &str) -> Option<Unit> {
    let (_, id) = scopes(groups)
        .filter(|(kind, _)| *kind == "session")
        .last()?;
    let text = fs::read_to_string(root.join("run/systemd/sessions").join(id)).ok()?;
    Some(Unit::parse(&text)).filter(|session| OF_SERVICES.contains(&session.get("SERVICE")))
}

/// Whether a service of the server in `root` has put a process with these control groups into a scope: a container, or a session.
pub(super) fn is_scope_of_service(root: &Path, groups: &str) -> bool {
    scopes(groups).any(|(kind, _)| ["docker", "libpod"].contains(&kind))
        || session_of_service(root, groups).is_some()
}

/// Whether its ports need no service: the forwardings of an SSH login, the sockets of systemd, and the name server that Podman starts.
pub(super) fn listens_for_others(process: &Process) -> bool {
    ["aardvark-dns", "ssh", "systemd"]
        .iter()
        .any(|start| process.name.starts_with(start))
}

/// Gives each such daemon of the system in `root` to the one of `units` that has started it.
pub(super) fn adopt(root: &Path, processes: &mut [Process], units: &[Unit]) {
    let script = |unit: &Unit| {
        let paths = ["SourcePath", "FragmentPath"].map(|name| below(root, unit.get(name)));
        String::from_iter(paths.map(|path| tree::read_settings(&path, SCRIPT_BYTES_MAX)))
    };
    for process in processes
        .iter_mut()
        .filter(|process| process.unit.is_empty())
    {
        let session = session_of_service(root, &process.control_groups());
        if let Some(unit) = session.and_then(|session| starter(&session, units, script)) {
            unit.id().clone_into(&mut process.unit);
        }
    }
}

/// The kernel keeps no link between the two, but the unit was starting when the session was opened, and has no process left.
/// Of several such units, one whose script names the user is preferred, and then the one that started last.
fn starter<'a>(
    session: &Unit,
    units: &'a [Unit],
    script: impl Fn(&Unit) -> String,
) -> Option<&'a Unit> {
    let began = |unit: &Unit| unit.number("InactiveExitTimestampMonotonic");
    let starting = units.iter().filter(|unit| {
        unit.get("SubState") == "exited"
            && unit.get("DefaultDependencies") != "no"
            && (began(unit)..=unit.number("ActiveEnterTimestampMonotonic"))
                .contains(&session.number("MONOTONIC"))
    });
    starting.min_by_key(|unit| Reverse((script(unit).contains(session.get("USER")), began(unit))))
}

#[test]
fn a_session_belongs_to_the_script_that_was_starting() {
    let units = [
        ("erp", "exited", 10, 30),
        ("backup", "exited", 15, 40),
        ("database", "running", 18, 60),
    ]
    .map(|(id, state, began, ended)| {
        Unit::parse(&format!(
            "Id={id}\nSubState={state}\nInactiveExitTimestampMonotonic={began}\nActiveEnterTimestampMonotonic={ended}"
        ))
    });
    for (user, opened, expected) in [
        ("erp", 20, Some("erp")),
        ("marie", 12, Some("erp")),
        ("marie", 20, Some("backup")),
        ("erp", 50, None),
    ] {
        let session = Unit::parse(&format!("USER={user}\nMONOTONIC={opened}"));
        let found = starter(&session, &units, |unit| format!("su - {}", unit.id()));
        assert_eq!(found.map(Unit::id), expected, "{user} at {opened}");
    }
}
