//! What a module tells: its reasons, its log, and the files that were set aside.

use crate::answers::turn_for;
use crate::app::{App, Routes};
use crate::daemon::answer;
use crate::extract::{flag, number, parameter};
use crate::login::person::Person;
use crate::problem::Problem;
use crate::stream::{self, Frames};
use crate::text::frame;
use api::console::v1::ServerLogRequest;
use api::v1::{DivergedRequest, DivergedServer, ExplainReply, LogLine, ModuleRequest};
use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::Uri;
use std::sync::Arc;
use std::time::Duration;
use tonic::Streaming;
use utoipa_axum::routes;

const LINES_DEFAULT: u64 = 100;
const LINES_MAX: u64 = 10_000;
/// A quiet log sends a comment this often, so that a lost client is noticed.
const COMMENT_EVERY: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(explain))
        .routes(routes!(log))
        .routes(routes!(diverged))
}

/// The reasons for the current roles
#[utoipa::path(get, path = "/api/v1/modules/{module}/explain", security(("bearer" = ["Module/Explain"])),
    responses((status = 200, body = ExplainReply)))]
async fn explain(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
) -> Result<Json<ExplainReply>, Problem> {
    let request = person.request(ModuleRequest {
        module,
        ..ModuleRequest::default()
    });
    Ok(Json(answer(app.daemon.module().explain(request)).await?))
}

/// State changes and the output of scripts, oldest first
#[utoipa::path(get, path = "/api/v1/modules/{module}/log", security(("bearer" = ["Observer/Log"])),
    params(
        ("server" = Option<String>, Query, description = "The default is the server that receives the request."),
        ("newest" = Option<u32>, Query, description = "How many lines, at most 10,000. The default is 100."),
        ("follow" = Option<bool>, Query, description = "Returns a stream of `line` events.")),
    responses((status = 200, content((Vec<LogLine> = "application/json"), (String = "text/event-stream")))))]
async fn log(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    let follow = flag(&uri, "follow")?;
    let request = person.request(ServerLogRequest {
        module: module.clone(),
        server: parameter(&uri, "server").unwrap_or_default(),
        newest: number(&uri, "newest", LINES_MAX)?.unwrap_or(LINES_DEFAULT),
        follow,
    });
    let _turn = turn_for(request.get_ref().newest).await;
    let lines = answer(app.daemon.observer().log(request)).await?;
    if follow {
        return stream::open(&app, person, Some(module), |frames| {
            Box::pin(copy_lines(lines, frames))
        });
    }

    Ok(Json(answer(collect(lines)).await?).into_response())
}

async fn collect(mut lines: Streaming<LogLine>) -> tonic::Result<tonic::Response<Vec<LogLine>>> {
    let mut all = Vec::new();
    while let Some(line) = lines.message().await? {
        all.push(line);
    }
    Ok(tonic::Response::new(all))
}

async fn copy_lines(mut lines: Streaming<LogLine>, frames: Frames) {
    loop {
        let (next, is_last) = match tokio::time::timeout(COMMENT_EVERY, lines.message()).await {
            Ok(Ok(Some(line))) => (frame("line", &line), false),
            Ok(Ok(None)) => return,
            Ok(Err(status)) => (frame("problem", &Problem::from(status)), true),
            Err(_quiet) => (":\n\n".to_owned(), false),
        };
        if frames.send(next.into()).await.is_err() || is_last {
            return;
        }
    }
}

/// The diverged files saved on each server
#[utoipa::path(get, path = "/api/v1/modules/{module}/diverged", security(("bearer" = ["Module/Diverged"])),
    responses((status = 200, body = Vec<DivergedServer>)))]
async fn diverged(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
) -> Result<Json<Vec<DivergedServer>>, Problem> {
    let request = person.request(DivergedRequest {
        module,
        counts_foreign: false,
    });
    Ok(Json(
        answer(app.daemon.module().diverged(request)).await?.servers,
    ))
}
