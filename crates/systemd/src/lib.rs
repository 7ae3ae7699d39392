//! The client of systemd. It runs `systemctl`, and a query that fails is an error, never an empty result.
//!
//! Dropping a future ends `systemctl`, but not the job that it has queued.

mod unit;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use program::Error;
use program::Program;
pub use unit::{Unit, is_among, stop_order};

/// That of `systemctl` for a D-Bus call is 25 s, but it waits longer for its connection.
const QUERY_DEADLINE: Duration = Duration::from_secs(30);
const NO_UNITS: &[&str] = &[];

/// The result of a call.
pub type Result<T> = std::result::Result<T, Error>;

/// The systemd below a root directory. A daemon with another root than `/` does not own the machine, so `PATH` is not searched.
#[derive(Clone, Debug)]
pub struct Systemd {
    root: PathBuf,
    deadline: Option<Duration>,
}

impl Systemd {
    /// Its queries time out after 30 s. Jobs have the timeouts of their units.
    pub fn of(root: impl AsRef<Path>) -> Systemd {
        Systemd {
            root: root.as_ref().to_owned(),
            deadline: None,
        }
    }

    /// The same with this deadline for each call.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Systemd {
        Systemd {
            deadline: Some(deadline),
            ..self.clone()
        }
    }

    /// False on a system that was not booted with systemd, as by sd_booted(3).
    pub fn is_booted(&self) -> bool {
        self.root.join("run/systemd/system").exists()
    }

    /// True if systemd reports that the server is shutting down.
    pub async fn is_shutting_down(&self) -> bool {
        let shown = self.query("--property=SystemState", NO_UNITS).await;
        shown.is_ok_and(|it| Unit::parse(&it).get("SystemState") == "stopping")
    }

    /// The properties of `units`, which may be patterns.
    pub async fn show(&self, units: &[impl AsRef<str>]) -> Result<Vec<Unit>> {
        if units.is_empty() {
            return Ok(Vec::new());
        }
        let text = self.query(unit::PROPERTIES, units).await?;
        let units = text.split("\n\n").map(Unit::parse);
        Ok(units.filter(|it| !it.id().is_empty()).collect())
    }

    /// The real names of those `units` for which `holds` is true. Without systemd there are none.
    pub async fn select(
        &self,
        units: &[impl AsRef<str>],
        holds: impl Fn(&Unit) -> bool,
    ) -> Result<Vec<String>> {
        let units = self
            .show(if self.is_booted() { units } else { &[] })
            .await?;
        let mut names =
            Vec::from_iter(units.into_iter().filter(holds).map(|it| it.id().to_owned()));
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// How often `unit` has failed within the last `period`, up to `limit`. Only the journal knows that once the unit runs again.
    pub async fn count_failures(
        &self,
        unit: &str,
        period: Duration,
        limit: usize,
    ) -> Result<usize> {
        // SD_MESSAGE_UNIT_FAILURE_RESULT
        const FAILED: &str = "MESSAGE_ID=d9b373ed55a64feb8242e02dbe79a49c";
        let (since, lines, unit) = (
            format!("--since=-{}s", period.as_secs()),
            format!("--lines={limit}"),
            format!("UNIT={unit}"),
        );
        let arguments = [
            "--quiet",
            "--output=cat",
            &since,
            &lines,
            "_PID=1",
            FAILED,
            &unit,
        ];
        Ok(self
            .within(QUERY_DEADLINE)
            .run("journalctl", &arguments, NO_UNITS)
            .await?
            .lines()
            .count())
    }

    /// Stops `units` and no other. Dependent units would not be started again, and during a shutdown they may wait for the daemon.
    pub async fn stop(&self, units: &[impl AsRef<str>]) -> Result<()> {
        self.control(&["stop", "--job-mode=ignore-dependencies"], units)
            .await
    }

    /// A command without units, such as `reboot`.
    pub async fn command(&self, verb: &str) -> Result<()> {
        self.control(&[verb], NO_UNITS).await
    }

    /// `systemctl ARGUMENTS -- UNITS`, where `NAME@.service` stands for all instances.
    pub async fn control(&self, arguments: &[&str], units: &[impl AsRef<str>]) -> Result<()> {
        self.run("systemctl", arguments, units).await.map(drop)
    }

    /// `systemd-run ARGUMENTS`.
    pub async fn run_transient(&self, arguments: &[&str]) -> Result<()> {
        self.run("systemd-run", arguments, NO_UNITS).await.map(drop)
    }

    async fn query(&self, properties: &str, units: &[impl AsRef<str>]) -> Result<String> {
        let bounded = self.within(self.deadline.unwrap_or(QUERY_DEADLINE));
        bounded.run("systemctl", &["show", properties], units).await
    }

    async fn run(
        &self,
        program: &'static str,
        arguments: &[&str],
        units: &[impl AsRef<str>],
    ) -> Result<String> {
        let [merged, split] = ["usr/bin", "bin"].map(|it| self.root.join(it).join(program));
        Program::new(if merged.exists() { merged } else { split }, arguments)
            .args(units.first().map(|_| "--"))
            .args(units.iter().map(|unit| unit.as_ref().replace("@.", "@*.")))
            .within(self.deadline.unwrap_or(Duration::MAX))
            .output()
            .await
    }
}

/// Waits for `call` in synchronous code.
pub fn wait<T: Send>(call: impl Future<Output = Result<T>> + Send) -> Result<T> {
    program::wait(call).map_err(|error| Error::NotRun("systemctl".to_owned(), error))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_fails_is_an_error_unless_there_is_no_systemd() {
        let root = tempfile::tempdir().unwrap();
        let systemd = Systemd::of(&root);
        let enabled = || wait(systemd.select(&["shop"], Unit::is_enabled));
        assert_eq!(enabled().unwrap(), [""; 0]);
        std::fs::create_dir_all(root.path().join("run/systemd/system")).unwrap();
        assert!(matches!(enabled(), Err(Error::NotRun(..))));
        std::fs::create_dir(root.path().join("bin")).unwrap();
        std::os::unix::fs::symlink("/bin/sh", root.path().join("bin/systemctl")).unwrap();
        assert!(matches!(enabled(), Err(Error::Failed(..))));
        let hung = wait(
            systemd
                .within(Duration::from_millis(50))
                .control(&["-c", "exec sleep 60"], NO_UNITS),
        );
        assert!(matches!(hung, Err(Error::TimedOut(..))));
    }
}
