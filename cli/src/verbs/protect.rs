//! `skcli protect`, `skcli unprotect` and `skcli module match`. Each shows the plan of a dry run, asks, and repeats the call.

use std::time::{Duration, Instant};

use api::plan::Kind;
use api::v1::{
    AddPathsRequest, ChangeReply, CoverageRequest, Explained, ListServicesRequest, MatchRequest,
    ModuleState, ModuleStateRequest, ProtectRequest, Quality, ReintegrationReply,
    RestoreFilesRequest, SavedRequest, UnprotectRequest,
};

use crate::args::cluster::Sure;
use crate::args::protect::{Add, Match, Protect, RestoreFiles, Saved, Unprotect};
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::{confirm, render};

/// Each step of the daemon has a shorter deadline.
pub(super) const WAIT_S: u64 = 4 * 3600;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const FIRST_CHECKS_MAX: Duration = Duration::from_secs(30);
/// A standby that shows no sync for this long needs an operator.
const STALL_MAX: Duration = Duration::from_secs(60);
/// So does one whose sync has been interrupted this often without getting further.
const FRUITLESS_ATTEMPTS_MAX: u64 = 10;

pub(crate) async fn protect(
    args: &Protect,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    if args.address.is_none() && args.vm.is_none() {
        return list(daemon, output).await;
    }
    let request = ProtectRequest {
        module: args.name.clone().unwrap_or_default(),
        units: args.units.clone(),
        compose: args.compose.clone(),
        address: args.address.clone().unwrap_or_default(),
        vm: args.vm.clone().unwrap_or_default(),
        standby: args.standby.clone().unwrap_or_default(),
        directories: args.dir.clone(),
        files: args.file.clone(),
        local: args.local.clone(),
        without: args.without.clone(),
        no_data: args.no_data,
        farm: args.farm,
        whole_server: args.whole_server,
        servers: args.servers.clone(),
        replace_standby: args.replace_standby,
        host_name: args.host_name,
        logins: args.logins,
        test: args.test.clone().unwrap_or_default(),
        expect: args.expect.clone().unwrap_or_default(),
        plan_digest: String::new(),
        dry_run: true,
        author: author(),
    };
    let mut client = daemon.protection().await?;
    let planned = answer(WAIT_S, client.protect(request.clone())).await?;
    let (module, plan) = (planned.module, planned.change.unwrap_or_default());
    if args.sure.dry_run {
        return output.module_change(&module, true, &plan);
    }
    if show_and_ask(plan, &args.sure, output)? {
        let work = if args.vm.is_some() {
            "adopting the guest"
        } else if args.whole_server {
            "copying the system, then restarting its services in a container"
        } else if args.farm {
            "copying the files, and starting the application on one server after another"
        } else {
            "preparing the standby and restarting the application"
        };
        output.progress(&format!("{work}; this continues if you press Ctrl-C"))?;
    }
    // A console closes the connection while the question waits.
    client = daemon.protection().await?;
    let mut done = answer(
        WAIT_S,
        client.protect(ProtectRequest {
            dry_run: false,
            plan_digest: planned.plan_digest,
            ..request
        }),
    )
    .await?
    .change
    .unwrap_or_default();
    if !args.no_wait && !args.farm {
        wait_for_sync(&module, daemon, output).await?;
        if !args.sure.yes
            && confirm::offer(&format!(
                "the standby is in sync; test it now with a drill, which {} twice?",
                if args.vm.is_some() {
                    "moves the guest"
                } else {
                    "disconnects clients"
                }
            ))
        {
            output.progress(&done.into_plan().printed().join("\n"))?;
            let request = api::v1::ModuleRequest {
                module: module.clone(),
                author: author(),
                ..Default::default()
            };
            done = drill_when_checked(request, daemon).await?;
        } else {
            done = done.followed_by([format!(
                "the standby is in sync; to test it: skcli module drill {module}"
            )]);
        }
    }
    output.module_change(&module, false, &done)
}

/// A drill is refused until the first checks of the module have finished, and a small copy is in sync before that.
async fn drill_when_checked(
    request: api::v1::ModuleRequest,
    daemon: &DaemonClient,
) -> Result<ChangeReply, Failure> {
    let (mut client, began) = (daemon.module().await?, Instant::now());
    let trial = api::v1::ModuleRequest {
        dry_run: true,
        ..request.clone()
    };
    while began.elapsed() < FIRST_CHECKS_MAX
        && answer(0, client.drill(trial.clone())).await.is_err()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    answer(WAIT_S, client.drill(request)).await
}

pub(crate) async fn unprotect(
    args: &Unprotect,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get();
    let request = |dry_run| UnprotectRequest {
        module: module.clone(),
        force: args.force,
        dry_run,
        author: author(),
    };
    let call = async |dry_run| {
        let mut client = daemon.protection().await?;
        answer(WAIT_S, client.unprotect(request(dry_run))).await
    };
    change(&module, &args.sure, output, call).await
}

pub(super) async fn match_servers(
    args: &Match,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get();
    let request = |dry_run| MatchRequest {
        module: module.clone(),
        from: args.from.clone().unwrap_or_default(),
        host: args.host_settings,
        files: args.file.clone(),
        dry_run,
        author: author(),
    };
    let call = async |dry_run| {
        let mut client = daemon.protection().await?;
        answer(WAIT_S, client.match_servers(request(dry_run))).await
    };
    change(&module, &args.sure, output, call).await
}

pub(super) async fn saved(
    args: &Saved,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get();
    let request = SavedRequest {
        module: module.clone(),
        files: args.file.clone(),
    };
    let view = answer(WAIT_S, daemon.protection().await?.list_saved(request)).await?;
    output.answer(
        || serde_json::json!(view),
        || render::protect::saved(&module, &view),
    )
}

