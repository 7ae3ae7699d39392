//! The configuration of a module, for people.

use super::table::table;
use super::time::{self, moment};
use api::v1::{ConfigurationReply, ConfigurationVersion};
use module::Package;
use std::path::Path;

/// Shows the files below `conf/` in full, because operators edit these, and only the names of the others.
pub(crate) fn shown(name: &str, reply: &ConfigurationReply, package: &Package) -> String {
    let mut text = match reply.versions.first() {
        Some(version) => format!(
            "module {name}, version {}{}\n",
            label(version),
            since(version)
        ),
        None => format!("module {name}\n"),
    };
    for (file, bytes) in package.files() {
        if file.starts_with("conf/") {
            let content = module::text_of(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes));
            text.push_str(&format!("\n{file}:\n{}\n", content.trim_end()));
        }
    }
    text.push('\n');
    for (file, bytes) in package
        .files()
        .filter(|(file, _)| !file.starts_with("conf/"))
    {
        text.push_str(&format!("{file}, {}\n", time::bytes(bytes.len() as u64)));
    }
    text + &format!(
        "to change it: skcli module config {name} --export DIRECTORY, edit, skcli module config {name} DIRECTORY\n"
    )
}

/// What `--restore` takes.
fn label(version: &ConfigurationVersion) -> String {
    format!("v{}", version.number)
}

fn since(version: &ConfigurationVersion) -> String {
    if version.at_unix_ms == 0 {
        return String::new();
    }
    format!(
        " since {}, by {}",
        moment(version.at_unix_ms),
        version.author
    )
}

pub(crate) fn versions(name: &str, reply: &ConfigurationReply) -> String {
    let rows = reply
        .versions
        .iter()
        .enumerate()
        .map(|(position, version)| {
            let since = match version.at_unix_ms {
                0 => "unknown".to_owned(),
                at => moment(at),
            };
            let state = if position == 0 { "active" } else { "" };
            let package = version.package_hash.chars().take(12).collect();
            vec![
                label(version),
                since,
                version.author.clone(),
                package,
                state.to_owned(),
            ]
        });
    table(&["VERSION", "SINCE", "BY", "PACKAGE", ""], rows.collect())
        + &format!("to roll back: skcli module config {name} --restore VERSION\n")
}

pub(crate) fn exported(name: &str, to: &Path) -> String {
    let to = to.display();
    let quoted = crate::platform::shell_words(&[to.to_string()]);
    format!(
        "the files are in {to}\nnext, after you edit them: skcli module config {name} {quoted}\n"
    )
}
