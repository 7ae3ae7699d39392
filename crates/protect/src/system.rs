//! A whole server as a system container. `docs/internals/systems.md` explains the design.

mod containers;
pub mod conversion;
mod dependents;
mod files;
pub(crate) mod firewall;
mod health;
mod journal;
pub(crate) mod network;
pub mod observation;
pub mod plan;
mod ports;
mod programs;
pub mod requirements;
pub mod runtime;
mod services;
mod sessions;
mod subject;
mod units;

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// In each replicated directory, this one has the files that the system sees.
const FILES: &str = "files";
/// Precedes the name of the module in those of its unit and its network namespace.
const PREFIX: &str = "sidekick-system-";

/// The system that a task is about.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct System {
    /// Its module.
    pub module: String,
    /// Its `<system>`.
    pub settings: module::System,
    /// The replicated directories.
    pub directories: Vec<PathBuf>,
}

impl System {
    /// `None` if the module has no `<system>`.
    pub fn of(module: &str, configuration: &module::Configuration) -> Option<System> {
        Some(System {
            module: module.to_owned(),
            settings: configuration.system.clone()?,
            directories: configuration.rfs.directories.clone(),
        })
    }

    /// The unit of the host that runs it.
    pub fn unit(&self) -> String {
        unit_of(&self.module)
    }

    /// Its root directory, as the host sees it.
    fn root(&self) -> PathBuf {
        self.settings.directory.join(FILES)
    }

    /// The command that runs `words` inside it.
    fn command(&self, words: &[String]) -> String {
        let exec = ["skcli", "module", "exec", &self.module, "--"].map(str::to_owned);
        module::shell_words(&[&exec, words].concat())
    }
}

fn unit_of(module: &str) -> String {
    format!("{PREFIX}{module}.service")
}

/// Whether this unit of a host runs a system.
pub(crate) fn is_unit(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The clock of the times that systemd shows.
fn monotonic() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// The wall-clock time of a past moment of [`monotonic`].
fn unix_s_of(moment: Duration) -> i64 {
    (chrono::Utc::now() - monotonic().saturating_sub(moment)).timestamp()
}

/// Where the absolute `path` of a system is, if `top` is its root directory.
fn below(top: &Path, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    top.join(path.strip_prefix("/").unwrap_or(path))
}
