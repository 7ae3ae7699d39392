//! The figures of a module over time, and the availability of all.

use super::history::cell;
use crate::answers::turn_for;
use crate::app::{App, Routes};
use crate::availability::{
    EVENTS_MAX, Excerpt, ModuleAvailability, Question, ServiceState, of_module,
};
use crate::daemon::answer;
use crate::extract::{header, parameter};
use crate::history;
use crate::login::person::Person;
use crate::problem::{Problem, cut};
use crate::text::utc;
use api::console::v1::{Graphs, GraphsRequest, ModuleView};
use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Uri};
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::routes;

const WINDOW_MS: u64 = 30 * 86_400_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(graphs))
        .routes(routes!(availability))
}

/// Replication, round trip, free disk and connections over time
#[utoipa::path(get, path = "/api/v1/modules/{module}/graphs", security(("bearer" = ["Observer/ReadGraphs"])),
    params(("span" = Option<String>, Query, description = "`now`, `hour`, `day` or `week`. The default is `hour`.")),
    responses((status = 200, body = Graphs)))]
async fn graphs(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
    uri: Uri,
) -> Result<Json<Graphs>, Problem> {
    let span = parameter(&uri, "span").unwrap_or_else(|| "hour".to_owned());
    let request = person.request(GraphsRequest { module, span });
    Ok(Json(
        answer(app.daemon.observer().read_graphs(request)).await?,
    ))
}

#[derive(Serialize, ToSchema)]
struct Availability {
    modules: Vec<ModuleAvailability>,
    /// Where the chain of the history is broken; empty: nowhere.
    damage: String,
}

/// When each module was up in the last 30 days; `Accept: text/csv` exports it
#[utoipa::path(get, path = "/api/v1/availability", security(("bearer" = ["Observer/History"])),
    params(("module" = Option<String>, Query, description = "The default is all.")),
    responses((status = 200, content((Availability = "application/json"), (String = "text/csv")))))]
async fn availability(
    State(app): State<Arc<App>>,
    person: Person,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let wish = parameter(&uri, "module").unwrap_or_default();
    let mut excerpt = {
        let overview = app.picture.now().overview;
        let all = overview.iter().flat_map(|overview| &overview.modules);
        let asked = all.filter(|module| wish.is_empty() || module.name == wish);
        Excerpt::of(asked.map(|module| module.name.clone()).collect())
    };
    let _turn = turn_for(EVENTS_MAX.into()).await;
    let damage = history::read_back(&app.daemon, &person, |event| excerpt.add(event)).await?;
    let seen = app.picture.now();
    let is_silent = seen.silence().is_some();
    let Some(overview) = seen.overview.filter(|_| !is_silent) else {
        return Err(app.daemon.absence().await);
    };
    let cut_unix_ms = excerpt.cut_unix_ms().unwrap_or(0);
    let newest_ms = excerpt.events.first().map_or(0, |event| event.at_unix_ms);
    let until_unix_ms = overview.at_unix_ms.max(newest_ms);
    let judge = |module: &ModuleView| {
        let question = Question {
            module: &module.name,
            servers: module.servers.iter().map(|it| it.name.as_str()).collect(),
            from_unix_ms: until_unix_ms.saturating_sub(WINDOW_MS).max(cut_unix_ms),
            until_unix_ms,
            serves_now: overview.has_majority
                && !matches!(module.sign.as_str(), "down" | "off")
                && (module.sign != "unknown" || module.servers.iter().any(|it| it.takes_clients)),
        };
        of_module(&excerpt.events, &question)
    };
    let modules: Vec<ModuleAvailability> = (overview.modules.iter())
        .filter(|module| wish.is_empty() || module.name == wish)
        .map(judge)
        .collect();
    if modules.is_empty() && !wish.is_empty() {
        let why = format!("there is no module {:?}", cut(&wish, 64));
        let problem = Problem::unknown("there is no availability to show", why);
        return Err(problem.next("skcli module list"));
    }
    let all = Availability { modules, damage };
    if !header(&headers, "accept").is_some_and(|accept| accept.contains("text/csv")) {
        return Ok(Json(all).into_response());
    }
    let headers = [
        ("content-type", "text/csv; charset=utf-8"),
        (
            "content-disposition",
            "attachment; filename=\"availability.csv\"",
        ),
    ];
    Ok((headers, csv(&all)).into_response())
}

/// A row for each period, so the seconds of a module add up to the whole time.
fn csv(all: &Availability) -> String {
    let mut csv = String::from("\u{feff}module,state,from,until,seconds,cause\r\n");
    for module in &all.modules {
        for period in &module.periods {
            let cause = period.cause.as_ref();
            let cause = cause.filter(|_| period.state != ServiceState::Up);
            csv += &format!(
                "{},{},{},{},{:.3},{}\r\n",
                cell(&module.module),
                period.state.word(),
                utc(period.from_unix_ms),
                utc(period.until_unix_ms),
                (period.until_unix_ms - period.from_unix_ms) as f64 / 1000.0,
                cell(cause.map_or("", |event| event.text.as_str())),
            );
        }
    }
    if !all.damage.is_empty() {
        csv += &format!(",history_damaged,,,,{}\r\n", cell(&all.damage));
    }
    csv
}
