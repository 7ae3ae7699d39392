//! The verbs of `skcli farm`, and `skcli node drain`.

use crate::args::calling::calling_module;
use crate::args::farm::{Drain, Explain, FarmVerb, TrafficSwitch};
use crate::args::module::MaybeNamed;
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{farm, json, module as text};
use api::v1::{DrainRequest, FarmExplainRequest, ModuleStateRequest, TrafficRequest};

pub(crate) async fn run(
    verb: &FarmVerb,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    match verb {
        FarmVerb::State(args) => state(args, daemon, output).await,
        FarmVerb::Explain(args) => explain(args, daemon, output).await,
        FarmVerb::Traffic(args) => traffic(args, daemon, output).await,
    }
}

async fn state(args: &MaybeNamed, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let module = args.get().unwrap_or_default();
    let reply = answer(0, daemon.farm().await?.state(ModuleStateRequest { module })).await?;
    output.answer(
        || farm::states_json(&reply.farms),
        || farm::states(&reply.farms),
    )
}

async fn explain(args: &Explain, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = FarmExplainRequest {
        module: args.module.clone().unwrap_or_default(),
        client: args.client.clone(),
    };
    let reply = answer(0, daemon.farm().await?.explain(request)).await?;
    output.answer(
        || farm::answers_json(&reply.answers),
        || farm::answers(&reply.answers),
    )
}

async fn traffic(
    args: &TrafficSwitch,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get(calling_module());
    let module = module.ok_or_else(|| {
        Failure::usage(
            "the module name is missing",
            "skcli farm traffic open -m NAME    or    skcli farm traffic close -m NAME",
        )
    })?;
    let request = TrafficRequest {
        module: module.clone(),
        open: args.switch == "open",
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(0, daemon.farm().await?.traffic(request)).await?;
    output.module_change(&module, args.dry_run, &reply)
}

pub(crate) async fn drain(
    args: &Drain,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let request = DrainRequest {
        server: args.server.clone().unwrap_or_default(),
        undo: args.undo,
        wait_s: args.wait.unwrap_or(0),
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(request.wait_s, daemon.farm().await?.drain(request)).await?;
    output.answer(
        || json::lines(args.dry_run, &reply),
        || text::change(args.dry_run, &reply),
    )
}
