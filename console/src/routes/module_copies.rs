//! Verifications: the primary compares both copies of a mirror while the application runs.

use crate::app::{App, Routes};
use crate::change::Change;
use crate::daemon::{answer, answer_within};
use crate::extract::JsonBody;
use crate::login::person::Person;
use crate::problem::Problem;
use api::v1::{DifferenceReply, ModuleStateRequest, VerificationReply, VerifyRequest};
use axum::Json;
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;
use utoipa_axum::routes;

/// A verification ends when its caller goes away, and large copies take days.
const VERIFY_DEADLINE: Duration = Duration::from_secs(7 * 86_400);
/// The gate keeps answers for repeated requests, so they must be small.
const DIFFERENCES_MAX: usize = 100;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(verify_copies))
        .routes(routes!(verifications))
}

/// What one comparison has found, or has found so far.
#[derive(Serialize, ToSchema)]
struct Comparison {
    began_unix_ms: u64,
    took_ms: u64,
    files: u64,
    bytes: u64,
    differences_total: u64,
    /// The first 100. Only the request that started the comparison gets them.
    differences: Vec<CopyDifference>,
    /// Why it is not complete. Empty: it is, or it still runs.
    failure: String,
}

#[derive(Serialize, ToSchema)]
struct CopyDifference {
    path: String,
    /// Such as `missing`, `extra`, `owner` or `content`.
    what: String,
    /// The value there, if it is human-readable.
    primary: String,
    secondary: String,
}

impl Comparison {
    fn of(reply: VerificationReply) -> Comparison {
        let listed = reply.differences.into_iter().take(DIFFERENCES_MAX);
        Comparison {
            began_unix_ms: reply.began_unix_ms,
            took_ms: reply.took_ms,
            files: reply.files,
            bytes: reply.bytes,
            differences_total: reply.differences_total,
            differences: listed.map(CopyDifference::of).collect(),
            failure: reply.failure,
        }
    }
}

impl CopyDifference {
    fn of(reply: DifferenceReply) -> CopyDifference {
        CopyDifference {
            path: reply.path,
            what: reply.what,
            primary: reply.primary,
            secondary: reply.secondary,
        }
    }
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct VerifyCopies {
    /// If the copies differ: resync, and save what the secondary had.
    repair: bool,
}

#[derive(Serialize, ToSchema)]
struct VerifiedCopies {
    primary: String,
    secondary: String,
    found: Option<Comparison>,
    /// Null: nothing was repaired.
    after_repair: Option<Comparison>,
    /// Of a repair with `dry_run`, if the copies differ.
    plan: Vec<String>,
}

/// Compares both copies, also with `dry_run`
#[utoipa::path(post, path = "/api/v1/modules/{module}/verify", security(("bearer" = ["Module/Verify"])), request_body = VerifyCopies,
    responses((status = 200, body = VerifiedCopies)))]
async fn verify_copies(
    change: Change,
    Path(module): Path<String>,
    JsonBody(VerifyCopies { repair }): JsonBody<VerifyCopies>,
) -> Result<Json<VerifiedCopies>, Problem> {
    change.check_epoch(&module)?;
    let request = change.person.request(VerifyRequest {
        module,
        repair,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let reply = answer_within(VERIFY_DEADLINE, change.app.daemon.module().verify(request)).await?;
    Ok(Json(VerifiedCopies {
        primary: reply.primary,
        secondary: reply.secondary,
        found: reply.found.map(Comparison::of),
        after_repair: reply.after_repair.map(Comparison::of),
        plan: reply.plan,
    }))
}

#[derive(Default, Serialize, ToSchema)]
struct Verifications {
    running: Option<Comparison>,
    /// The last one that finished on the current primary.
    last: Option<Comparison>,
}

/// The progress of a verification, and what the last one found
#[utoipa::path(get, path = "/api/v1/modules/{module}/verifications", security(("bearer" = ["Module/State"])),
    responses((status = 200, body = Verifications)))]
async fn verifications(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
) -> Result<Json<Verifications>, Problem> {
    let request = person.request(ModuleStateRequest { module });
    let state = answer(app.daemon.module().state(request)).await?;
    let mut servers = state.servers.into_iter();
    let primary = servers.find(|each| each.server == state.primary);
    let known = primary.map(|primary| Verifications {
        running: primary.verifying.map(Comparison::of),
        last: primary.verification.map(Comparison::of),
    });
    Ok(Json(known.unwrap_or_default()))
}
