//! Runs a backup command in a mount namespace in which the replicated paths lead to frozen directories.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::cgroup::Cgroup;
use crate::spawn::{bind_read_only, spawn_in};

/// Only the end of the output is kept.
const OUTPUT_BYTES_MAX: usize = 32 << 10;
/// The time between SIGTERM and SIGKILL, in which a program can unlock its repository.
const TERMINATE_MAX: Duration = Duration::from_secs(5);
const KILL_MAX: Duration = Duration::from_secs(5);
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub struct BackupCommand<'a> {
    pub root: &'a Path,
    pub module: &'a str,
    pub words: &'a [String],
    pub directories: &'a [(PathBuf, OwnedFd)],
    pub log: PathBuf,
}

impl BackupCommand<'_> {
    /// Whether this server lacks `program`. One in the `replicated` directories is not checked. Blocks.
    pub fn lacks(program: &str, replicated: &[String]) -> bool {
        let mounts = mountinfo::read("self").unwrap_or_default();
        let is_missing = |it: PathBuf| {
            !replicated.iter().any(|top| it.starts_with(top))
                && protect::paths::is_on_local_disk(&it, &mounts)
                && it.symlink_metadata().is_err()
        };
        PATH.split(':')
            .all(|it| is_missing(Path::new(it).join(program)))
    }

    /// Runs it until it ends or `interruption` gives a reason. The log begins with `remark`. The error never quotes the command.
    pub async fn run(
        &self,
        remark: String,
        interruption: impl Future<Output = String>,
    ) -> Result<(), String> {
        // Outside the cgroup of the module, because a promotion must not wait for a command that hangs on a share.
        let cgroup = Cgroup::of_root(self.root)
            .and_then(|it| it.child(&format!("_backup-{}", self.module)))
            .map_err(|it| it.to_string())?;
        let (result, logging) = match tokio::task::block_in_place(|| self.spawn(&cgroup)) {
            Ok((child, output)) => {
                let logging =
                    tokio::spawn(keep_tail(output, remark.into_bytes(), self.log.clone()));
                (supervise(child, &cgroup, interruption).await, Some(logging))
            }
            Err(error) => (
                Err(format!(
                    "the program could not be started: {error:#}; it must be installed there, and a shell line needs `sh -c`"
                )),
                None,
            ),
        };
        if let Err(error) = cgroup.kill(KILL_MAX).await.and_then(|()| cgroup.remove()) {
            tracing::warn!(module = self.module, %error, "a process of the backup has not exited");
        }
        if let Some(mut logging) = logging
            && timeout(KILL_MAX, &mut logging).await.is_err()
        {
            logging.abort();
        }
        result
    }

    fn spawn(&self, cgroup: &Cgroup) -> anyhow::Result<(Child, pipe::Receiver)> {
        let (reader, writer) = std::io::pipe()?;
        let paths = Vec::from_iter(self.directories.iter().map(|(path, _)| path.as_os_str()));
        let mut command = Command::new(self.words.first().map_or("", String::as_str));
        command
            .args(self.words.iter().skip(1))
            .current_dir("/")
            .env_clear();
        command.envs([
            ("PATH", PATH),
            ("HOME", "/root"),
            ("LANG", "C.UTF-8"),
            ("SK_MODULE", self.module),
        ]);
        command.env("SK_DIRECTORIES", paths.join("\n".as_ref()));
        command
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer);
        bind_read_only(&mut command, self.directories)?;
        Ok((
            spawn_in(command, cgroup.door()?, None)?,
            pipe::Receiver::from_owned_fd(reader.into())?,
        ))
    }
}

async fn supervise(
    mut child: Child,
    cgroup: &Cgroup,
    interruption: impl Future<Output = String>,
) -> Result<(), String> {
    let why = tokio::select! {
        status = child.wait() => return match status.map_err(|it| it.to_string())? {
            status if status.success() => Ok(()),
            status => Err(format!("the command exited with {status}")),
        },
        why = interruption => why,
    };
    for pid in cgroup
        .members()
        .into_iter()
        .flatten()
        .filter_map(Pid::from_raw)
    {
        // It may have ended.
        let _ = rustix::process::kill_process(pid, Signal::TERM);
    }
    let ended = async {
        while !cgroup.is_empty().unwrap_or(true) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let _ = timeout(TERMINATE_MAX, ended).await;
    Err(why)
}

/// A full state directory costs the log, not the backup.
async fn keep_tail(mut output: pipe::Receiver, mut tail: Vec<u8>, log: PathBuf) {
    let (mut saving, mut is_open, mut buffer) = (
        tokio::time::interval(Duration::from_secs(1)),
        true,
        vec![0; 8192],
    );
    while is_open {
        tokio::select! {
            read = output.read(&mut buffer) => match read {
                Ok(0) | Err(_) => is_open = false,
                Ok(length) => {
                    tail.extend(&buffer[..length]);
                    tail.drain(..tail.len().saturating_sub(OUTPUT_BYTES_MAX));
                    continue;
                }
            },
            _ = saving.tick() => {}
        }
        let (log, tail) = (log.clone(), tail.clone());
        let _ = blocking(move || {
            std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(log)?
                .write_all(&tail)
        })
        .await;
    }
}
