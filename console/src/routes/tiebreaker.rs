//! How a pair breaks ties, and the step by hand when the other server is off.

use crate::app::{App, Routes};
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within};
use crate::extract::JsonBody;
use crate::login::person::Person;
use crate::outcome::{Outcome, option};
use crate::problem::Problem;
use api::plan::Plan;
use api::v1::{
    SeizeRequest, SetTiebreakerRequest, TestTiebreakerRequest, TiebreakerServer,
    TiebreakerStateRequest, TiebreakerView, UnsetTiebreakerRequest,
};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(tiebreaker, set_tiebreaker, unset_tiebreaker))
        .routes(routes!(test_tiebreaker))
        .routes(routes!(seize))
}

/// How ties are broken, and what each server found at its last check
#[utoipa::path(get, path = "/api/v1/cluster/tiebreaker", security(("bearer" = ["Cluster/TiebreakerState"])),
    responses((status = 200, body = TiebreakerView)))]
async fn tiebreaker(
    State(app): State<Arc<App>>,
    person: Person,
) -> Result<Json<TiebreakerView>, Problem> {
    let request = person.request(TiebreakerStateRequest {});
    let view = answer(app.daemon.cluster().tiebreaker_state(request)).await?;
    Ok(Json(view))
}

/// Exactly one of `store`, `switch` and `router`. Files are named by absolute paths, and exist on both servers.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct NewTiebreaker {
    /// A directory on a share, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, or the URL of an Azure container.
    store: String,
    /// Of a bucket.
    endpoint: String,
    region: String,
    /// The file with the key of the store. The key itself never passes through the console.
    secret_file: String,
    /// A fence agent, such as `fence_ipmilan`.
    switch: String,
    /// For each server, the file that says how its switch is reached.
    options: BTreeMap<String, String>,
    /// An IP address.
    router: String,
    /// A router needs it.
    accept_split_brain: bool,
}

/// Sets or replaces the tie-breaker of a pair
#[utoipa::path(put, path = "/api/v1/cluster/tiebreaker", security(("bearer" = ["Cluster/SetTiebreaker"])), request_body = NewTiebreaker)]
async fn set_tiebreaker(
    change: Change,
    JsonBody(body): JsonBody<NewTiebreaker>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    let request = change.person.request(SetTiebreakerRequest {
        store: body.store.clone(),
        endpoint: body.endpoint.clone(),
        region: body.region.clone(),
        secret_file: body.secret_file.clone(),
        switch_agent: body.switch.clone(),
        switch_options: body.options.clone().into_iter().collect(),
        router: body.router.clone(),
        accept_split_brain: body.accept_split_brain,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let mut cluster = change.app.daemon.cluster();
    let reply = answer_within(CHANGE_DEADLINE, cluster.set_tiebreaker(request)).await?;
    let options = body.options.iter();
    let options: Vec<_> = options
        .map(|(server, file)| format!("{server}={file}"))
        .collect();
    let options = options.join(",");
    let mut command = vec!["cluster", "tiebreaker", "set"];
    command.extend((!body.store.is_empty()).then_some(body.store.as_str()));
    for (name, value) in [
        ("--endpoint", &body.endpoint),
        ("--region", &body.region),
        ("--secret-file", &body.secret_file),
        ("--switch", &body.switch),
        ("--options", &options),
        ("--router", &body.router),
    ] {
        command.extend(option(name, value));
    }
    command.extend(body.accept_split_brain.then_some("--accept-split-brain"));
    Ok(Outcome::new(reply, change.is_dry_run, &command))
}

/// Removes the tie-breaker of a pair
#[utoipa::path(delete, path = "/api/v1/cluster/tiebreaker", security(("bearer" = ["Cluster/UnsetTiebreaker"])))]
async fn unset_tiebreaker(change: Change) -> Result<Outcome, Problem> {
    let request = change.person.request(UnsetTiebreakerRequest {
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let mut cluster = change.app.daemon.cluster();
    let reply = answer_within(CHANGE_DEADLINE, cluster.unset_tiebreaker(request)).await?;
    let command = ["cluster", "tiebreaker", "unset"];
    Ok(Outcome::new(reply, change.is_dry_run, &command))
}

/// Makes both servers check the tie-breaker now; 409 when it fails for one
#[utoipa::path(post, path = "/api/v1/cluster/tiebreaker/test", security(("bearer" = ["Cluster/TestTiebreaker"])))]
async fn test_tiebreaker(change: Change) -> Result<Outcome, Problem> {
    let dry_run = change.is_dry_run;
    let request = change.person.request(TestTiebreakerRequest { dry_run });
    let mut cluster = change.app.daemon.cluster();
    let reply = answer_within(CHANGE_DEADLINE, cluster.test_tiebreaker(request)).await?;
    if dry_run {
        let command = ["cluster", "tiebreaker", "test"];
        let plan = reply.typed.unwrap_or_default();
        return Ok(Outcome::of_lines(plan, true, &command));
    }
    let servers = reply.found.unwrap_or_default().servers;
    let line = |each: &TiebreakerServer| format!("{}: {}", each.server, each.detail);
    let lines: Vec<String> = servers.iter().map(line).collect();
    if servers.iter().any(|each| !each.is_healthy) {
        let problem = Problem::not_now("the tie-breaker failed its test", lines.join("; "));
        return Err(problem.next("skcli cluster tiebreaker status"));
    }
    Ok(Outcome::of_lines(Plan::from_iter(lines), false, &[]))
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct Seizure {
    /// How you know that the other server is off. It is recorded; a dry run needs none.
    reason: String,
}

/// The other server is powered off: this one takes over. It needs no quorum
#[utoipa::path(post, path = "/api/v1/cluster/tiebreaker/seize", security(("bearer" = ["Cluster/Seize"])), request_body = Seizure)]
async fn seize(change: Change, JsonBody(body): JsonBody<Seizure>) -> Result<Outcome, Problem> {
    let request = change.person.request(SeizeRequest {
        reason: body.reason.clone(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let reason = match body.reason.as_str() {
        "" => "TEXT",
        reason => reason,
    };
    let command = ["cluster", "takeover", "--reason", reason];
    let mut client = change.app.daemon.cluster();
    change.outcome(&command, client.seize(request)).await
}
