//! The verbs of `skcli module`. One request is one call of the daemon.

use crate::app::Routes;
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer_within};
use crate::extract::JsonBody;
use crate::outcome::{Outcome, option};
use crate::problem::{Problem, REFUSED};
use api::v1::{DiscardDivergedRequest, ForceRequest, ModuleRequest, SwitchCheckersRequest};
use axum::extract::Path;
use futures_util::FutureExt as _;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(start))
        .routes(routes!(stop))
        .routes(routes!(restart))
        .routes(routes!(swap))
        .routes(routes!(drill))
        .routes(routes!(resync))
        .routes(routes!(prim))
        .routes(routes!(second))
        .routes(routes!(place))
        .routes(routes!(uninstall))
        .routes(routes!(force))
        .routes(routes!(checkers))
        .routes(routes!(discard))
}

/// On which servers. The default is the one that receives the request.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct Target {
    server: String,
    /// All servers of the module.
    all: bool,
}

#[derive(Clone, Copy)]
enum Verb {
    Start,
    Stop,
    Restart,
    Swap,
    Drill,
    Resync,
    Prim,
    Second,
    Place,
    Uninstall,
}

/// Starts a module
#[utoipa::path(post, path = "/api/v1/modules/{module}/start", security(("bearer" = ["Module/Start"])), request_body = Target)]
async fn start(
    change: Change,
    Path(module): Path<String>,
    JsonBody(target): JsonBody<Target>,
) -> Result<Outcome, Problem> {
    run(change, Verb::Start, module, target).await
}

/// Stops a module
#[utoipa::path(post, path = "/api/v1/modules/{module}/stop", security(("bearer" = ["Module/Stop"])), request_body = Target)]
async fn stop(
    change: Change,
    Path(module): Path<String>,
    JsonBody(target): JsonBody<Target>,
) -> Result<Outcome, Problem> {
    run(change, Verb::Stop, module, target).await
}

/// Stops and starts the application where it runs
#[utoipa::path(post, path = "/api/v1/modules/{module}/restart", security(("bearer" = ["Module/Restart"])))]
async fn restart(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    run(change, Verb::Restart, module, Target::default()).await
}

/// Switches over to the secondary
#[utoipa::path(post, path = "/api/v1/modules/{module}/swap", security(("bearer" = ["Module/Swap"])))]
async fn swap(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    run(change, Verb::Swap, module, Target::default()).await
}

/// Tests the standby: switches over, probes the service, and switches back
#[utoipa::path(post, path = "/api/v1/modules/{module}/drill", security(("bearer" = ["Module/Drill"])))]
async fn drill(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    run(change, Verb::Drill, module, Target::default()).await
}

/// Runs a full comparison of the secondary's copy, and saves and replaces what differs
#[utoipa::path(post, path = "/api/v1/modules/{module}/resync", security(("bearer" = ["Module/Resync"])))]
async fn resync(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    run(change, Verb::Resync, module, Target::default()).await
}

/// First start: keeps the files of this server
#[utoipa::path(post, path = "/api/v1/modules/{module}/prim", security(("bearer" = ["Module/Prim"])), request_body = Target)]
async fn prim(
    change: Change,
    Path(module): Path<String>,
    JsonBody(target): JsonBody<Target>,
) -> Result<Outcome, Problem> {
    run(change, Verb::Prim, module, target).await
}

/// First start: this server gets the files of the primary
#[utoipa::path(post, path = "/api/v1/modules/{module}/second", security(("bearer" = ["Module/Second"])), request_body = Target)]
async fn second(
    change: Change,
    Path(module): Path<String>,
    JsonBody(target): JsonBody<Target>,
) -> Result<Outcome, Problem> {
    run(change, Verb::Second, module, target).await
}

/// Gives a module a new second copy
#[utoipa::path(post, path = "/api/v1/modules/{module}/place", security(("bearer" = ["Module/Place"])), request_body = Target)]
async fn place(
    change: Change,
    Path(module): Path<String>,
    JsonBody(target): JsonBody<Target>,
) -> Result<Outcome, Problem> {
    run(change, Verb::Place, module, target).await
}

/// Uninstalls a module; its files stay
#[utoipa::path(delete, path = "/api/v1/modules/{module}", security(("bearer" = ["Module/Uninstall"])))]
async fn uninstall(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    run(change, Verb::Uninstall, module, Target::default()).await
}

