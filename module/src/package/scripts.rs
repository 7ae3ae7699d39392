//! Notices on the files in `bin/`: scripts of SafeKit that Sidekick never runs, and traps for other scripts.

use super::entry::PackageEntry;
use crate::configuration::{Configuration, Mode};
use crate::notice::Notice;
use crate::position::Position;

const NOT_CONFIGURED: &str = "skcli module check knows the rules of the language alone; what a server needs belongs into bin/postconfig, which runs before the module first starts there with the package";

/// Scripts of SafeKit that are never run, each with the reason and the alternative.
const NEVER_RUN: &[(&str, &str)] = &[
    ("confcheck", NOT_CONFIGURED),
    (
        "state",
        "skcli module state has no lines of its own from a module; what a script prints is in skcli module log",
    ),
    (
        "level",
        "skcli has no lines of its own from a module; what a script prints is in skcli module log",
    ),
];
const REPLICATION: &str = "_rfs_";
const REPLICATION_SILENT: &str =
    "replication calls no scripts; a resynchronisation is shown by skcli module state";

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
        if let Some(because) = why_never(name, configuration.mode) {
            texts.push(format!("bin/{name} is never run: {because}"));
        }
        if entry.is_made_runnable() {
            texts.push(format!(
                "bin/{name} was saved on Windows: it is unpacked with the line ends of Unix"
            ));
        }
        if entry.has_windows_lines() {
            texts.push(format!(
                "bin/{name} has the line ends of Windows and does not begin with #!, so it stays as it is: a script that reads it fails; save it with the line ends of Unix"
            ));
        }
    }
    let has_start = entries
        .iter()
        .any(|entry| matches!(entry.name.as_str(), "bin/start_prim" | "bin/start_both"));
    if configuration.user.is_none() && has_start {
        texts.push("the scripts in bin/ are not run, because the configuration has no <user/> within <service>".to_owned());
    }
    texts.into_iter().map(|text| Notice { at, text }).collect()
}

fn why_never(name: &str, mode: Mode) -> Option<&'static str> {
    let is_of_role = matches!(
        name.split_once('_'),
        Some(("start" | "stop", "prim" | "second" | "sec"))
    );
    if is_of_role && mode != Mode::Mirror {
        return Some(
            "only a mirror module has a primary and a secondary; this one runs bin/start_both and bin/stop_both",
        );
    }
    if name.starts_with(REPLICATION) {
        return Some(REPLICATION_SILENT);
    }
    let found = NEVER_RUN.iter().find(|(script, _)| *script == name);
    found.map(|(_, because)| *because)
}
