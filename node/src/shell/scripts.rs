//! Runs the scripts of a module: in its cgroup, with a clean environment, a deadline, and their output in a file.
//!
//! The output goes to a file and not through a pipe, because an application that a script started keeps the descriptor. The daemon must not
//! wait for that application, and the application must survive the end of the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use module::{VirtualHost, When};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::cgroup::{Cgroup, CgroupError};
use super::spawn::spawn_in;
use log::ScriptLog;
pub use words::write_safekit;
pub use wrappers::{note_directories, write_wrappers};

mod log;
mod once;
#[cfg(test)]
pub(crate) mod test_module;
#[cfg(test)]
mod tests;
mod words;
mod wrappers;

/// How often the daemon checks the size of a growing output file. The file may exceed its limit by the output of this time.
const LOG_CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often it checks a file that it has just cut, because a script that floods its log writes a gigabyte in a second.
const LOG_CHECK_SOON: Duration = Duration::from_millis(50);
/// How long the processes of a run may take to die once killed.
const KILL_DEADLINE: Duration = Duration::from_secs(5);
/// The number of attempts to start a script that was just unpacked: a child that another thread is forking may still have it open for
/// writing.
const BUSY_RETRIES: u32 = 20;
const BUSY_AGAIN: Duration = Duration::from_millis(10);
/// The longest part of a script's name that the name of a cgroup or an output file has.
const SHOWN_NAME_MAX: usize = 32;
/// What SafeKit's scripts read to get the virtual host name.
const ENV_FILE: &str =
    "# Sidekick has given this script its host name already: nothing is left to do.\n";
/// The directories in which scripts find programs, after the daemon's own.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The environment of scripts. They see these variables, the usual directories of programs, and nothing of the daemon's own environment.
#[derive(Clone, Debug)]
pub struct ScriptEnvironment {
    /// The module's name: `SAFEMODULE`, `SK_MODULE`.
    pub module: String,
    /// The folder of the command `safekit`: `SAFE`.
    pub safe: PathBuf,
    /// The folder above all others of the daemon: `SIDEKICK_ROOT`, so that `skcli` finds it.
    pub root: PathBuf,
    /// The folder of `skcli` and `sknode`, first in `PATH`: `SAFEBIN`, `SK_BIN`.
    pub programs: PathBuf,
    /// The unpacked package: scripts are its `bin/NAME` (`SAFEUSERBIN`), and it is their directory.
    pub package: PathBuf,
    /// The daemon's state: `SAFEVAR`.
    pub state: PathBuf,
    /// The module's own state, where output files go too: `SAFEUSERVAR`.
    pub module_state: PathBuf,
    /// The replicated directories; the first one is `SK_DIRECTORY`.
    pub directories: Vec<PathBuf>,
    /// The variables of the configuration. They cannot replace the ones above.
    pub variables: BTreeMap<String, String>,
    /// The host name that scripts of some states see.
    pub virtual_host: Option<VirtualHost>,
}

impl ScriptEnvironment {
    fn bin(&self) -> PathBuf {
        self.package.join("bin")
    }

    /// The host name for a script with these arguments: *present state*, *next state*, *action*, perhaps after `force`.
    fn host_for(&self, arguments: &[&str]) -> Option<String> {
        match arguments {
            [.., _, to, "start"] => self.host_in(to),
            [.., from, _, "stop"] => self.host_in(from),
            _ => None,
        }
    }

    /// The host name for programs that run while the module is in `state`.
    fn host_in(&self, state: &str) -> Option<String> {
        let host = self.virtual_host.as_ref()?;
        let is_meant = match state {
            "ALONE" | "PRIM" | "UP" => matches!(host.when, When::Prim | When::Both),
            "SECOND" => matches!(host.when, When::Second | When::Both),
            _ => false,
        };
        is_meant.then(|| host.name.clone())
    }

    /// Makes the file from which SafeKit's scripts read how to get the host name. Here they have it already.
    fn write_env_file(&self) -> io::Result<()> {
        let host = self.virtual_host.as_ref();
        let Some(name) = host.and_then(|host| host.env_file.as_ref()) else {
            return Ok(());
        };
        let path = self.module_state.join(name);
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        std::fs::write(path, ENV_FILE)
    }

