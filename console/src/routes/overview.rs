//! The picture of the cluster. These routes make no call, so the daemon does not notice how many people watch.

use crate::app::{App, Routes};
use crate::login::person::Person;
use crate::problem::Problem;
use crate::setup::people;
use crate::stream::{self, Frames};
use crate::text::frame;
use api::console::v1::Overview;
use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(overview))
        .routes(routes!(watch))
        .routes(routes!(ready))
}

/// The full cluster status
#[utoipa::path(get, path = "/api/v1/overview", security(("bearer" = ["reader"])),
    responses((status = 200, body = Overview)))]
async fn overview(State(app): State<Arc<App>>) -> Result<Response, Problem> {
    Ok(Json(&*live(&app).await?).into_response())
}

/// The picture, or why the daemon gives none.
pub(super) async fn live(app: &App) -> Result<Arc<Overview>, Problem> {
    match app.picture.now().live() {
        Some(overview) => Ok(overview),
        None => Err(app.daemon.absence().await),
    }
}

/// The full cluster status, then each change
///
/// The events are `overview`, `module`, `member`, `event`, `trouble`, `gone`, `beat`, `daemon`, `setup` and `problem`.
#[utoipa::path(get, path = "/api/v1/watch", security(("bearer" = ["reader"])),
    responses((status = 200, body = String, content_type = "text/event-stream")))]
async fn watch(State(app): State<Arc<App>>, person: Person) -> Result<Response, Problem> {
    stream::open(&app, person, None, |frames| {
        Box::pin(copy_changes(Arc::clone(&app), frames))
    })
}

async fn copy_changes(app: Arc<App>, frames: Frames) {
    let mut setups = app.setup.subscribe();
    let mut known = setups.borrow_and_update().clone();
    let (overview, mut batches) = app.picture.frames();
    let mut writes = vec![overview];
    loop {
        for write in writes {
            if frames.send(write).await.is_err() {
                return;
            }
        }
        let other = setups.wait_for(|setup| {
            people(setup) != people(&known) || setup.notifications != known.notifications
        });
        let other = async { other.await.map(|setup| setup.clone()) };
        let next = tokio::select! {
            batch = batches.recv() => match batch {
                Ok(batch) => app.picture.burst(batch, &mut batches).await,
                Err(_behind) => None,
            },
            Ok(setup) = other => {
                known = setup;
                Some(vec![frame("setup", &serde_json::json!({})).into()])
            }
        };
        writes = next.unwrap_or_else(|| {
            let overview;
            (overview, batches) = app.picture.frames();
            vec![overview]
        });
    }
}

/// For load balancers: does this server serve the module?
#[utoipa::path(get, path = "/ready/{module}", responses(
    (status = 200, description = "It does."),
    (status = 503, description = "It does not, the module is unknown, or the daemon does not respond.")))]
async fn ready(State(app): State<Arc<App>>, Path(module): Path<String>) -> StatusCode {
    match app.picture.now().live() {
        Some(overview) if takes_clients(&overview, &module) => StatusCode::OK,
        Some(_) | None => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn takes_clients(overview: &Overview, module: &str) -> bool {
    let named = overview.modules.iter().filter(|each| each.name == module);
    named
        .flat_map(|module| &module.servers)
        .any(|server| server.name == overview.answered_by && server.takes_clients)
}
