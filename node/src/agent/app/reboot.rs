//! `automatic_reboot`: asks the system for a reboot, after the module has stopped in order and handed its role over.

use std::path::{Path, PathBuf};
use std::time::Duration;

use systemd::Systemd;
use tokio::task::{JoinHandle, JoinSet};

/// The module starts again when the system has not ended the daemon within this time.
const REBOOTS_WITHIN: Duration = Duration::from_secs(300);

/// The way from a rule to a reboot.
#[derive(Default)]
pub(crate) enum Reboot {
    /// No rule wants one.
    #[default]
    Unwanted,
    /// The module stops. The task says whether the count of reboots is durable.
    Stopping(JoinHandle<bool>),
    /// The module ends its stop, but no reboot follows, for this reason.
    CalledOff(&'static str),
    /// The task ends only when the server does not reboot, and says why.
    Asked(JoinSet<String>),
}

impl Reboot {
    /// True while the module must stop, or stay stopped.
    pub(crate) fn is_wanted(&self) -> bool {
        !matches!(self, Reboot::Unwanted)
    }

    /// Calls the reboot off, unless the system has been asked already.
    pub(super) fn call_off(&mut self, why: &'static str) {
        if matches!(self, Reboot::Stopping(_)) {
            *self = Reboot::CalledOff(why);
        }
    }

    /// Call it at each look while nothing of the module runs. Returns the reason when the server will not reboot.
    pub(super) fn on_stopped(&mut self, root: &Path) -> Option<String> {
        let mut task = match std::mem::take(self) {
            Reboot::Unwanted => return None,
            Reboot::CalledOff(why) => return Some(why.to_owned()),
            Reboot::Stopping(counted) => JoinSet::from_iter([reboot(root.to_owned(), counted)]),
            Reboot::Asked(task) => task,
        };
        let Some(ended) = task.try_join_next() else {
            *self = Reboot::Asked(task);
            return None;
        };
        Some(ended.unwrap_or_else(|error| error.to_string()))
    }
}

/// Returns why the server has not rebooted.
async fn reboot(root: PathBuf, counted: JoinHandle<bool>) -> String {
    let refused = async {
        if !counted.await.unwrap_or(false) {
            return "the count of reboots cannot be saved".to_owned();
        }
        match Systemd::of(&root).command("reboot").await {
            Ok(()) => std::future::pending().await,
            Err(why) => why.to_string(),
        }
    };
    let refused = tokio::time::timeout(REBOOTS_WITHIN, refused).await;
    refused.unwrap_or_else(|_| format!("nothing has happened within {REBOOTS_WITHIN:?}"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Goal: the system is not asked for a reboot that nobody has counted, and after its refusal the module may start again.
    #[tokio::test]
    async fn a_reboot_that_does_not_happen_says_why() {
        let root = tempfile::tempdir().unwrap();
        let stand_in = root.path().join("bin/systemctl");
        fs::create_dir(root.path().join("bin")).unwrap();
        fs::write(
            &stand_in,
            "#!/bin/sh\necho \"$1 is inhibited\" >&2; exit 1\n",
        )
        .unwrap();
        fs::set_permissions(&stand_in, fs::Permissions::from_mode(0o755)).unwrap();
        for (is_counted, expected) in [(false, "cannot be saved"), (true, "reboot is inhibited")] {
            let mut reboot = Reboot::Stopping(tokio::spawn(async move { is_counted }));
            let why = loop {
                assert!(reboot.is_wanted());
                match reboot.on_stopped(root.path()) {
                    Some(why) => break why,
                    None => tokio::task::yield_now().await,
                }
            };
            assert!(why.ends_with(expected) && !reboot.is_wanted(), "{why}");
        }
    }

    #[tokio::test]
    async fn regression_a_reboot_is_called_off_while_the_module_stops() {
        let root = tempfile::tempdir().unwrap();
        let mut reboot = Reboot::Stopping(tokio::spawn(async { true }));
        reboot.call_off("off");
        assert_eq!(reboot.on_stopped(root.path()).as_deref(), Some("off"));
        reboot.call_off("off");
        assert!(!reboot.is_wanted());
    }
}