    /// All variables of a script.
    fn variables(&self) -> BTreeMap<String, OsString> {
        let mut all: BTreeMap<String, OsString> = self
            .variables
            .iter()
            .map(|(name, value)| (name.clone(), value.into()))
            .collect();
        let path = format!("{}:{SYSTEM_PATH}", self.programs.display());
        let own: [(&str, OsString); 12] = [
            ("SAFE", self.safe.clone().into()),
            ("SIDEKICK_ROOT", self.root.clone().into()),
            ("SAFEMODULE", self.module.clone().into()),
            ("SAFEBIN", self.programs.clone().into()),
            ("SAFEUSERBIN", self.bin().into()),
            ("SAFEUSERCONF", self.package.join("conf").into()),
            ("SAFEVAR", self.state.clone().into()),
            ("SAFEUSERVAR", self.module_state.clone().into()),
            ("SK_MODULE", self.module.clone().into()),
            ("SK_BIN", self.programs.clone().into()),
            (
                "SK_DIRECTORY",
                self.directories.first().cloned().unwrap_or_default().into(),
            ),
            ("PATH", path.into()),
        ];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty());
        all.extend(own.map(|(name, value)| (name.to_owned(), value)));
        all
    }
}

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptOutcome {
    /// The script ended by itself with this status. Processes that it started may go on.
    Exited {
        /// Its exit status.
        status: ExitStatus,
    },
    /// The script ran until its deadline, and was killed with everything it had started.
    TimedOut,
    /// The package has no such script. That is no error, because most are optional.
    Missing,
}

impl ScriptOutcome {
    /// True when the module may go on, because the script succeeded or does not exist.
    #[must_use]
    pub fn is_success(self) -> bool {
        match self {
            ScriptOutcome::Exited { status } => status.success(),
            ScriptOutcome::Missing => true,
            ScriptOutcome::TimedOut => false,
        }
    }
}

/// The end of a script and where its output is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// How it ended.
    pub outcome: ScriptOutcome,
    /// Its output; `None` when it did not run.
    pub log: Option<PathBuf>,
    /// The cgroup of the processes that it left running; `None` when it did not run.
    pub cgroup: Option<Cgroup>,
}

impl Run {
    fn missing() -> Run {
        Run {
            outcome: ScriptOutcome::Missing,
            log: None,
            cgroup: None,
        }
    }
}

