//! Runs a task of the crate `protect` in a child process, on this server or on another one.

use std::path::Path;

use api::peer::v1::TaskMessage;
use api::peer::v1::reporter_client::ReporterClient;
use consensus::state::ServerId;
use protect::task::{BYTES_MAX, Task};

use super::refusal::{Refusal, chain};
use crate::member::Member;
use crate::services::observer::dial;
use crate::shell::task::{self, Busy};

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
                .next("skcli cluster status")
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

pub(crate) async fn here(root: &Path, what: &str, request: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    task::exchange(root, request)
        .await
        .map_err(|error| match error.is::<Busy>() {
            true => {
                Refusal::unavailable(what, error.to_string()).next("ps -o stat,wchan,args -C exe")
            }
            false => Refusal::failed(what, format!("a task has failed: {error:#}")),
        })
}

/// Finishes a renumbering that a crash or a power cut has interrupted.
pub(crate) async fn resume(root: std::path::PathBuf) {
    use protect::accounts::Renumber;
    if Renumber::is_pending(&root) {
        match task::run(&root, Renumber::default()).await {
            Ok(()) => tracing::info!("finished an interrupted renumbering of accounts"),
            Err(error) => {
                tracing::error!(%error, "could not finish an interrupted renumbering of accounts")
            }
        }
    }
}

/// Also removes the data of a copy whose source has died, which no crash of this server announces.
pub(crate) async fn keep_recovering_copies(root: std::path::PathBuf) {
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);
    loop {
        task::recover_copies(&root, None).await;
        tokio::time::sleep(INTERVAL).await;
    }
}
