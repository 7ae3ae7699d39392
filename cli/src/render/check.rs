//! Results of `module check` and `module pack`, for people.

mod watching;

use super::time;
use api::plan::{Line, Plan};
use module::{AckMode, Configuration, Group, Mode, Notice, Replication, VirtualAddress};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A configuration or package without a fault.
pub(crate) struct Checked {
    /// The configuration file, whose lines the notices name.
    pub(crate) file: PathBuf,
    pub(crate) configuration: Configuration,
    pub(crate) notices: Vec<Notice>,
    /// The scripts of a package; `None` for a configuration file alone.
    pub(crate) scripts: Option<Vec<String>>,
}

/// A package that `module pack` wrote, or would write.
pub(crate) struct Packed<'a> {
    pub(crate) file: &'a Path,
    pub(crate) bytes: usize,
    pub(crate) hash: &'a [u8; 32],
}

pub(crate) fn checked(file: &Path, checked: &Checked) -> String {
    let configuration = &checked.configuration;
    let mut text = format!("{} is valid\n", file.display());
    let mut line = |name: &str, value: String| text.push_str(&format!("  {name:<13}{value}\n"));
    line("mode", configuration.mode.word().to_owned());
    for directory in &configuration.rfs.directories {
        line("replicated", directory.display().to_string());
        if let Some(local) = configuration.rfs.not_replicated.get(directory) {
            line("  except", local.words().join("  "));
        }
    }
    if configuration.rfs.is_left_out {
        line("replicated", "nothing: there is no <rfs>".to_owned());
    } else if configuration.mode == Mode::Mirror {
        for (name, value) in acknowledgement(&configuration.rfs) {
            line(name, value.to_owned());
        }
    }
    if let Some(server) = &configuration.service.default_primary {
        line(
            "primary",
            format!("{server}, whenever its copy is in sync (defaultprim)"),
        );
    }
    if configuration.service.last_primary_returns {
        line(
            "primary",
            "the former one after a stop or failure, once it is in sync again (defaultprim)"
                .to_owned(),
        );
    }
    if let Some(group) = &configuration.service.exclusive {
        line(
            "exclusive",
            format!("a server runs at most one module of the group {group}"),
        );
    }
    if configuration.service.reboots {
        line(
            "reboots",
            "the server, when a rule triggers stopstart (automatic_reboot)".to_owned(),
        );
    }
    for (class, resources) in &configuration.watching.classes {
        let names: Vec<String> = resources.iter().map(ToString::to_string).collect();
        line(
            "class",
            format!(
                "{}: watched only after skcli module errd enable {class}",
                names.join(", ")
            ),
        );
    }
    for address in &configuration.virtual_addresses {
        line("address", virtual_address(address));
    }
    if let Some(balancing) = &configuration.balancing {
        line("delivery", balancing.delivery.to_string());
        for group in &balancing.groups {
            for rule in &group.rules {
                line("shares", format!("{rule}, {}", weights(group)));
            }
        }
    }
    if let Some(guest) = &configuration.guest {
        line(
            "guest",
            format!(
                "{}, move={}",
                guest.name,
                format!("{:?}", guest.method).to_lowercase()
            ),
        );
    }
    if let Some(compose) = &configuration.compose {
        line(
            "projects",
            format!("{}, in {}", compose.names(), compose.engine.name()),
        );
    }
    if let Some(system) = &configuration.system {
        line("system", system.directory.display().to_string());
    }
    if !configuration.units.is_empty() {
        line("units", configuration.units.names.join(" "));
    }
    for path in &configuration.matching.files {
        line("compares", path.display().to_string());
    }
    match &configuration.user {
        Some(user) => {
            if let Some(scripts) = &checked.scripts {
                line("scripts", scripts.join(" "));
            }
            line(
                "timeouts",
                format!(
                    "start {}, stop {}, forced stop {}",
                    seconds(user.start_timeout),
                    seconds(user.nice_stop_timeout),
                    seconds(user.force_stop_timeout)
                ),
            );
            if !user.variables.is_empty() {
                let names: Vec<&str> = user.variables.keys().map(String::as_str).collect();
                line("variables", names.join(" "));
            }
        }
        None => line("scripts", "none run: there is no <user>".to_owned()),
    }
    for checker in &configuration.watching.checkers {
        line("watches", watching::checker(checker));
    }
    for rule in &configuration.watching.rules {
        line("rule", watching::rule(rule));
    }
    for notice in &checked.notices {
        let (at, file) = (notice.at, checked.file.display());
        text.push_str(&format!(
            "notice: {file}:{}:{}: {}\n",
            at.line, at.column, notice.text
        ));
    }
    configuration.names.shown(text)
}

fn weights(group: &Group) -> String {
    if group.powers.is_empty() {
        return "equal weights".to_owned();
    }
    let powers = group
        .powers
        .iter()
        .map(|(server, power)| format!("{server} {power}"));
    format!("weights {}", powers.collect::<Vec<_>>().join(", "))
}

fn acknowledgement(rfs: &Replication) -> Vec<(&'static str, &'static str)> {
    let when = match rfs.ack {
        AckMode::Disk => "when it is on the disks of both servers (async=\"none\")",
        AckMode::Receipt => "when the secondary has received it (async=\"second\")",
        AckMode::Semisync => {
            "when the secondary has received it, even for a sync (async=\"semisync\")"
        }
    };
    let mut lines = vec![("acknowledges", when)];
    if rfs.tuning.queues_changes {
        lines.push(("  except", "changes that are not synced: a failover may lose the last 0.2 s of them (cache=\"writebehind\")"));
    }
    if rfs.tuning.gathers_writes {
        lines.push(("  except", "writes to a file that is neither synced nor closed: a failover may lose them (cache=\"writeback\")"));
    }
    if rfs.ack == AckMode::Receipt {
        lines.push(("  faster", "a sync still waits for both disks; with async=\"semisync\" it waits only for the primary's, as in SafeKit"));
    }
    lines
}

fn virtual_address(address: &VirtualAddress) -> String {
    match &address.interface {
        Some(interface) => format!("{} on {interface}", address.addr),
        None => format!("{} on the interface of its subnet", address.addr),
    }
}

fn seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f64())
}

pub(crate) fn packed(packed: &Packed<'_>) -> String {
    let Packed { file, bytes, hash } = packed;
    let size = time::bytes(*bytes as u64);
    format!("{}: {size}\npackage {}\n", file.display(), hex(hash))
}

/// The plan of `module pack --dry-run`, and its risk.
pub(crate) fn pack_plan(packed: &Packed<'_>, replaces_file: bool) -> Vec<String> {
    let Packed { file, bytes, hash } = packed;
    let (file, size) = (file.display(), time::bytes(*bytes as u64));
    let risk = if replaces_file {
        Line::risk(format!("{file} exists and will be replaced"))
    } else {
        Line::no_risk()
    };
    let plan = Line::step(format!("{file} with {size}, package {}", hex(hash)));
    Plan::from_iter([plan, risk]).printed()
}

pub(super) fn hex(hash: &[u8; 32]) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}
