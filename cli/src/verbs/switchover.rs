//! Waits for a switchover, and shows the progress of a guest.

use std::time::Duration;

use api::v1::{ChangeReply, ModuleRequest, ModuleStateRequest};
use tokio::time::{Instant, sleep, timeout_at};

use crate::connection::{ANSWER_DEADLINE, DaemonClient};
use crate::failure::Failure;
use crate::output::Output;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

pub(super) async fn run(
    request: ModuleRequest,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<ChangeReply, Failure> {
    let (module, limit) = (
        request.module.clone(),
        ANSWER_DEADLINE + Duration::from_secs(request.wait_s),
    );
    let mut client = daemon.module().await?;
    let mut observer = client.clone();
    // A move has its own deadline, so its time does not count.
    let progress = async {
        let mut deadline = Instant::now() + limit;
        let mut hint = Some(format!(
            "; to cancel: skcli module switchover {module} --cancel"
        ));
        while let Ok(state) = timeout_at(deadline, async {
            sleep(PROGRESS_INTERVAL).await;
            observer
                .state(ModuleStateRequest {
                    module: module.clone(),
                })
                .await
        })
        .await
        {
            if let Some(percent) = state.ok().and_then(|it| {
                it.get_ref()
                    .servers
                    .iter()
                    .find_map(|it| it.guest.as_ref()?.move_percent)
            }) {
                output.progress(&format!(
                    "moving the guest: {percent} % of its memory{}",
                    hint.take().unwrap_or_default()
                ))?;
                deadline = Instant::now() + limit;
            }
        }
        Err(Failure::Silent { after: limit })
    };
    tokio::select! {
        reply = client.swap(request) => reply.map(tonic::Response::into_inner).map_err(Failure::from_status),
        failed = progress => failed,
    }
}
