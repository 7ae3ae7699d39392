//! `<compose>`: the containers of Compose projects.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Replication;
use super::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;

const NAME_BYTES_MAX: usize = 200;

/// `<compose>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compose {
    /// What runs the containers.
    pub engine: Engine,
    /// The names of the projects.
    pub projects: BTreeSet<String>,
    /// The replicated directory that holds the definitions of the containers.
    pub directory: PathBuf,
}

/// `engine` of `<compose>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// Docker Engine.
    Docker,
    /// Podman, as root.
    Podman,
}

impl Engine {
    /// In the order in which a project is searched.
    pub const ALL: [Engine; 2] = [Engine::Docker, Engine::Podman];

    /// The name of its program.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Engine::Docker => "docker",
            Engine::Podman => "podman",
        }
    }
}

impl Compose {
    /// `protect` creates a directory in it for each module.
    pub const RECORDS: &str = "/var/lib/sidekick-containers";
    /// Compose reads these once they exist.
    pub const IMPLICIT_FILES: [&str; 5] = [
        ".env",
        "compose.override.yaml",
        "compose.override.yml",
        "docker-compose.override.yaml",
        "docker-compose.override.yml",
    ];

    /// Whether `path` is, or is in, a volume of an engine.
    #[must_use]
    pub fn is_in_volume(path: &Path) -> bool {
        path.ancestors().any(|it| {
            it.ends_with("_data")
                && it
                    .ancestors()
                    .nth(2)
                    .is_some_and(|it| it.ends_with("volumes"))
        })
    }

    /// Whether `protect` adds `path` for any project.
    #[must_use]
    pub fn implies(path: &Path) -> bool {
        path.starts_with(Compose::RECORDS)
            || Compose::is_in_volume(path)
            || Compose::IMPLICIT_FILES.iter().any(|it| path.ends_with(it))
    }

    pub(super) fn read(
        element: &Element,
        rfs: &Replication,
        reading: &Reading,
    ) -> Result<Compose, ConfigError> {
        reading.attributes(element, &["engine", "projects", "dir"])?;
        reading.childless(element)?;
        let engine = match reading
            .needed(element, "engine")?
            .word(&["docker", "podman"])?
        {
            "docker" => Engine::Docker,
            _ => Engine::Podman,
        };
        let names = reading.needed(element, "projects")?;
        let projects = BTreeSet::from_iter(names.text.split_whitespace().map(str::to_owned));
        if projects.is_empty() || !projects.iter().all(|it| Compose::is_name(it)) {
            return Err(names.wrong("the names of Compose projects, separated by spaces"));
        }
        let named = reading.needed(element, "dir")?;
        let directory = PathBuf::from(&named.text);
        if !rfs.directories.contains(&directory) {
            return Err(named.wrong("a <replicated> directory of this module"));
        }
        Ok(Compose {
            engine,
            projects,
            directory,
        })
    }

    /// Whether Compose accepts `text` as the name of a project.
    #[must_use]
    pub fn is_name(text: &str) -> bool {
        text.len() <= NAME_BYTES_MAX
            && text.starts_with(|it: char| it.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
    }

    /// The value of `projects`.
    #[must_use]
    pub fn names(&self) -> String {
        Vec::from_iter(self.projects.iter().cloned()).join(" ")
    }
}

#[test]
fn projects_need_plain_names_and_a_replicated_record() {
    let read = |attributes| {
        let text = format!(
            "<safe><service mode='mirror'><rfs><replicated dir='/srv/a'/></rfs><compose engine='podman' {attributes}/></service></safe>"
        );
        Some(crate::Configuration::parse(&text).ok()?.0.compose?.names())
    };
    assert_eq!(
        read("projects='shop  proxy' dir='/srv/a'").unwrap(),
        "proxy shop"
    );
    for wrong in [
        "projects=' ' dir='/srv/a'",
        "projects='a;b' dir='/srv/a'",
        "projects='-a' dir='/srv/a'",
        "projects='a' dir='/srv/b'",
    ] {
        assert_eq!(read(wrong), None, "{wrong}");
    }
}