pub(super) async fn restore_files(
    args: &RestoreFiles,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get();
    let request = |dry_run| RestoreFilesRequest {
        module: module.clone(),
        set: args.set.clone(),
        server: args.server.clone().unwrap_or_default(),
        files: args.file.clone(),
        dry_run,
        author: author(),
    };
    let call = async |dry_run| {
        let mut client = daemon.protection().await?;
        answer(WAIT_S, client.restore_files(request(dry_run))).await
    };
    change(&module, &args.sure, output, call).await
}

pub(super) async fn coverage(
    module: String,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let request = CoverageRequest {
        module: module.clone(),
    };
    let view = answer(WAIT_S, daemon.protection().await?.coverage(request)).await?;
    output.answer(
        || serde_json::json!(view),
        || render::protect::coverage(&module, &view),
    )
}

pub(super) async fn add(args: &Add, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let module = args.name.get();
    let request = |dry_run| AddPathsRequest {
        module: module.clone(),
        directories: args.dir.clone(),
        files: args.file.clone(),
        local: args.local.clone(),
        logins: args.logins,
        units: args.unit.clone(),
        compose: args.compose.clone(),
        dropped: args.drop.clone(),
        test: args.test.clone().unwrap_or_default(),
        expect: args.expect.clone().unwrap_or_default(),
        dry_run,
        author: author(),
    };
    let call = async |dry_run| {
        let mut client = daemon.protection().await?;
        answer(WAIT_S, client.add_paths(request(dry_run))).await
    };
    change(&module, &args.sure, output, call).await
}

/// With `--yes` the plan is not printed: it may quote a password, and the output of a script ends up in logs.
async fn change(
    module: &str,
    sure: &Sure,
    output: &Output,
    call: impl AsyncFn(bool) -> Result<ChangeReply, Failure>,
) -> Result<u8, Failure> {
    if !sure.dry_run && !sure.yes {
        let plan = call(true).await?;
        if !show_and_ask(plan.clone(), sure, output)? {
            return output.module_change(module, false, &plan);
        }
    }
    output.module_change(module, sure.dry_run, &call(sure.dry_run).await?)
}

/// False if the plan changes nothing.
fn show_and_ask(reply: ChangeReply, sure: &Sure, output: &Output) -> Result<bool, Failure> {
    let plan = reply.into_plan();
    if plan.lines.iter().all(|it| it.kind() != Kind::Step) {
        return Ok(false);
    }
    output.progress(&plan.printed().join("\n"))?;
    if sure.yes {
        Ok(true)
    } else {
        confirm::approve().map(|()| true)
    }
}

async fn list(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let view = answer(
        0,
        daemon
            .protection()
            .await?
            .list_services(ListServicesRequest {}),
    )
    .await?;
    output.answer(
        || serde_json::json!(view),
        || render::protect::services(&view),
    )
}

/// The furthest that a sync has got.
#[derive(Default)]
struct Furthest {
    percent: Option<u64>,
    /// How often it had been interrupted by then.
    interruptions: u64,
}

impl Furthest {
    /// Notes `progress`, and returns true if the sync keeps failing at the same place.
    fn is_stuck(&mut self, progress: &ReintegrationReply) -> bool {
        let percent = Some(progress.percent.unwrap_or(0));
        if percent > self.percent {
            (self.percent, self.interruptions) = (percent, progress.interruptions);
        }
        progress.interruptions >= self.interruptions + FRUITLESS_ATTEMPTS_MAX
    }
}

async fn wait_for_sync(
    module: &str,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<(), Failure> {
    let (mut client, mut active_at, mut show_at) =
        (daemon.module().await?, Instant::now(), Instant::now());
    let mut furthest = Furthest::default();
    loop {
        let state = answer(
            0,
            client.state(ModuleStateRequest {
                module: module.to_owned(),
            }),
        )
        .await?;
        if state
            .servers
            .iter()
            .any(|it| it.state() == ModuleState::Second && it.quality() == Quality::Ready)
        {
            return Ok(());
        }
        let mut servers = state.servers.iter();
        let is_stuck = (servers.clone())
            .filter_map(|server| server.reintegration.as_ref())
            .any(|progress| furthest.is_stuck(progress));
        if !is_stuck && let Some(line) = servers.find_map(render::protect::sync_progress) {
            active_at = Instant::now();
            if active_at >= show_at {
                show_at = active_at + PROGRESS_INTERVAL;
                output.progress(&line)?;
            }
        } else if is_stuck || active_at.elapsed() >= STALL_MAX {
            let explained = Explained {
                what: format!("module {module} is installed, but its standby is not in sync"),
                why: Vec::from_iter(
                    state
                        .servers
                        .iter()
                        .map(|it| format!("{}: {}", it.server, it.detail)),
                )
                .join("; "),
                next_command: "skcli status".to_owned(),
                ..Explained::default()
            };
            return Err(Failure::Refused {
                code: tonic::Code::DeadlineExceeded,
                explained: Box::new(explained),
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_a_sync_that_keeps_failing_at_the_same_place_is_stuck() {
        let mut furthest = Furthest::default();
        for (percent, interruptions, is_stuck) in [
            (None, 40, false),
            (Some(3), 49, false),
            (Some(0), 58, false),
            (Some(3), 59, true),
        ] {
            let progress = ReintegrationReply {
                percent,
                interruptions,
                ..ReintegrationReply::default()
            };
            assert_eq!(furthest.is_stuck(&progress), is_stuck, "{progress:?}");
        }
    }
}
