//! Runs the scripts of a module: in its cgroup, with a clean environment, a deadline, and their output in a file.
//!
//! The output goes to a file and not through a pipe, because an application that a script started keeps the descriptor. The daemon must not
//! wait for that application, and the application must survive the end of the daemon.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::cgroup::{Cgroup, CgroupError};
use super::spawn::spawn_in;
pub use environment::ScriptEnvironment;
use log::ScriptLog;
pub use times::LineTimes;
pub use words::write_safekit;
pub use wrappers::{note_directories, write_wrappers};

pub mod backup;
mod environment;
mod log;
mod once;
#[cfg(test)]
pub(crate) mod test_module;
#[cfg(test)]
mod tests;
mod times;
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
    #[error("{name:?} is not a valid script name")]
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
    /// Held until a script has entered its cgroup, because another run would remove the empty one.
    starting: Arc<tokio::sync::Mutex<()>>,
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
            starting: Arc::default(),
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
            starting: Arc::clone(&former.starting),
        }
    }

    /// The module's cgroup, to kill all its processes or to check whether there are any.
    #[must_use]
    pub fn cgroup(&self) -> &Cgroup {
        &self.cgroup
    }

    /// The name of the module.
    #[must_use]
    pub fn module(&self) -> &str {
        &self.environment.module
    }

    /// The root directory of the daemon.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.environment.root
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

    /// The text of `bin/<name>`. It is empty if the file is unreadable, which its run reports.
    #[must_use]
    pub fn text_of(&self, name: &str) -> String {
        let content = std::fs::read(self.environment.bin().join(name)).unwrap_or_default();
        String::from_utf8_lossy(&content).into_owned()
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
        let starting = self.starting.lock().await;
        self.cgroup.remove_empty_children()?;
        let number = self.runs.fetch_add(1, Ordering::Relaxed);
        // The numbers begin again with each daemon, so the process id separates its runs from those of a former daemon.
        let run = format!("{}-{}-{number}", name_of_runs(name), std::process::id());
        let cgroup = self.cgroup.child(&run)?;
        let log = self.create_log(name)?;
        times::mark_begin(log.path());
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
        drop(starting);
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
    pub fn note(&self, text: &str, at: SystemTime) -> Result<(), ScriptError> {
        let log = self.create_log("sidekick")?;
        log.write_line(text, at).map_err(|source| ScriptError::Log {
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
    let limiting = async {
        let (mut pause, mut emptied) = (LOG_CHECK_SOON, std::pin::pin!(cgroup.emptied()));
        loop {
            pause = cut(&log, pause)?;
            let until = fs_mirror::tick::until_tick(pause);
            if let Ok(ended) = tokio::time::timeout(until, &mut emptied).await {
                return ended.and_then(|()| log.cut_to_limit());
            }
        }
    };
    match limiting.await {
        // If this does not remove it, the next run or the kill of the module does.
        Ok(_) => _ = cgroup.remove(),
        Err(error) => {
            warn!(log = %log.path().display(), %error, "no longer limiting script output")
        }
    }
}
