//! Resources and failover rules of modules, and what their scripts say.

use super::state::answering_server;
use crate::args::calling::{Calling, calling_module};
use crate::args::module::{Checkers, MaybeNamed, Note, Resources, Set};
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::{FAILED, Failure};
use crate::output::Output;
use crate::render::{json, watching};
use api::v1::{
    ModuleListRequest, ModuleStateReply, ModuleStateRequest, NoteRequest, ResourceReply,
    SetResourceRequest, SwitchCheckersRequest,
};

pub(super) async fn resources(
    args: &Resources,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get().or_else(calling_module);
    if let Some(resource) = &args.resource {
        return value(module, resource, args.server.as_deref(), daemon, output).await;
    }
    let is_history = args.history;
    show(
        module,
        daemon,
        output,
        watching::resources_json,
        move |reply| {
            if is_history {
                watching::history(reply)
            } else {
                watching::resources(reply)
            }
        },
    )
    .await
}

pub(super) async fn rules(
    args: &MaybeNamed,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    show(
        args.get(),
        daemon,
        output,
        watching::rules_json,
        watching::rules,
    )
    .await
}

/// Prints something about one module, or about each of all modules.
async fn show(
    module: Option<String>,
    daemon: &DaemonClient,
    output: &Output,
    json: impl Fn(&ModuleStateReply) -> serde_json::Value,
    text: impl Fn(&ModuleStateReply) -> String,
) -> Result<u8, Failure> {
    let mut client = daemon.module().await?;
    match module {
        Some(module) => {
            let reply = answer(0, client.state(ModuleStateRequest { module })).await?;
            output.answer(|| json(&reply), || text(&reply))
        }
        None => {
            let modules = answer(0, client.list(ModuleListRequest {})).await?.modules;
            output.answer(
                || serde_json::json!({ "modules": modules.iter().map(&json).collect::<Vec<_>>() }),
                || watching::each(&modules, &text),
            )
        }
    }
}

/// `get -r`: prints the value of one resource on one server. Scripts read the exit code.
async fn value(
    module: Option<String>,
    resource: &str,
    server: Option<&str>,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = module.ok_or_else(no_module)?;
    let server = match server {
        Some(server) => server.to_owned(),
        None => answering_server(daemon).await?,
    };
    let request = ModuleStateRequest { module };
    let reply = answer(0, daemon.module().await?.state(request)).await?;
    let found = resource_on(&server, resource, &reply)?;
    output.answer(
        || watching::resource_json(&found),
        || format!("{}\n", found.value),
    )?;
    Ok(if found.value == "up" { 0 } else { FAILED })
}

/// Finds a resource. On a server that does not answer its value is "unknown".
fn resource_on(
    server: &str,
    name: &str,
    reply: &ModuleStateReply,
) -> Result<ResourceReply, Failure> {
    let on_server = reply.servers.iter().find(|one| one.server == server);
    let known = on_server.and_then(|one| one.resources.iter().find(|each| each.name == name));
    let silent = on_server.filter(|one| watching::is_silent(one));
    match (known, silent) {
        (Some(known), _) => Ok(known.clone()),
        (None, Some(silent)) => Ok(ResourceReply {
            name: name.to_owned(),
            value: "unknown".to_owned(),
            detail: silent.detail.clone(),
            ..ResourceReply::default()
        }),
        (None, None) => Err(Failure::usage(
            format!(
                "module {} has no resource {name} on server {server}",
                reply.module
            ),
            format!("skcli module resources {}", reply.module),
        )),
    }
}

pub(super) async fn set(args: &Set, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let module = named(&args.name)?;
    let request = SetResourceRequest {
        module: module.clone(),
        resource: args.resource.clone(),
        value: args.value.clone(),
        detail: args.detail.clone(),
        dry_run: args.dry_run,
        author: args.by.clone().unwrap_or_else(author),
    };
    let reply = answer(0, daemon.module().await?.set_resource(request)).await?;
    output.module_change(&module, args.dry_run, &reply)
}

pub(super) async fn checkers(
    args: &Checkers,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = named(&args.name)?;
    let request = SwitchCheckersRequest {
        module: module.clone(),
        on: args.switch == "on",
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(0, daemon.module().await?.switch_checkers(request)).await?;
    output.module_change(&module, args.dry_run, &reply)
}

pub(super) async fn note(
    args: &Note,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (module, text) = args.get(calling_module());
    let module = module.ok_or_else(no_module)?;
    let request = NoteRequest {
        module: module.clone(),
        text,
        level: args.level.clone(),
    };
    let reply = answer(0, daemon.module().await?.note(request)).await?;
    // Scripts write many notes, and a "done" for each would fill the file with their output.
    output.answer(
        || json::change(&module, false, &reply),
        || reply.lines.iter().map(|line| format!("{line}\n")).collect(),
    )
}

pub(super) fn named(name: &Calling) -> Result<String, Failure> {
    name.get(calling_module()).ok_or_else(no_module)
}

pub(super) fn no_module() -> Failure {
    Failure::usage(
        "the module name is missing: pass NAME or -m NAME, or set SK_MODULE in a script",
        "skcli module list",
    )
}
