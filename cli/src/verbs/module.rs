//! The verbs of `skcli module`.

use super::{asking, configuration, errd, local, new, state, stats, watching};
use crate::args::module::{
    Change, Diverged, Drill, Install, Log, ModuleVerb, Named, Placed, Prim, Resync, Swap, Verify,
    Waited,
};
use crate::author::author;
use crate::connection::{DaemonClient, PACKAGE_WAIT_S, answer};
use crate::failure::{DIFFERS, Failure, REFUSED};
use crate::output::Output;
use crate::package;
use crate::render::{json, module as text, verification};
use api::v1::{
    ChangeReply, DiscardDivergedRequest, DivergedRequest, ForceRequest, InstallRequest, LogRequest,
    ModuleListRequest, ModuleRequest, VerifyRequest,
};
use tokio_stream::StreamExt;

/// A server may take this long to read, or to remove, the files that it set aside.
const DIVERGED_WAIT_S: u64 = 60;
/// The daemon allows 15 minutes for each of the two stops and starts of a drill.
const DRILL_WAIT_S: u64 = 3600;

pub(crate) async fn run(
    verb: &ModuleVerb,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    match verb {
        ModuleVerb::Install(args) => install(args, daemon, output).await,
        ModuleVerb::Config(args) => configuration::config(args, daemon, output).await,
        ModuleVerb::Uninstall(args) => uninstall(args, daemon, output).await,
        ModuleVerb::List => list(daemon, output).await,
        ModuleVerb::Start(args) => start(args, daemon, output).await,
        ModuleVerb::Stop(args) => stop(args, daemon, output).await,
        ModuleVerb::Restart(args) => restart(args, daemon, output).await,
        ModuleVerb::Swap(args) => swap(args, daemon, output).await,
        ModuleVerb::Match(args) => super::protect::match_servers(args, daemon, output).await,
        ModuleVerb::Saved(args) => super::protect::saved(args, daemon, output).await,
        ModuleVerb::RestoreFiles(args) => super::protect::restore_files(args, daemon, output).await,
        ModuleVerb::Coverage(args) => super::protect::coverage(args.get(), daemon, output).await,
        ModuleVerb::Add(args) => super::protect::add(args, daemon, output).await,
        ModuleVerb::Exec(args) => super::exec::exec(args, daemon).await,
        ModuleVerb::Drill(args) => drill(args, daemon, output).await,
        ModuleVerb::Maintenance(args) => super::maintenance::module(args, daemon, output).await,
        ModuleVerb::Backup(args) => super::maintenance::backup(args, daemon, output).await,
        ModuleVerb::Adopt(args) => super::maintenance::adopt(args, daemon, output).await,
        ModuleVerb::FinishUpdate(args) => {
            super::maintenance::finish_update(args, daemon, output).await
        }
        ModuleVerb::Prim(args) => prim(args, daemon, output).await,
        ModuleVerb::Second(args) => second(args, daemon, output).await,
        ModuleVerb::Place(args) => place(args, daemon, output).await,
        ModuleVerb::State(args) => state::state(args, daemon, output).await,
        ModuleVerb::Resources(args) => watching::resources(args, daemon, output).await,
        ModuleVerb::Set(args) => watching::set(args, daemon, output).await,
        ModuleVerb::Rules(args) => watching::rules(args, daemon, output).await,
        ModuleVerb::Checkers(args) => watching::checkers(args, daemon, output).await,
        ModuleVerb::Errd(args) => errd::errd(args, daemon, output).await,
        ModuleVerb::Failures(args) => errd::failures(args, daemon, output).await,
        ModuleVerb::Note(args) => watching::note(args, daemon, output).await,
        ModuleVerb::Ask(args) => asking::ask(args, daemon, output).await,
        ModuleVerb::Log(args) => log(args, daemon, output).await,
        ModuleVerb::Explain(args) => explain(args, daemon, output).await,
        ModuleVerb::Stats(args) => stats::stats(args, daemon, output).await,
        ModuleVerb::Diverged(args) => diverged(args, daemon, output).await,
        ModuleVerb::Verify(args) => verify(args, daemon, output).await,
        ModuleVerb::Resync(args) => resync(args, daemon, output).await,
        ModuleVerb::New(args) => new::new(args, daemon, output).await,
        ModuleVerb::Check(args) => local::check(args, output),
        ModuleVerb::Pack(args) => local::pack(args, output),
    }
}