/// Why a script could not be run.
#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    /// The name leads out of `bin/`.
    #[error("{name:?} is no name for a script")]
    BadName {
        /// The name.
        name: String,
    },
    /// The package has the file, but it cannot be run.
    #[error("start {path} (is it executable, and does its first line name an interpreter?)")]
    Start {
        /// The script.
        path: PathBuf,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// The file for its output could not be made.
    #[error("create output file in {directory}")]
    Log {
        /// The folder.
        directory: PathBuf,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// The daemon could not wait for its end.
    #[error("wait for {path}")]
    Wait {
        /// The script.
        path: PathBuf,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// Its cgroup could not be used.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
}

/// Runs the scripts of one module.
#[derive(Debug)]
pub struct Scripts {
    cgroup: Cgroup,
    environment: ScriptEnvironment,
    log_bytes_max: u64,
    runs: AtomicU64,
}

impl Scripts {
    /// The scripts that run below `cgroup`, the module's own. At most `log_bytes_max` of the output of each run are kept; zero keeps none.
    #[must_use]
    pub fn new(cgroup: Cgroup, environment: ScriptEnvironment, log_bytes_max: u64) -> Scripts {
        Scripts {
            cgroup,
            environment,
            log_bytes_max,
            runs: AtomicU64::new(0),
        }
    }

    /// The same scripts, with run numbers that continue those of `former`, so that the processes of earlier runs keep their own cgroups.
    #[must_use]
    pub fn replacing(&self, former: &Scripts) -> Scripts {
        Scripts {
            cgroup: self.cgroup.clone(),
            environment: self.environment.clone(),
            log_bytes_max: self.log_bytes_max,
            runs: AtomicU64::new(former.runs.load(Ordering::Relaxed)),
        }
    }

    /// The module's cgroup, to kill all its processes or to check whether there are any.
    #[must_use]
    pub fn cgroup(&self) -> &Cgroup {
        &self.cgroup
    }

    /// The replicated directories.
    #[must_use]
    pub fn directories(&self) -> &[PathBuf] {
        &self.environment.directories
    }

    /// The names of the files in `bin/`.
    #[must_use]
    pub fn present(&self) -> BTreeSet<String> {
        let entries = std::fs::read_dir(self.environment.bin());
        let names = entries.into_iter().flatten().filter_map(Result::ok);
        names
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect()
    }

    /// Runs `bin/<name>` with `arguments`. After `deadline`, which includes the start, it is killed with everything that *this run*
    /// started; processes of earlier runs go on. Returns when the script itself has ended, without waiting for processes it left behind.
    ///
    /// Dropping the future kills only the script itself; its other processes stay in the module's cgroup.
    ///
    /// # Errors
    /// When the script exists but could not be started, contained, or (after its deadline) killed.
    pub async fn run(
        &self,
        name: &str,
        arguments: &[&str],
        deadline: Duration,
    ) -> Result<Run, ScriptError> {
        let host = self.environment.host_for(arguments);
        self.run_on(host, name, arguments, deadline).await
    }

    /// As [`Scripts::run`], for a program that is no script of a change and runs while the module is in `state`.
    ///
    /// # Errors
    /// Those of `run`.
    pub async fn run_in(
        &self,
        state: &str,
        name: &str,
        arguments: &[&str],
        deadline: Duration,
    ) -> Result<Run, ScriptError> {
        let host = self.environment.host_in(state);
        self.run_on(host, name, arguments, deadline).await
    }

    async fn run_on(
        &self,
        host: Option<String>,
        name: &str,
        arguments: &[&str],
        deadline: Duration,
    ) -> Result<Run, ScriptError> {
        if !module::is_program_name(name) {
            let name = name.to_owned();
            return Err(ScriptError::BadName { name });
        }
        let begun = Instant::now();
        let path = self.environment.bin().join(name);
        if !path.is_file() {
            return Ok(Run::missing());
        }
        self.cgroup.remove_empty_children()?;
        let number = self.runs.fetch_add(1, Ordering::Relaxed);
        // The numbers begin again with each daemon, so the process id separates its runs from those of a former daemon.
        let run = format!("{}-{}-{number}", name_of_runs(name), std::process::id());
        let cgroup = self.cgroup.child(&run)?;
        let log = self.create_log(name)?;
        let log_path = log.path().to_owned();
        if begun.elapsed() >= deadline {
            // The disk took all of the time. The reason for this script may be over, and nobody waits for it.
            return Ok(Run {
                outcome: ScriptOutcome::TimedOut,
                log: Some(log_path),
                cgroup: Some(cgroup),
            });
        }
        self.environment
            .write_env_file()
            .map_err(|source| ScriptError::Log {
                directory: self.environment.module_state.clone(),
                source,
            })?;
        let child = self.start(&path, arguments, host, &cgroup, &log).await?;
        let left = deadline.saturating_sub(begun.elapsed());
        let outcome = finish(child, &path, &cgroup, &log, left).await?;
        tokio::spawn(keep_small_while_alive(log, cgroup.clone()));
        Ok(Run {
            outcome,
            log: Some(log_path),
            cgroup: Some(cgroup),
        })
    }

    /// Writes a line of the daemon's own into the module's log, between the output of the scripts.
    ///
    /// # Errors
    /// `Log`.
    pub fn note(&self, text: &str) -> Result<(), ScriptError> {
        let log = self.create_log("sidekick")?;
        log.write_line(text).map_err(|source| ScriptError::Log {
            directory: self.environment.module_state.clone(),
            source,
        })
    }

    fn create_log(&self, name: &str) -> Result<ScriptLog, ScriptError> {
        let directory = &self.environment.module_state;
        log::prune(directory, self.log_bytes_max)
            .and_then(|()| ScriptLog::create(directory, &shown_name(name), self.log_bytes_max))
            .map_err(|source| ScriptError::Log {
                directory: directory.clone(),
                source,
            })
    }

    async fn start(
        &self,
        path: &Path,
        arguments: &[&str],
        host: Option<String>,
        cgroup: &Cgroup,
        log: &ScriptLog,
    ) -> Result<Child, ScriptError> {
        let failed = |source| ScriptError::Start {
            path: path.to_owned(),
            source,
        };
        let mut retries = 0;
        loop {
            let mut command = Command::new(path);
            command
                .args(arguments)
                .current_dir(&self.environment.package)
                .stdin(Stdio::null())
                .stdout(log.stdio().map_err(failed)?)
                .stderr(log.stdio().map_err(failed)?)
                .kill_on_drop(true);
            command.env_clear().envs(self.environment.variables());
            command.env("SK_SCRIPT", path.file_name().unwrap_or_default());
            match spawn_in(command, cgroup.door()?, host.clone()) {
                Ok(child) => return Ok(child),
                Err(error)
                    if error.kind() == io::ErrorKind::ExecutableFileBusy
                        && retries < BUSY_RETRIES =>
                {
                    retries += 1;
                    tokio::time::sleep(BUSY_AGAIN).await;
                }
                Err(error) => return Err(failed(error)),
            }
        }
    }
}

/// A program's name as part of a file name: its beginning, without characters that could lead elsewhere.
fn shown_name(name: &str) -> String {
    let is_shown = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let shown = name.chars().take(SHOWN_NAME_MAX);
    shown
        .map(|character| if is_shown(character) { character } else { '_' })
        .collect()
}

/// The name that the cgroups of a program's runs begin with. Without the hyphen that follows it, so that no name begins like another one.
fn name_of_runs(name: &str) -> String {
    shown_name(name).replace(['-', '.'], "_")
}

/// Waits for the script; at the deadline kills its run.
async fn finish(
    mut child: Child,
    path: &Path,
    cgroup: &Cgroup,
    log: &ScriptLog,
    deadline: Duration,
) -> Result<ScriptOutcome, ScriptError> {
    let failed = |source| ScriptError::Wait {
        path: path.to_owned(),
        source,
    };
    match timeout(deadline, exit_of(&mut child, log)).await {
        Ok(Ok(status)) => Ok(ScriptOutcome::Exited { status }),
        Ok(Err(source)) => Err(failed(source)),
        Err(_elapsed) => {
            // The script is our child. Unless the daemon reaps it at the same time, its cgroup is empty but the script stays a zombie.
            let (killed, waited) = tokio::join!(
                cgroup.kill(KILL_DEADLINE),
                timeout(KILL_DEADLINE, child.wait())
            );
            killed?;
            if let Ok(waited) = waited {
                waited.map_err(failed)?;
            }
            Ok(ScriptOutcome::TimedOut)
        }
    }
}

async fn exit_of(child: &mut Child, log: &ScriptLog) -> io::Result<ExitStatus> {
    let mut pause = LOG_CHECK_SOON;
    loop {
        tokio::select! {
            status = child.wait() => return status,
            () = tokio::time::sleep(pause) => pause = cut(log, pause)?,
        }
    }
}

/// Limits the output and returns the pause until the next check.
fn cut(log: &ScriptLog, pause: Duration) -> io::Result<Duration> {
    let was_flooded = log.cut_to_limit()?;
    Ok(if was_flooded {
        LOG_CHECK_SOON
    } else {
        LOG_CHECK_EVERY.min(pause * 2)
    })
}

/// Limits the output of the processes that the script left running, until all have ended.
async fn keep_small_while_alive(log: ScriptLog, cgroup: Cgroup) {
    let mut pause = LOG_CHECK_SOON;
    loop {
        let step = cut(&log, pause)
            .map_err(|error| error.to_string())
            .and_then(|next| {
                let is_empty = cgroup.is_empty().map_err(|error| error.to_string())?;
                Ok((next, is_empty))
            });
        match step {
            Ok((next, false)) => pause = next,
            Ok((_, true)) => {
                // If this does not remove it, the next run or the kill of the module does.
                let _ = cgroup.remove();
                return;
            }
            Err(error) => {
                warn!(log = %log.path().display(), error, "no longer limiting script output");
                return;
            }
        }
        tokio::time::sleep(pause).await;
    }
}
