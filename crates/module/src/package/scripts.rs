//! Notices on the files in `bin/`: scripts that this module never runs, and traps for other scripts.

use super::entry::{PackageEntry, utf16_text};
use super::start::{self, Start};
use crate::configuration::{Configuration, Mode};
use crate::notice::Notice;
use crate::position::Position;

/// The scripts that run when a person asks for their output.
pub const ASKED_SCRIPTS: [&str; 3] = ["state", "level", "confcheck"];
/// The scripts of `<rfs scripts="on">`: both copies are in sync, only one is, this copy has failed.
pub const REPLICATION_SCRIPTS: [&str; 3] = ["_rfs_in_sync", "_rfs_out_of_sync", "_rfs_failed"];

/// A notice for each file that will not work as its author may expect.
pub(super) fn notices(entries: &[PackageEntry], configuration: &Configuration) -> Vec<Notice> {
    let at = configuration
        .user
        .as_ref()
        .map_or(Position { line: 1, column: 1 }, |user| user.at);
    let mut texts = Vec::new();
    for entry in entries.iter().filter(|entry| entry.content().is_some()) {
        let Some(name) = entry.name.strip_prefix("bin/") else {
            continue;
        };
        if let Some(because) = why_never(name, configuration) {
            texts.push(format!("bin/{name} is never run: {because}"));
        }
        if entry.is_made_runnable() {
            texts.push(format!(
                "bin/{name} was saved on Windows: it is unpacked with Unix line endings"
            ));
        }
        if entry
            .unpacked()
            .is_some_and(|content| utf16_text(&content).is_some())
        {
            texts.push(format!("bin/{name} is in UTF-16 and does not start with #!, so it is not converted and no shell can read it; save it as UTF-8"));
        }
        if entry.has_windows_lines() {
            texts.push(format!(
                "bin/{name} has Windows line endings and does not start with #!, so it is not converted: a script that reads it fails; save it with Unix line endings"
            ));
        }
    }
    let has_start = entries
        .iter()
        .any(|entry| matches!(entry.name.as_str(), "bin/start_prim" | "bin/start_both"));
    if configuration.user.is_none() && has_start {
        texts.push("the scripts in bin/ are not run, because the configuration has no <user/> within <service>".to_owned());
    }
    if start::of(entries, configuration) == Start::Outside {
        texts.push("bin/start_prim starts a unit, a container or a virtual machine, which fencing cannot freeze: without <rfs> it may run on both servers at the same time; list the unit in <systemd>, or let the script run the program itself, in the background".to_owned());
    }
    texts.into_iter().map(|text| Notice { at, text }).collect()
}

fn why_never(name: &str, configuration: &Configuration) -> Option<&'static str> {
    let is_of_role = matches!(
        name.split_once('_'),
        Some(("start" | "stop", "prim" | "second" | "sec"))
    );
    if is_of_role && configuration.mode != Mode::Mirror {
        return Some(
            "only a mirror module has a primary and a secondary; this one runs bin/start_both and bin/stop_both",
        );
    }
    if REPLICATION_SCRIPTS.contains(&name) {
        return (!configuration.rfs.calls_scripts)
            .then_some("the configuration does not enable it; set scripts=\"on\" in <rfs>");
    }
    name.starts_with("_rfs_").then_some(
        "replication has no such event; it calls _rfs_in_sync, _rfs_out_of_sync and _rfs_failed",
    )
}