async fn run(
    change: Change,
    verb: Verb,
    module: String,
    target: Target,
) -> Result<Outcome, Problem> {
    let (server, place) = match (target.all, target.server.as_str()) {
        (true, "") | (false, "*") => ("*", vec!["--all"]),
        (true, _) => {
            return Err(Problem::invalid(
                REFUSED,
                "give either server or all, not both",
            ));
        }
        (false, server) => (server, option("--server", server)),
    };
    let request = change.person.request(ModuleRequest {
        module: module.clone(),
        server: server.to_owned(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
        // For a drill, this is the time for which a failed probe is tolerated.
        wait_s: if matches!(verb, Verb::Drill) {
            0
        } else {
            change.daemon_wait_s()
        },
        from_script: false,
        chooses_first_primary: false,
        saves_differences: matches!(verb, Verb::Resync),
        expected_epoch: change.expected_epoch,
        errand: change.key.clone().unwrap_or_default().into(),
    });
    let mut client = change.app.daemon.module();
    let (word, call) = match verb {
        Verb::Start => ("start", client.start(request).boxed()),
        Verb::Stop => ("stop", client.stop(request).boxed()),
        Verb::Restart => ("restart", client.restart(request).boxed()),
        Verb::Swap => ("switchover", client.swap(request).boxed()),
        Verb::Drill => ("drill", client.drill(request).boxed()),
        Verb::Resync => ("resync", client.resync(request).boxed()),
        Verb::Prim => ("promote", client.prim(request).boxed()),
        Verb::Second => ("second", client.second(request).boxed()),
        Verb::Place => ("place", client.place(request).boxed()),
        Verb::Uninstall => ("uninstall", client.uninstall(request).boxed()),
    };
    let reply = answer_within(CHANGE_DEADLINE, call).await?;
    let mut command = [vec!["module", word, &module], place].concat();
    command.extend(matches!(verb, Verb::Resync).then_some("--save"));
    let mut outcome = Outcome::new(reply, change.is_dry_run, &command);
    if let (Outcome::Plan(plan), Verb::Swap | Verb::Restart) = (&mut outcome, verb) {
        plan.pause_ms = change
            .module(&module)
            .and_then(|module| median(module.pauses_ms));
    }
    Ok(outcome)
}

fn median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// A dry run needs neither epoch nor reason.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct Force {
    /// The server to promote.
    server: String,
    /// The current epoch of the module.
    epoch: u64,
    /// For the history.
    reason: String,
}

/// Promotes a copy that is missing acknowledged writes
#[utoipa::path(post, path = "/api/v1/modules/{module}/force", security(("bearer" = ["Module/Force"])), request_body = Force)]
async fn force(
    change: Change,
    Path(module): Path<String>,
    JsonBody(body): JsonBody<Force>,
) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let request = change.person.request(ForceRequest {
        module: module.clone(),
        server: body.server.clone(),
        epoch: body.epoch,
        reason: body.reason.clone(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
        wait_s: change.daemon_wait_s(),
    });
    let reply = answer_within(CHANGE_DEADLINE, change.app.daemon.module().force(request)).await?;
    let epoch = reply.epoch.to_string();
    let verb = vec!["module", "promote", &module, "--force", "--epoch", &epoch];
    let command = [
        verb,
        option("--server", &body.server),
        option("--reason", &body.reason),
    ];
    Ok(Outcome::new(reply, change.is_dry_run, &command.concat()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Checkers {
    on: bool,
}

/// Enables or disables the failover rules of a module
#[utoipa::path(post, path = "/api/v1/modules/{module}/checkers", security(("bearer" = ["Module/SwitchCheckers"])), request_body = Checkers)]
async fn checkers(
    change: Change,
    Path(module): Path<String>,
    JsonBody(Checkers { on }): JsonBody<Checkers>,
) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let request = change.person.request(SwitchCheckersRequest {
        module: module.clone(),
        on,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let switch = if on { "on" } else { "off" };
    let command = ["module", "checkers", switch, &module];
    let mut client = change.app.daemon.module();
    change
        .outcome(&command, client.switch_checkers(request))
        .await
}

/// Permanently removes diverged files
#[utoipa::path(delete, path = "/api/v1/modules/{module}/diverged/{server}/{id}", security(("bearer" = ["Module/DiscardDiverged"])))]
async fn discard(
    change: Change,
    Path((module, server, id)): Path<(String, String, u64)>,
) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let request = change.person.request(DiscardDivergedRequest {
        module: module.clone(),
        server: server.clone(),
        id,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let id = id.to_string();
    let command = [
        "module",
        "diverged",
        &module,
        "--discard",
        &id,
        "--server",
        &server,
    ];
    let mut client = change.app.daemon.module();
    change
        .outcome(&command, client.discard_diverged(request))
        .await
}
