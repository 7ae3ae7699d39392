//! Runs a program of the system for its output: without a shell, within a deadline, and with expected exit codes.
//!
//! Any other end is an error, so a broken program never passes for an empty result. Dropping a future kills its program.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(300);
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Why a program has no output. Each variant begins with the name of its file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It did not start.
    #[error("could not run {0}: {1}")]
    NotRun(String, io::Error),
    /// It was killed after this time.
    #[error("{0} did not respond within {1:?}")]
    TimedOut(String, Duration),
    /// It has ended unexpectedly, with these messages.
    #[error("{}: {}", .0, .2.lines().next().map_or(.1.to_string(), |line| line.trim_end_matches('.').to_owned()))]
    Failed(String, ExitStatus, String),
}

/// One run of a program. By default it has no input and no environment but `PATH`, and must exit with 0 within 5 minutes.
pub struct Program {
    command: Command,
    deadline: Duration,
    expected: &'static [i32],
}

impl Program {
    /// `program` is a path, or a name in the directories of the system.
    pub fn new(program: impl AsRef<OsStr>, arguments: &[&str]) -> Program {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null());
        command.env_clear().env("PATH", PATH);
        Program {
            command,
            deadline: DEADLINE,
            expected: &[0],
        }
    }

    /// Adds an argument.
    #[must_use]
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Program {
        self.args([argument])
    }

    /// Adds arguments.
    #[must_use]
    pub fn args(self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Program {
        self.with(|command| command.args(arguments))
    }

    /// Sets its input, environment or directory.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Command) -> &mut Command) -> Program {
        change(&mut self.command);
        self
    }

    /// Sets the deadline.
    #[must_use]
    pub fn within(self, deadline: Duration) -> Program {
        Program { deadline, ..self }
    }

    /// Sets the exit codes after which its output is complete.
    #[must_use]
    pub fn expecting(self, expected: &'static [i32]) -> Program {
        Program { expected, ..self }
    }

    /// For a caller that streams the input or the output, and so limits the time itself.
    pub fn into_command(self) -> Command {
        self.command
    }

    /// Its standard output.
    pub async fn output(self) -> Result<String, Error> {
        let name = self.name();
        let mut command = tokio::process::Command::from(self.command);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match tokio::time::timeout(self.deadline, command.kill_on_drop(true).output()).await {
            Err(_) => Err(Error::TimedOut(name, self.deadline)),
            Ok(Err(error)) => Err(Error::NotRun(name, error)),
            Ok(Ok(ended)) => match ended.status.code() {
                Some(code) if self.expected.contains(&code) => Ok(text(&ended.stdout)),
                _ => Err(Error::Failed(name, ended.status, text(&ended.stderr))),
            },
        }
    }

    /// [`Program::output`] for synchronous code.
    pub fn run(self) -> Result<String, Error> {
        let name = self.name();
        wait(self.output()).map_err(|error| Error::NotRun(name, error))?
    }

    fn name(&self) -> String {
        let path = Path::new(self.command.get_program());
        path.file_name().unwrap_or_default().display().to_string()
    }
}

/// Waits for `call` in synchronous code. It uses a thread of its own, because the caller's may belong to a runtime.
pub fn wait<T: Send>(call: impl Future<Output = T> + Send) -> io::Result<T> {
    let run = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        Ok(builder.enable_all().build()?.block_on(call))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_expected_exit_has_an_output() {
        for (script, outcome) in [
            ("echo found", Ok("found\n")),
            ("echo some; exit 1", Ok("some\n")),
            ("echo $HOME", Ok("\n")),
            (
                "echo 'database is damaged.' >&2; exit 2",
                Err("sh: database is damaged"),
            ),
            ("exit 2", Err("sh: exit status: 2")),
            ("echo some; kill -9 $$", Err("sh: signal: 9 (SIGKILL)")),
        ] {
            let result = Program::new("/bin/sh", &["-c", script])
                .expecting(&[0, 1])
                .run();
            let result = result.map_err(|error| error.to_string());
            assert_eq!(result.as_deref().map_err(String::as_str), outcome);
        }
        let hung = Program::new("sleep", &["60"]).within(Duration::from_millis(50));
        assert!(matches!(hung.run(), Err(Error::TimedOut(..))));
        assert!(matches!(
            Program::new("/missing", &[]).run(),
            Err(Error::NotRun(..))
        ));
    }
}
