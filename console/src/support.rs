//! The support file: what somebody else needs to understand this cluster, without its passwords. It exists only in memory.

mod archive;
mod collect;
mod contents;
mod learn;
pub(crate) mod once;
mod scrub;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::app::{App, Routes};
use crate::extract::{DryRun, JsonBody};
use crate::login::person::Person;
use crate::problem::{Problem, REFUSED};
use contents::SupportPart;

const WHAT: &str = "no support file was created";
const FILE_NAME: &str = "sidekick-support.zip";

pub(crate) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(make_support_file))
        .routes(routes!(download))
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct SupportOrder {
    /// Host names, user names and addresses are replaced with aliases.
    hide_names: bool,
}

/// A support file, or with `dry_run` what would go into it.
#[derive(Serialize, ToSchema)]
struct SupportFile {
    /// `files` as readable text.
    plan: Vec<String>,
    files: Vec<SupportPart>,
    /// What is left out, and why.
    missing: Vec<String>,
    /// A path on this server that needs no login, and can be used once, within a minute.
    download: Option<String>,
    name: &'static str,
    bytes: usize,
}

/// Creates a support file
#[utoipa::path(post, path = "/api/v1/support", security(("bearer" = ["Observer/DaemonLog"])), request_body = SupportOrder,
    params(("dry_run" = Option<bool>, Query, description = "Only lists what would be included.")), responses((status = 200, body = SupportFile)))]
async fn make_support_file(
    State(app): State<Arc<App>>,
    person: Person,
    DryRun(dry_run): DryRun,
    JsonBody(order): JsonBody<SupportOrder>,
) -> Result<Json<SupportFile>, Problem> {
    let Some(overview) = app.picture.now().live() else {
        return Err(app.daemon.absence().await);
    };
    let mut contents = contents::Contents::of(&overview);
    let (mut download, mut bytes) = (None, 0);
    if !dry_run {
        let making = Arc::clone(&app.support.making)
            .try_lock_owned()
            .map_err(|_| Problem::slow_down(WHAT, "this server is already creating one"))?;
        tracing::info!(author = person.author(), "creating a support file");
        let source =
            collect::Source::new(app.daemon.clone(), app.setup.now(), Some(person), overview);
        // Searching and packing take seconds, so they get a thread of their own.
        let made = tokio::task::spawn_blocking(move || {
            let _making = making;
            archive::make(&source, contents, order.hide_names)
        });
        let file;
        (file, contents) = made
            .await
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| Problem::failed(WHAT, format!("{error:#}")))?;
        bytes = file.len();
        download = Some(format!("/api/v1/downloads/{}", app.support.offer(file)));
    }
    let plan = contents.parts.iter().map(SupportPart::line).collect();
    Ok(Json(SupportFile {
        plan,
        files: contents.parts,
        missing: contents.missing,
        download,
        name: FILE_NAME,
        bytes,
    }))
}

/// Fetches a support file, once
#[utoipa::path(get, path = "/api/v1/downloads/{secret}", responses((status = 200, content_type = "application/zip")))]
async fn download(
    State(app): State<Arc<App>>,
    Path(secret): Path<String>,
    method: Method,
) -> Result<Response, Problem> {
    if method == Method::HEAD {
        let why = "this path takes only GET, because the link can be used only once";
        return Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, REFUSED, why));
    }
    let gone = || {
        Problem::unknown(
            "there is no file for this link",
            "it was used, is older than a minute, or comes from another server",
        )
    };
    let file = app
        .support
        .take(&secret)
        .ok_or_else(|| gone().next("create the support file again"))?;
    let disposition = format!("attachment; filename=\"{FILE_NAME}\"");
    Ok((
        [
            (CONTENT_TYPE, "application/zip"),
            (CONTENT_DISPOSITION, &disposition),
        ],
        file,
    )
        .into_response())
}
