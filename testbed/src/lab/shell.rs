//! Runs scripts in a lab as an operator types them.

use std::time::Duration;

use anyhow::ensure;

use super::{Lab, program};

impl Lab {
    /// Runs `script` with `bash -e`, and returns its output. `skcli` reaches the daemon of that place.
    ///
    /// # Errors
    /// The place does not exist or is off, or the script fails or takes over a minute.
    pub fn shell(&self, place: &str, script: &str) -> anyhow::Result<String> {
        self.shell_within(place, script, Duration::from_secs(60))
    }

    /// As [`Lab::shell`], with another deadline.
    ///
    /// # Errors
    /// As [`Lab::shell`].
    pub fn shell_within(
        &self,
        place: &str,
        script: &str,
        deadline: Duration,
    ) -> anyhow::Result<String> {
        let whole = format!(
            "PATH=$PATH:/usr/sbin; skcli() {{ '{}' --root '{}' \"$@\"; }}\n{script}",
            program("skcli")?.display(),
            self.root(place).display()
        );
        let done = self.exec(place, &["bash", "-ec", &whole], deadline)?;
        ensure!(done.is_success(), "{place}: {script}: {}", done.summary());
        Ok(done.stdout)
    }
}
