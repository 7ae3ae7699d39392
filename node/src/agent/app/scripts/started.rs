//! Records that the application may run outside the module's cgroup, and that no stop script has succeeded since its start.
//!
//! Only the stop script stops a unit of systemd or a container. While the mark is set on a server that is not primary, the script is
//! run again at each opportunity, and the status has the alert `stop_failed`. The mark outlasts the daemon, but not a reboot.

use std::fs;
use std::io;
use std::path::PathBuf;

/// An empty file in the run directory. `None`: the module needs none.
#[derive(Clone, Default)]
pub(super) struct StartedMark(pub(super) Option<PathBuf>);

impl StartedMark {
    pub(super) fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(|path| path.exists())
    }

    /// A failure is only logged, because it must not hold up a takeover.
    pub(super) fn set(&self) {
        if let Some(path) = &self.0
            && let Err(error) = fs::write(path, "")
        {
            tracing::warn!(%error, "if this daemon is killed, the next one will not run stop_prim");
        }
    }

    pub(super) fn clear(&self) {
        if let Some(path) = &self.0
            && let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "the next daemon will run stop_prim once more");
        }
    }
}
