//! `skcli module status`.

use crate::args::module::State;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{health, json, module as text};
use api::v1::{
    ClusterStateRequest, ModuleListRequest, ModuleState, ModuleStateReply, ModuleStateRequest,
};

const WATCH_EVERY: std::time::Duration = std::time::Duration::from_secs(1);

pub(super) async fn state(
    args: &State,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    if args.quiet {
        // Every failure has the same exit code, because the others stand for states.
        return Ok(quiet_state(args, daemon, output)
            .await
            .unwrap_or_else(|failure| {
                output.failure(&failure);
                text::state_number(ModuleState::Unknown)
            }));
    }
    if args.verbose {
        return super::asking::verbose_state(args, daemon, output).await;
    }
    if args.watch {
        return watch(args, daemon, output).await;
    }
    let mut client = daemon.module().await?;
    match args.name.get() {
        Some(module) => {
            let state = answer(
                0,
                client.state(ModuleStateRequest {
                    module: module.clone(),
                }),
            );
            let (reply, view) = tokio::join!(state, super::status::module_view(daemon, &module));
            let (reply, view) = (reply?, view.unwrap_or_default());
            output.answer(
                || health::added_to(json::module(&reply), &view),
                || text::state(&reply) + &health::text(&view),
            )
        }
        None => {
            let reply = answer(0, client.list(ModuleListRequest {})).await?;
            output.answer(
                || json::modules(&reply.modules),
                || text::states(&reply.modules),
            )
        }
    }
}

async fn watch(args: &State, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut client = daemon.module().await?;
    loop {
        if let Some(module) = args.name.get() {
            let reply = answer(0, client.state(ModuleStateRequest { module })).await?;
            output.screen(|| json::module(&reply), || text::state(&reply))?;
        } else {
            let all = answer(0, client.list(ModuleListRequest {})).await?.modules;
            output.screen(|| json::modules(&all), || text::states(&all))?;
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

/// `state -q`: prints the state on one server as a word, and returns its number.
async fn quiet_state(args: &State, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let module = args.name.get().ok_or_else(|| {
        Failure::usage(
            "-q needs the name of one module",
            "skcli module status -q NAME",
        )
    })?;
    let server = match &args.server {
        Some(server) => server.clone(),
        None => answering_server(daemon).await?,
    };
    let request = ModuleStateRequest { module };
    let reply = answer(0, daemon.module().await?.state(request)).await?;
    let state = state_on(&server, &reply)?;
    output.answer(|| json::word(state), || format!("{}\n", state.word()))?;
    Ok(text::state_number(state))
}

/// The name of the server whose daemon answers.
pub(super) async fn answering_server(daemon: &DaemonClient) -> Result<String, Failure> {
    let reply = answer(0, daemon.cluster().await?.state(ClusterStateRequest {})).await?;
    let me = reply
        .members
        .into_iter()
        .find(|member| member.id == reply.answered_by);
    Ok(me.map(|member| member.name).unwrap_or_default())
}

fn state_on(server: &str, reply: &ModuleStateReply) -> Result<ModuleState, Failure> {
    let found = reply.servers.iter().find(|one| one.server == server);
    found.map(|one| one.state()).ok_or_else(|| {
        Failure::usage(
            format!("module {} is not on server {server}", reply.module),
            format!("skcli module status {}", reply.module),
        )
    })
}
