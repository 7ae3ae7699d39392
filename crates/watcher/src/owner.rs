//! Which application a process belongs to.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A process number is remembered for one to two of these periods. The kernel does not reuse it that soon.
const PERIOD: Duration = Duration::from_secs(2);
const REMEMBERED_MAX: usize = 4096;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Owner {
    /// A unit, a module or a container, and the user of the process.
    Application(Arc<str>, u32),
    /// The process had exited before any of its events was read.
    Unknown,
}

impl Owner {
    /// Whether its reads matter. A container reads only what it mounts.
    pub(crate) fn has_settings(&self) -> bool {
        matches!(self, Owner::Application(name, _) if !protect::connections::is_container(name))
    }
}

/// A program opens `/etc/ld.so.cache` long before it can write and exit. So a process that is gone is usually remembered.
pub(crate) struct Owners {
    recent: [HashMap<u32, Option<Owner>>; 2],
    since: Instant,
}

impl Owners {
    pub(crate) fn new(now: Instant) -> Owners {
        Owners {
            recent: Default::default(),
            since: now,
        }
    }

    /// `None` for a login session or a service of the server itself.
    pub(crate) fn of(&mut self, process: u32, now: Instant) -> Option<Owner> {
        if now - self.since > 2 * PERIOD {
            *self = Owners::new(now);
        } else if now - self.since > PERIOD || self.recent[0].len() >= REMEMBERED_MAX {
            (self.recent[1], self.since) = (std::mem::take(&mut self.recent[0]), now);
        }
        let Ok(groups) = fs::read_to_string(format!("/proc/{process}/cgroup")) else {
            let known = self.recent.iter().find_map(|it| it.get(&process));
            return known.cloned().unwrap_or(Some(Owner::Unknown));
        };
        let user = || fs::metadata(format!("/proc/{process}")).map_or(0, |it| it.uid());
        let owner = application(&groups).map(|it| Owner::Application(it.into(), user()));
        self.recent[0].insert(process, owner.clone());
        owner
    }
}

/// The application that has each socket, by its inode. `owner_of` names one, given the text of the file `cgroup` of a process.
pub(crate) fn of_sockets(owner_of: impl Fn(&str) -> Option<String>) -> HashMap<u64, String> {
    let mut owners = HashMap::new();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    // The newest processes come first, because theirs are the short connections.
    let mut processes = Vec::from_iter(
        processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()),
    );
    processes.reverse();
    for process in processes {
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
        let Some(owner) = owner_of(&groups) else {
            continue;
        };
        let descriptors = open_files::descriptors(process).unwrap_or_default();
        let sockets = descriptors
            .iter()
            .filter_map(|descriptor| descriptor.socket());
        owners.extend(sockets.map(|inode| (inode, owner.clone())));
    }
    owners
}

/// The ID of the container with this control group, for the drivers `systemd` and `cgroupfs`.
fn container<'a>(names: &[&'a str]) -> Option<&'a str> {
    let name = match names {
        ["docker" | "libpod_parent", name, ..] | [name, ..] => name.trim_end_matches(".scope"),
        [] => return None,
    };
    let id = name
        .trim_start_matches("docker-")
        .trim_start_matches("libpod-");
    (id.len() == 64 && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
}

pub(crate) fn application(groups: &str) -> Option<String> {
    let path = groups.lines().find_map(|it| it.strip_prefix("0::/"))?;
    let names = Vec::from_iter(path.split('/').filter(|it| !it.ends_with(".slice")));
    let is_of_daemon = |name: &str| {
        name.strip_prefix("sidekick-")
            .is_some_and(|it| it.bytes().all(|it| it.is_ascii_hexdigit()))
    };
    if let Some(pair) = names.windows(2).find(|it| is_of_daemon(it[0])) {
        return Some(pair.join("/"));
    }
    if let Some(id) = container(&names) {
        return Some(protect::connections::of_container(id));
    }
    let unit = names.first()?.trim_start_matches('_');
    let stem = unit
        .strip_suffix(".service")
        .filter(|it| !it.starts_with("run-") && !module::is_system_unit(unit))?;
    // A socket with `Accept=yes` starts an instance for each connection.
    let is_connection = |it: &str| {
        it.starts_with(|it: char| it.is_ascii_digit())
            && (it.contains(':')
                || it.matches('-').count() > 1 && !it.contains(char::is_alphabetic))
    };
    Some(match stem.split_once('@') {
        Some((template, instance)) if is_connection(instance) => format!("{template}@.service"),
        _ => unit.to_owned(),
    })
}

#[test]
fn control_groups_name_their_application() {
    let id = "0f".repeat(32);
    for group in [
        "system.slice/docker-ID.scope",
        "docker/ID",
        "machine.slice/libpod-ID.scope/container",
    ] {
        let found = application(&format!("0::/{}", group.replace("ID", &id)));
        assert_eq!(found, Some(protect::connections::of_container(&id)));
    }
    assert_eq!(
        application(&format!("0::/machine.slice/libpod-conmon-{id}.scope")),
        None
    );
    for (group, expected) in [
        ("system.slice/shop.service/workers", Some("shop.service")),
        (
            "system.slice/system-pg.slice/pg@17-main.service",
            Some("pg@17-main.service"),
        ),
        (
            "system.slice/tick@3-10.0.0.1:80-10.0.0.2:4711.service",
            Some("tick@.service"),
        ),
        (
            "system.slice/sidekick.service/sidekick-0af3/web/run-1",
            Some("sidekick-0af3/web"),
        ),
        ("system.slice/sidekick.service", None),
        ("system.slice/cron.service", None),
        ("user.slice/user-0.slice/session-4.scope", None),
    ] {
        assert_eq!(
            application(&format!("0::/{group}\n")).as_deref(),
            expected,
            "{group}"
        );
    }
}
