//! The `[Service]` section of a unit as it is written. `systemctl show` omits some settings, and loses the quoting of commands.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::error::{Context as _, Result};
use crate::systemd::Unit;
use crate::tree;

/// The values of each setting, in order.
pub(crate) type Settings = BTreeMap<String, Vec<String>>;

/// Reads the unit file and its drop-ins, except those of Sidekick.
pub(crate) fn read(unit: &Unit) -> Result<Settings> {
    let mut text = String::new();
    for path in unit.list(&["FragmentPath", "DropInPaths"]) {
        if !tree::name(Path::new(&path)).starts_with("zz-sidekick") {
            let bytes = tree::unless_missing(fs::read(&path)).at("read", &path)?;
            text += &String::from_utf8_lossy(&bytes.unwrap_or_default());
            text += "\n\n";
        }
    }
    Ok(parse(&text))
}

/// See systemd.syntax(7).
pub(crate) fn parse(text: &str) -> Settings {
    let lines = text
        .lines()
        .map(|it| it.trim_start_matches('\u{feff}').trim())
        .filter(|it| !it.starts_with(['#', ';']));
    let (mut settings, mut is_service) = (Settings::new(), false);
    for line in Vec::from_iter(lines)
        .join("\n")
        .replace("\\\n", " ")
        .lines()
    {
        if line.starts_with('[') {
            is_service = line == "[Service]";
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_service) {
            match value.trim() {
                // An empty bounding set is the strictest one.
                "" if name.trim() != "CapabilityBoundingSet" => _ = settings.remove(name.trim()),
                value => settings
                    .entry(name.trim().to_owned())
                    .or_default()
                    .push(value.to_owned()),
            }
        }
    }
    settings
}

#[test]
fn lines_are_continued_and_lists_are_reset() {
    let text = "[Service]\r\nExecStart=old\nUser=a\n[Unit]\nGroup=b\n[Service]\nUser=\nExecStart=\nExecStart = new\\\n# remark\n  'x y'\n";
    assert_eq!(
        parse(text),
        [("ExecStart".to_owned(), vec!["new 'x y'".to_owned()])].into()
    );
}
