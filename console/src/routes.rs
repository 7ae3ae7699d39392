//! The routes of the REST API. The `#[utoipa::path]` of a handler is both its description and its rule at the gate:
//!
//! * `path` is the whole path, with `/api/v1`. The first line of the comment is its line in the manual.
//! * `security(("bearer" = ["Module/Swap"]))` names the call of the daemon, and `api::rights` gives the least role. A route that the
//!   console answers by itself names the role: `["reader"]`. A route without `security` needs no login.
//! * A call that is a change takes `dry_run`, `wait` and `Idempotency-Key` by itself, and answers an `Outcome` unless `responses`
//!   says otherwise. Every other query parameter must be listed in `params`, and a body in `request_body`, or the gate refuses it.
//! * Parameters of the path and the refusals need no description.

mod cluster;
mod fleet;
mod graphs;
mod history;
mod installing;
mod maintenance;
mod module_copies;
mod module_reading;
mod module_verbs;
mod overview;
mod people;
mod protection;
mod second_factor;
mod session;
mod settings;
mod tiebreaker;
mod welcome;

use crate::app::Routes;

/// All but that of the description, which `openapi` adds.
pub(crate) fn all() -> Routes {
    Routes::default()
        .merge(overview::routes())
        .merge(fleet::routes())
        .merge(history::routes())
        .merge(module_copies::routes())
        .merge(graphs::routes())
        .merge(module_reading::routes())
        .merge(module_verbs::routes())
        .merge(installing::routes())
        .merge(protection::routes())
        .merge(maintenance::routes())
        .merge(settings::routes())
        .merge(cluster::routes())
        .merge(tiebreaker::routes())
        .merge(welcome::routes())
        .merge(session::routes())
        .merge(people::routes())
        .merge(second_factor::routes())
        .merge(crate::directory::routes())
        .merge(crate::notify::routes())
        .merge(crate::support::routes())
        .merge(crate::metrics::routes())
}
