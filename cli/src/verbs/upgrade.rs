//! `skcli cluster upgrade` and `cluster lease`. The members carry the plan out, so it goes on without this command.

use crate::args::maintenance::SetLease;
use crate::args::upgrade::Upgrade;
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use api::v1::{Explained, UpgradeOutcome, UpgradeProgressRequest, UpgradeReply, UpgradeRequest};
use std::time::{Duration, Instant};
use tonic::Code;

/// The daemon asks every member before it answers.
const PLAN_WAIT_S: u64 = 60;
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn upgrade(
    args: &Upgrade,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    if args.follow {
        return follow(progress(daemon).await?, daemon, output).await;
    }
    let request = UpgradeRequest {
        reboot: args.reboot,
        back: args.back,
        all: args.all,
        accept_pause: args.accept_pause,
        settle_s: args.settle,
        timeout_s: args.timeout,
        abort: args.abort,
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(PLAN_WAIT_S, daemon.cluster().await?.upgrade(request)).await?;
    show(reply, args.dry_run, daemon, output).await
}

pub(super) async fn lease(
    args: &SetLease,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let restart = UpgradeRequest {
        back: args.back,
        accept_pause: args.accept_pause,
        settle_s: args.settle,
        timeout_s: args.timeout,
        dry_run: args.dry_run,
        ..UpgradeRequest::default()
    };
    let request = api::v1::LeaseRequest {
        profile: super::cluster::profile(args.profile).into(),
        restart: Some(restart),
        author: author(),
    };
    let reply = answer(PLAN_WAIT_S, daemon.maintenance().await?.set_lease(request)).await?;
    show(reply, args.dry_run, daemon, output).await
}

async fn show(
    reply: UpgradeReply,
    is_dry_run: bool,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    if is_dry_run {
        return output.planned(&reply.lines);
    }
    if reply.plan == 0 {
        return output.changed(&reply.lines);
    }
    output.hint("the operation continues without this command; on any member: skcli cluster upgrade --follow");
    follow(reply, daemon, output).await
}

async fn progress(daemon: &DaemonClient) -> Result<UpgradeReply, Failure> {
    let mut client = daemon.cluster().await?;
    answer(0, client.upgrade_progress(UpgradeProgressRequest {})).await
}

/// Prints each step until the plan has ended. The daemon has a turn too, so it may be away for as long as a step may take.
async fn follow(
    mut known: UpgradeReply,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (mut shown, mut heard_at) = (0, Instant::now());
    loop {
        for line in known.lines.iter().skip(shown) {
            output.line(
                || serde_json::json!({ "line": line }),
                || format!("{line}\n"),
            )?;
        }
        shown = known.lines.len().max(shown);
        match known.outcome() {
            UpgradeOutcome::Running => {}
            UpgradeOutcome::Done => return Ok(0),
            UpgradeOutcome::Aborted => return Err(unfinished("it was aborted".to_owned())),
            UpgradeOutcome::Failed => return Err(unfinished(known.failure)),
        }
        tokio::time::sleep(LOOK_EVERY).await;
        match progress(daemon).await {
            Ok(reply) if reply.plan > known.plan => {
                return Err(unfinished("another upgrade has started since".to_owned()));
            }
            Ok(reply) => {
                heard_at = Instant::now();
                // A daemon that has just started may know only an earlier plan.
                if reply.plan == known.plan {
                    known = reply;
                }
            }
            Err(_) if heard_at.elapsed().as_secs() < known.timeout_s => {}
            Err(failure) => return Err(failure),
        }
    }
}

fn unfinished(why: String) -> Failure {
    Failure::Refused {
        code: Code::Internal,
        explained: Box::new(Explained {
            what: "the upgrade is not complete".to_owned(),
            why,
            next_command: "skcli status".to_owned(),
            ..Explained::default()
        }),
    }
}