async fn install(args: &Install, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let name = match args.module() {
        Some(name) => name,
        None => package::module_name_of(&args.file)?,
    };
    let request = InstallRequest {
        takes_address: false,
        module: name.clone(),
        package: package::read_checked(&args.file)?.into(),
        servers: args.servers.clone(),
        makes_directories: false,
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(PACKAGE_WAIT_S, daemon.module().await?.install(request)).await?;
    output.answer(
        || json::install(&name, args.dry_run, &reply),
        || text::install(&name, args.dry_run, daemon.console().is_some(), &reply),
    )
}

async fn uninstall(args: &Change, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = request(args);
    let reply = answer(0, daemon.module().await?.uninstall(request)).await?;
    changed(args, &reply, output)
}

async fn list(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let reply = answer(0, daemon.module().await?.list(ModuleListRequest {})).await?;
    output.answer(
        || json::modules(&reply.modules),
        || text::list(&reply.modules),
    )
}

async fn start(args: &Placed, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = placed_request(args);
    let reply = answer(request.wait_s, daemon.module().await?.start(request)).await?;
    changed(&args.waited.change, &reply, output)
}

async fn stop(args: &Placed, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut request = placed_request(args);
    // The state names a script that stops a module, also one that does not name itself.
    if let Ok(script) = std::env::var("SK_SCRIPT")
        && !request.from_script
    {
        (request.author, request.from_script) = (script, true);
    }
    let reply = answer(request.wait_s, daemon.module().await?.stop(request)).await?;
    changed(&args.waited.change, &reply, output)
}

async fn restart(args: &Waited, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = waited_request(args);
    let reply = answer(request.wait_s, daemon.module().await?.restart(request)).await?;
    changed(&args.change, &reply, output)
}

async fn swap(args: &Swap, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = waited_request(&args.waited);
    let reply = match args.cancel {
        true => answer(0, daemon.protection().await?.cancel_move(request)).await?,
        false => super::switchover::run(request, daemon, output).await?,
    };
    changed(&args.waited.change, &reply, output)
}

async fn drill(args: &Drill, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = ModuleRequest {
        wait_s: args.grace,
        ..request(&args.change)
    };
    let reply = answer(DRILL_WAIT_S, daemon.module().await?.drill(request)).await?;
    changed(&args.change, &reply, output)
}

async fn prim(args: &Prim, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    if args.force {
        return force(args, daemon, output).await;
    }
    let request = placed_request(&args.placed);
    let reply = answer(request.wait_s, daemon.module().await?.prim(request)).await?;
    changed(&args.placed.waited.change, &reply, output)
}

/// `prim --force`. Without epoch and reason it only shows the cost, and the command that does it.
async fn force(args: &Prim, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let waited = &args.placed.waited;
    let is_complete = args.epoch.is_some() && args.reason.is_some();
    let is_dry_run = waited.change.dry_run || !is_complete;
    let name = waited.change.name.get();
    if args.placed.all {
        return Err(Failure::usage(
            "--all is not possible here, because only one server can be primary",
            format!("skcli module promote {name} --server NAME --force"),
        ));
    }
    let request = ForceRequest {
        module: name.clone(),
        server: args.placed.server.clone().unwrap_or_default(),
        epoch: args.epoch.unwrap_or(0),
        reason: args.reason.clone().unwrap_or_default(),
        dry_run: is_dry_run,
        author: waited.change.by.clone().unwrap_or_else(author),
        wait_s: waited.wait,
    };
    let reply = answer(waited.wait, daemon.module().await?.force(request)).await?;
    output.module_change(&name, is_dry_run, &reply)?;
    // The operator asked for the change and not for a dry run, so a script must see that nothing was done.
    let is_refused = is_dry_run && !waited.change.dry_run;
    Ok(if is_refused { REFUSED } else { 0 })
}

async fn second(args: &Placed, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = placed_request(args);
    let reply = answer(request.wait_s, daemon.module().await?.second(request)).await?;
    changed(&args.waited.change, &reply, output)
}

async fn place(args: &Placed, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = placed_request(args);
    let reply = answer(request.wait_s, daemon.module().await?.place(request)).await?;
    changed(&args.waited.change, &reply, output)
}

async fn log(args: &Log, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = LogRequest {
        module: args.name.get(),
        newest: args.newest,
        follow: args.follow,
    };
    let mut lines = answer(0, daemon.module().await?.log(request)).await?;
    while let Some(line) = lines.next().await {
        let line = line.map_err(Failure::from_status)?;
        output.line(|| json::log_line(&line), || text::log_line(&line))?;
    }
    Ok(0)
}

async fn explain(args: &Named, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let name = args.get();
    let request = ModuleRequest {
        module: name.clone(),
        ..ModuleRequest::default()
    };
    let reply = answer(0, daemon.module().await?.explain(request)).await?;
    output.answer(
        || json::explain(&name, &reply),
        || text::explain(&name, &reply),
    )
}

async fn diverged(args: &Diverged, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let name = args.name.get();
    if let Some(id) = args.discard {
        let request = DiscardDivergedRequest {
            module: name.clone(),
            server: args.server.clone().unwrap_or_default(),
            id,
            dry_run: args.dry_run,
            author: author(),
        };
        let mut client = daemon.module().await?;
        let reply = answer(DIVERGED_WAIT_S, client.discard_diverged(request)).await?;
        return output.module_change(&name, args.dry_run, &reply);
    }
    let request = DivergedRequest {
        module: name.clone(),
        ..DivergedRequest::default()
    };
    let reply = answer(DIVERGED_WAIT_S, daemon.module().await?.diverged(request)).await?;
    output.answer(
        || json::diverged(&name, &reply),
        || text::diverged(&name, &reply),
    )
}

/// Has no deadline, because it reads every byte of both copies.
async fn verify(args: &Verify, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let ModuleRequest {
        module,
        dry_run,
        author,
        ..
    } = request(&args.change);
    let request = VerifyRequest {
        module: module.clone(),
        repair: args.repair,
        dry_run,
        author,
    };
    let mut client = daemon.module().await?;
    output.hint(&format!(
        "comparing; skcli module status {module} shows the progress"
    ));
    let reply = client
        .verify(request)
        .await
        .map_err(Failure::from_status)?
        .into_inner();
    output.answer(
        || verification::json(&module, &reply),
        || verification::text(&module, &reply),
    )?;
    Ok(if verification::is_equal(&reply) {
        0
    } else {
        DIFFERS
    })
}

async fn resync(args: &Resync, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = ModuleRequest {
        saves_differences: args.save,
        ..waited_request(&args.waited)
    };
    let reply = answer(request.wait_s, daemon.module().await?.resync(request)).await?;
    changed(&args.waited.change, &reply, output)
}

/// The request of a verb that acts at once, and on no particular server.
fn request(change: &Change) -> ModuleRequest {
    ModuleRequest {
        module: change.name.get(),
        server: String::new(),
        dry_run: change.dry_run,
        author: change.by.clone().unwrap_or_else(author),
        wait_s: 0,
        from_script: change.by.is_some() && std::env::var("SK_MODULE").is_ok(),
        ..ModuleRequest::default()
    }
}

fn waited_request(waited: &Waited) -> ModuleRequest {
    ModuleRequest {
        wait_s: waited.wait,
        expected_epoch: waited.expect_epoch.unwrap_or(0),
        ..request(&waited.change)
    }
}

/// The daemon reads the server "*" as all servers of the module, and "" as the one that answers.
fn placed_request(placed: &Placed) -> ModuleRequest {
    let server = if placed.all {
        "*"
    } else {
        placed.server.as_deref().unwrap_or_default()
    };
    ModuleRequest {
        server: server.to_owned(),
        ..waited_request(&placed.waited)
    }
}

/// Prints the answer to a change, or to its dry run.
fn changed(change: &Change, reply: &ChangeReply, output: &Output) -> Result<u8, Failure> {
    output.module_change(&change.name.get(), change.dry_run, reply)
}
