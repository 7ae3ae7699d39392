//! `checktime` of `<rfs>`: a replicated directory answers `statfs`, which the kernel never answers from a cache.
//!
//! A child process asks, because a daemon that waits for its own mount could not even be killed.

use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};

/// How often a look that waits asks whether this server may still serve.
const RIGHT_ASKED_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Mount {
    path: PathBuf,
    programs: Arc<dyn Programs>,
}

impl Mount {
    pub(super) fn new(path: &Path, programs: Arc<dyn Programs>) -> Mount {
        Mount {
            path: path.to_owned(),
            programs,
        }
    }

    fn ask(&self) -> io::Result<Child> {
        Command::new("stat")
            .args(["-f", "--"])
            .arg(&self.path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
    }

    fn check_right(&self) -> Result<(), Fault> {
        let waits = || Fault::Unclear(format!("{} waits for a lease", self.path.display()));
        self.programs.may_serve().then_some(()).ok_or_else(waits)
    }
}

#[async_trait]
impl Look for Mount {
    async fn look(&self) -> Found {
        let failed = |error| Fault::Unclear(format!("stat cannot run: {error}"));
        self.check_right()?;
        let mut child = self.ask().map_err(failed)?;
        let status = loop {
            match tokio::time::timeout(RIGHT_ASKED_EVERY, child.wait()).await {
                Ok(status) => break status.map_err(failed)?,
                Err(_) => self.check_right()?,
            }
        };
        let name = self.path.display();
        if !status.success() {
            // The mirror itself reports a disk that fails and a mount that is lost.
            return Err(Fault::Unclear(format!(
                "stat -f {name} failed with {status}"
            )));
        }
        Ok(format!("{name} responds"))
    }

    fn silence(&self) -> Fault {
        let down = || Fault::Down(format!("{} does not respond", self.path.display()));
        self.check_right().err().unwrap_or_else(down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    struct Leased(bool);

    #[async_trait]
    impl Programs for Leased {
        async fn run(&self, _: &str, _: &[&str]) -> Result<String, String> {
            unreachable!()
        }

        async fn is_module_up(&self, _: &str, _: Option<&str>) -> Result<bool, String> {
            unreachable!()
        }

        fn other_owner(&self, _: IpAddr) -> Option<String> {
            None
        }

        fn may_serve(&self) -> bool {
            self.0
        }
    }

    #[tokio::test]
    async fn silence_without_a_lease_is_no_failure() {
        let directory = tempfile::tempdir().unwrap();
        let [with, without] =
            [true, false].map(|has| Mount::new(directory.path(), Arc::new(Leased(has))));
        assert!(with.look().await.is_ok());
        assert!(matches!(with.silence(), Fault::Down(_)));
        assert!(matches!(without.look().await, Err(Fault::Unclear(_))));
        assert!(matches!(without.silence(), Fault::Unclear(_)));
    }
}
