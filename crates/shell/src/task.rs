//! Runs a task of the crate `protect` in a child process.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use protect::files::Recover;
use protect::task::Task;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::Semaphore;

use super::blocking::blocking;

/// Renumbering an account reads all local disks.
const DEADLINE: Duration = Duration::from_secs(3600);
/// A disk that hangs holds at most this many processes.
static CHILDREN: Semaphore = Semaphore::const_new(16);

#[derive(Debug, thiserror::Error)]
#[error("too many earlier tasks have not finished; a disk or a share may hang")]
pub struct Busy;

pub async fn run<T: Task>(root: &Path, task: T) -> anyhow::Result<T::Output> {
    Ok(T::decode(&exchange(root, task.encode()?).await?)?)
}

/// The child finishes its work even if the caller gives up.
pub async fn exchange(root: &Path, request: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    let permit = CHILDREN.try_acquire().map_err(|_| Busy)?;
    let response = respond(root, request, false);
    let child = tokio::spawn(async move { (response.await, permit).0 });
    Ok(tokio::time::timeout(DEADLINE, child).await???)
}

/// For the tasks of a guest, which must not outlast a tenure, nor be refused in a failover. The child is killed if the caller gives up.
pub async fn run_attached<T: Task>(root: &Path, task: T) -> Result<T::Output, String> {
    let response = respond(root, task.encode().map_err(|it| it.why)?, true).await;
    T::decode(&response.map_err(|it| format!("could not run a task: {it}"))?).map_err(|it| it.why)
}

fn respond(
    root: &Path,
    request: Vec<u8>,
    is_attached: bool,
) -> impl Future<Output = std::io::Result<Vec<u8>>> + use<> {
    // This is the running program even after a package upgrade.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("sknode")
        .args(["--task", "--root"])
        .arg(root)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(is_attached);
    async move {
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(&request).await?;
        }
        Ok(child.wait_with_output().await?.stdout)
    }
}

/// A new directory for the files that a task replaces, relative to the root directory of its daemon.
pub fn backup_directory() -> PathBuf {
    protect::files::saved::directory_at(chrono::Utc::now())
}

/// Completes or reverses the copies of files that a crash has interrupted: those of `module`, or all.
pub async fn recover_copies(root: &Path, module: Option<&str>) {
    let directory = root.to_owned();
    let mut modules = blocking(move || protect::files::interrupted(&directory)).await;
    modules.retain(|name| module.is_none_or(|wanted| wanted == name));
    for module in modules {
        let recover = Recover {
            module: module.clone(),
            abandoned: None,
        };
        if let Err(why) = run_attached(root, recover).await {
            tracing::warn!(module, why, "could not finish an interrupted copy of files");
        }
    }
}
