//! Records that the application may run outside the module's cgroup, and that no stop script has succeeded since its start.
//!
//! Only the stop script stops a unit of systemd or a container. While the mark is set on a server that is not primary, the script is
//! run again at each opportunity, and the status has the alert `stop_failed`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// `None`: the module needs no mark.
#[derive(Clone, Default)]
pub(super) struct StartedMark(Option<Files>);

/// The mark is set if one of these empty files exists.
#[derive(Clone)]
struct Files {
    until_reboot: PathBuf,
    across_reboot: PathBuf,
}

impl StartedMark {
    pub(super) fn new(run_directory: &Path, module_directory: &Path, module: &str) -> Self {
        Self(Some(Files {
            until_reboot: run_directory.join(format!("started-{module}")),
            across_reboot: module_directory.join("started"),
        }))
    }

    fn existing(&self) -> impl Iterator<Item = &PathBuf> {
        let files = self.0.iter();
        files
            .flat_map(|files| [&files.until_reboot, &files.across_reboot])
            .filter(|path| path.exists())
    }

    pub(super) fn is_set(&self) -> bool {
        self.existing().next().is_some()
    }

    /// A failure is only logged, because it must not hold up a takeover.
    pub(super) fn set(&self) {
        if let Some(files) = &self.0
            && let Err(error) = fs::write(&files.until_reboot, "")
        {
            tracing::warn!(%error, "if this daemon is killed, the next one will not run stop_prim");
        }
    }

    /// For an application that runs only under a manager, which may start it again at boot. The stop script of any other one could signal
    /// an unrelated process after a reboot, from a stale PID file.
    pub(super) async fn set_across_reboot(&self) {
        let Some(files) = self.0.clone() else {
            return;
        };
        let create = move || store::StateFile::new(files.across_reboot).write("");
        let created = tokio::task::spawn_blocking(create).await;
        if let Err(error) = created.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(%error, "stop_prim will not run after a reboot");
        }
    }

    pub(super) fn clear(&self) {
        for path in self.existing() {
            if let Err(error) = fs::remove_file(path) {
                tracing::warn!(%error, "the next daemon will run stop_prim once more");
            }
        }
    }
}
