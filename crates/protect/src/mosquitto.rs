//! Whether a Mosquitto saves each change. By default it keeps retained and queued messages in memory for half an hour.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::processes::Process;
use crate::tree;

const SAVING: [(&str, &str); 3] = [
    ("persistence", "true"),
    ("autosave_on_changes", "true"),
    ("autosave_interval", "1"),
];
/// Without a location, it saves to its working directory, to which it usually cannot write.
const LOCATION: (&str, &str) = ("persistence_location", "/var/lib/mosquitto/");
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A broker whose latest messages a failover would lose.
#[derive(Clone, Serialize, Deserialize)]
pub struct Unsaved {
    /// What is lost.
    pub why: String,
    /// The command that changes its settings.
    pub next: String,
}

/// Finds such a broker among `processes`.
pub(crate) fn unsaved<'a>(processes: impl IntoIterator<Item = &'a Process>) -> Option<Unsaved> {
    let mut brokers = processes.into_iter().filter(|it| it.name == "mosquitto");
    brokers.find_map(|broker| {
        let arguments = broker.arguments();
        let option = arguments
            .windows(2)
            .find(|it| ["-c", "--config-file"].contains(&it[0].as_str()));
        let file = option.map(|it| broker.link("cwd").unwrap_or_default().join(&it[1]));
        let missing = file.as_deref().map(missing_options);
        if missing.as_ref().is_some_and(Vec::is_empty) {
            return None;
        }
        let missing = missing.into_iter().flatten();
        let lines = String::from_iter(missing.map(|(name, value)| format!("\\n{name} {value}")));
        let unit = module::shell_words(&[&broker.unit]);
        let next = match file {
            Some(file) => {
                let file = module::shell_words(&[&file.to_string_lossy()]);
                format!("printf '{lines}\\n' >>{file} && systemctl kill -s HUP {unit}")
            }
            None => {
                format!("systemctl edit --full {unit}    # give it a configuration file with -c")
            }
        };
        let why = "Mosquitto does not save each retained or queued message".to_owned();
        Some(Unsaved { why, next })
    })
}

/// What `file` lacks to save each change.
fn missing_options(file: &Path) -> Vec<(&'static str, &'static str)> {
    let mut values = BTreeMap::new();
    for (name, value) in options(file) {
        // Only the main file can include others.
        match name.as_str() {
            "include_dir" => values.extend(
                included(Path::new(&value))
                    .iter()
                    .flat_map(|it| options(it)),
            ),
            _ => _ = values.insert(name, value),
        }
    }
    let missing = SAVING.into_iter().filter(|(name, value)| {
        let found = values.get(*name).map(String::as_str);
        found != Some(value) && found != Some("1")
    });
    let has_location = values.contains_key(LOCATION.0)
        || values
            .get("persistence_file")
            .is_some_and(|it| it.starts_with('/'));
    Vec::from_iter(missing.chain((!has_location).then_some(LOCATION)))
}

/// In the order in which Mosquitto loads them.
fn included(directory: &Path) -> Vec<PathBuf> {
    let mut files = tree::children(directory);
    files.retain(|it| tree::name(it).ends_with(".conf"));
    files.sort_by_key(|it| tree::name(it).to_lowercase());
    files
}

/// A file that cannot be read has none.
fn options(file: &Path) -> Vec<(String, String)> {
    let option = |line: &str| {
        let (name, value) = line.trim().split_once(char::is_whitespace)?;
        Some((name.to_owned(), value.trim().to_owned()))
    };
    tree::read_settings(file, FILE_BYTES_MAX)
        .lines()
        .filter_map(option)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_last_value_of_each_option_counts() {
        let each = "autosave_on_changes true\r\nautosave_interval  1\r\n";
        for (included, after, expected) in [
            ("", "", false),
            (each, "", true),
            ("", each, true),
            ("autosave_interval 1\n#autosave_on_changes true", "", false),
            (each, "autosave_interval 100", false),
            (each, "persistence false", false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let (main, others) = (
                directory.path().join("main"),
                directory.path().join("conf.d"),
            );
            tree::replace(&others.join("a.conf"), included.as_bytes()).unwrap();
            tree::replace(&others.join("b.conf.old"), b"persistence false").unwrap();
            let text = format!(
                "persistence true\npersistence_location /srv\ninclude_dir {}\n{after}",
                others.display()
            );
            fs::write(&main, text).unwrap();
            assert_eq!(
                missing_options(&main).is_empty(),
                expected,
                "{included} {after}"
            );
        }
    }

    #[test]
    fn persistence_needs_a_location() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(
            &file,
            "persistence true\nautosave_on_changes true\nautosave_interval 1",
        )
        .unwrap();
        assert_eq!(missing_options(file.path()), [LOCATION]);
    }
}
