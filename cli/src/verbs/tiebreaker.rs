//! The verbs of `skcli cluster tiebreaker`, and `skcli cluster takeover`.

use crate::args::tiebreaker::{SetTiebreaker, Takeover, TiebreakerVerb};
use crate::author::author;
use crate::confirm::confirm;
use crate::connection::{DaemonClient, answer};
use crate::failure::{Failure, NOT_READY};
use crate::output::Output;
use crate::render::tiebreaker::{json, text};
use api::v1::{
    SeizeRequest, SetTiebreakerRequest, TestTiebreakerRequest, TiebreakerStateRequest,
    UnsetTiebreakerRequest,
};
use std::collections::HashMap;
use std::io::{self, IsTerminal};

/// The race for a store makes hundreds of calls, perhaps to another continent.
const RACE_WAIT_S: u64 = 600;
/// The daemon answers when the new voters are in force.
const VOTERS_WAIT_S: u64 = 90;

pub(crate) async fn run(
    verb: &TiebreakerVerb,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    match verb {
        TiebreakerVerb::Set(args) => set(args, daemon, output).await,
        TiebreakerVerb::State { .. } => state(daemon, output).await,
        TiebreakerVerb::Test(args) => test(args.dry_run, daemon, output).await,
        TiebreakerVerb::Unset(args) => unset(args.dry_run, daemon, output).await,
        TiebreakerVerb::Seize(args) => takeover(args, daemon, output).await,
    }
}

async fn set(args: &SetTiebreaker, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let switch_options: HashMap<_, _> = args.options.iter().cloned().collect();
    if switch_options.len() < args.options.len() {
        return Err(Failure::usage(
            "--options names a server twice",
            "repeat the command with one file for each server",
        ));
    }
    let given = |value: &Option<String>| value.clone().unwrap_or_default();
    let request = SetTiebreakerRequest {
        store: given(&args.store),
        endpoint: given(&args.endpoint),
        region: given(&args.region),
        secret_file: given(&args.secret_file),
        switch_agent: given(&args.switch),
        switch_options,
        router: given(&args.router),
        accept_split_brain: args.accept_split_brain,
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(RACE_WAIT_S, daemon.cluster().await?.set_tiebreaker(request)).await?;
    output.change(args.dry_run, &reply)
}

async fn state(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut cluster = daemon.cluster().await?;
    let view = answer(0, cluster.tiebreaker_state(TiebreakerStateRequest {})).await?;
    output.answer(|| json(&view), || text(&view))
}

async fn test(dry_run: bool, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = TestTiebreakerRequest { dry_run };
    let mut cluster = daemon.cluster().await?;
    let reply = answer(RACE_WAIT_S, cluster.test_tiebreaker(request)).await?;
    let Some(view) = reply.found else {
        return output.planned(&reply.plan);
    };
    output.answer(|| json(&view), || text(&view))?;
    let is_well = view.servers.iter().all(|each| each.is_healthy);
    Ok(if is_well { 0 } else { NOT_READY })
}

async fn unset(dry_run: bool, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = UnsetTiebreakerRequest {
        dry_run,
        author: author(),
    };
    let mut cluster = daemon.cluster().await?;
    let reply = answer(VOTERS_WAIT_S, cluster.unset_tiebreaker(request)).await?;
    output.change(dry_run, &reply)
}

/// A person sees the plan and is asked. For a script its `--reason` is the confirmation.
pub(crate) async fn takeover(
    args: &Takeover,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let request = |dry_run| SeizeRequest {
        reason: args.reason.clone().unwrap_or_default(),
        dry_run,
        author: author(),
    };
    let (mut cluster, dry_run) = (daemon.cluster().await?, args.sure.dry_run);
    if !dry_run && io::stdin().is_terminal() {
        let plan = answer(0, cluster.seize(request(true))).await?;
        confirm(&plan.lines, &args.sure)?;
    }
    let reply = answer(VOTERS_WAIT_S, cluster.seize(request(dry_run))).await?;
    output.change(dry_run, &reply)
}
