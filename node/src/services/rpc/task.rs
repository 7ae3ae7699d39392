//! Runs a task of the crate `protect` in a child process, on this server or on another one.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use api::peer::v1::TaskMessage;
use api::peer::v1::reporter_client::ReporterClient;
use consensus::state::ServerId;
use protect::task::{BYTES_MAX, Task};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::Semaphore;

use super::refusal::{Refusal, chain};
use crate::member::Member;
use crate::services::observer::dial;

/// Renumbering an account reads all local disks.
const DEADLINE: Duration = Duration::from_secs(3600);
/// A disk that hangs holds at most this many processes.
static CHILDREN: Semaphore = Semaphore::const_new(16);

pub(crate) async fn run<T: Task>(
    member: &Member,
    server: ServerId,
    what: &str,
    task: T,
) -> Result<T::Output, Refusal> {
    let name = member.name_of(server);
    let failed = |error| refusal(what, &name, error);
    let request = task.encode().map_err(failed)?;
    let response = if server == member.id() {
        here(member.paths.root(), what, request).await?
    } else {
        let unreachable = |error| {
            Refusal::unavailable(what, format!("{name} is unreachable: {}", chain(error)))
                .next("skcli cluster state")
        };
        let mut client = ReporterClient::new(dial(member, server).await.map_err(unreachable)?)
            .max_decoding_message_size(BYTES_MAX);
        let reply = client
            .run_task(TaskMessage {
                json: request.into(),
            })
            .await;
        reply
            .map_err(|status| Refusal::passed_on(what, &name, &status))?
            .into_inner()
            .json
            .into()
    };
    T::decode(&response).map_err(failed)
}

pub(crate) fn refusal(what: &str, server: &str, error: protect::Error) -> Refusal {
    Refusal::not_now(what, format!("on {server}: {}", error.why)).next(error.next)
}

/// The child finishes its work even if the caller gives up.
pub(crate) async fn here(root: &Path, what: &str, request: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    let busy = |_| {
        Refusal::unavailable(
            what,
            "too many earlier tasks have not finished; a disk or a share may hang",
        )
        .next("ps -o stat,wchan,args -C exe")
    };
    let permit = CHILDREN.try_acquire().map_err(busy)?;
    // This is the running program even after a package upgrade.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("sknode")
        .args(["--task", "--root"])
        .arg(root)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let child = tokio::spawn(async move {
        let (_permit, mut child) = (permit, command.spawn()?);
        if let Some(mut input) = child.stdin.take() {
            input.write_all(&request).await?;
        }
        child.wait_with_output().await
    });
    let output = async { anyhow::Ok(tokio::time::timeout(DEADLINE, child).await???.stdout) };
    output
        .await
        .map_err(|error| Refusal::failed(what, format!("a task has failed: {error:#}")))
}

/// Finishes a renumbering that a crash or a power cut has interrupted.
pub(crate) async fn resume(root: std::path::PathBuf) {
    use protect::accounts::Renumber;
    if Renumber::is_pending(&root)
        && let Ok(request) = Renumber::default().encode()
    {
        let response = here(&root, "", request).await.unwrap_or_default();
        match Renumber::decode(&response) {
            Ok(()) => tracing::info!("finished an interrupted renumbering of accounts"),
            Err(error) => {
                tracing::error!(%error, "could not finish an interrupted renumbering of accounts")
            }
        }
    }
}
