//! Logins for which LDAP or OpenID Connect vouches, and the routes that set them up. The groups of such a guest give the roles.

pub(crate) mod ldap;
mod openid;

use std::sync::{Arc, LazyLock};

use api::console::v1::edit_request::Edit;
use api::console::v1::{Ldap, OpenId};
use axum::Json;
use axum::extract::State;
use http::{HeaderMap, Uri};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::app::{App, Routes};
use crate::change::Change;
use crate::clock::unix_ms;
use crate::extract::{JsonBody, Peer, own_origin};
use crate::login::ticket::Ticket;
use crate::outcome::Outcome;
use crate::problem::Problem;
use crate::quota::{Quota, client_of};
use crate::session::Session;
use crate::setup::people;

const NOT_LOGGED_IN: &str = "you are not logged in";
const NOT_SAVED: &str = "the directory was not saved";

/// Anybody can make the console ask the provider, so only this many do at a time: from one address, and from all.
static STARTS: LazyLock<Quota> = LazyLock::new(|| Quota::new(2, 16));

pub(crate) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(list_directories))
        .routes(routes!(put_ldap, remove_ldap))
        .routes(routes!(put_openid, remove_openid))
        .routes(routes!(start_openid))
        .routes(routes!(finish_openid))
}

/// The configured directories, without their secrets.
#[derive(Serialize, ToSchema)]
struct Directories {
    ldap: Option<Ldap>,
    openid: Option<OpenId>,
}

/// The settings of LDAP and OpenID Connect
#[utoipa::path(get, path = "/api/v1/directories", security(("bearer" = ["administrator"])), responses((status = 200, body = Directories)))]
async fn list_directories(State(app): State<Arc<App>>) -> Json<Directories> {
    let setup = app.setup.now();
    let people = people(&setup);
    Json(Directories {
        ldap: people.ldap.clone().map(|ldap| Ldap {
            bind_password: String::new(),
            ..ldap
        }),
        openid: people.openid.clone().map(|openid| OpenId {
            client_secret: String::new(),
            ..openid
        }),
    })
}

/// Lets groups of LDAP or Active Directory log in
#[utoipa::path(put, path = "/api/v1/directories/ldap", security(("bearer" = ["Access/Edit"])), request_body = Ldap)]
async fn put_ldap(
    change: Change,
    JsonBody(mut settings): JsonBody<Ldap>,
) -> Result<Outcome, Problem> {
    ldap::complete(&mut settings)
        .map_err(|error| Problem::invalid(NOT_SAVED, format!("{error:#}")))?;
    let mut outcome = change.edit(Edit::PutLdap(settings.clone())).await?;
    if let Outcome::Plan(plan) = &mut outcome {
        let setup = change.app.setup.now();
        if let Some(kept) = &people(&setup).ldap
            && settings.bind_password.is_empty()
            && (&kept.url, &kept.ca_pem) == (&settings.url, &settings.ca_pem)
        {
            settings.bind_password.clone_from(&kept.bind_password);
        }
        plan.risks
            .extend(ldap::probe(&settings).await.err().map(risk));
    }
    Ok(outcome)
}

/// Disables login through LDAP
#[utoipa::path(delete, path = "/api/v1/directories/ldap", security(("bearer" = ["Access/Edit"])))]
async fn remove_ldap(change: Change) -> Result<Outcome, Problem> {
    change
        .edit(Edit::RemoveDirectory(ldap::NAME.to_owned()))
        .await
}

/// Lets groups of an OpenID Connect provider log in
#[utoipa::path(put, path = "/api/v1/directories/openid", security(("bearer" = ["Access/Edit"])), request_body = OpenId)]
async fn put_openid(
    change: Change,
    JsonBody(mut settings): JsonBody<OpenId>,
) -> Result<Outcome, Problem> {
    openid::complete(&mut settings)
        .map_err(|error| Problem::invalid(NOT_SAVED, format!("{error:#}")))?;
    let mut outcome = change.edit(Edit::PutOpenid(settings.clone())).await?;
    if let Outcome::Plan(plan) = &mut outcome {
        let setup = change.app.setup.now();
        if let Some(kept) = &people(&setup).openid
            && settings.client_secret.is_empty()
            && (&kept.issuer, &kept.client_id) == (&settings.issuer, &settings.client_id)
        {
            settings.client_secret.clone_from(&kept.client_secret);
        }
        match openid::trial::try_provider(&settings).await {
            Ok(findings) => {
                plan.risks.extend(findings.risks);
                plan.notices.extend(findings.notices);
            }
            Err(error) => plan.risks.push(risk(error)),
        }
    }
    Ok(outcome)
}

/// Disables login through OpenID Connect
#[utoipa::path(delete, path = "/api/v1/directories/openid", security(("bearer" = ["Access/Edit"])))]
async fn remove_openid(change: Change) -> Result<Outcome, Problem> {
    change
        .edit(Edit::RemoveDirectory(openid::NAME.to_owned()))
        .await
}

/// Starts a login through OpenID Connect
#[utoipa::path(post, path = "/api/v1/session/openid/start", responses((status = 200, body = openid::OpenIdStart)))]
async fn start_openid(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<openid::OpenIdStart>, Problem> {
    let _permit = STARTS.take(client_of(address).to_string()).map_err(|_| {
        Problem::slow_down(NOT_LOGGED_IN, "other logins are waiting for the provider")
    })?;
    let settings = openid_of(&app)?;
    let provider = openid::Provider::discover(&settings)
        .await
        .map_err(unanswered)?;
    provider
        .start(&settings, &own_page(&uri, &headers))
        .map(Json)
        .map_err(unanswered)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct OpenIdAnswer {
    /// From the provider.
    code: String,
    /// From the start of this login.
    proof: String,
}

/// Finishes a login through OpenID Connect
#[utoipa::path(post, path = "/api/v1/session/openid", request_body = OpenIdAnswer, responses((status = 200, body = Session)))]
async fn finish_openid(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    uri: Uri,
    headers: HeaderMap,
    JsonBody(answer): JsonBody<OpenIdAnswer>,
) -> Result<Json<Session>, Problem> {
    let settings = openid_of(&app)?;
    let check = async {
        let provider = openid::Provider::discover(&settings)
            .await
            .map_err(unanswered)?;
        let guest = provider
            .finish(
                &settings,
                &own_page(&uri, &headers),
                &answer.code,
                &answer.proof,
            )
            .await;
        let guest = guest.map_err(|error| {
            Problem::unauthenticated(NOT_LOGGED_IN, format!("{error:#}")).next("log in again")
        })?;
        Ok(Ticket::of_guest(guest, people(&app.setup.now()), unix_ms()))
    };
    Session::log_in(&app, openid::NAME, address, check)
        .await
        .map(Json)
}

fn openid_of(app: &App) -> Result<OpenId, Problem> {
    let settings = people(&app.setup.now()).openid.clone();
    settings.ok_or_else(|| {
        Problem::not_now(NOT_LOGGED_IN, "this cluster has no OpenID Connect provider")
            .next("log in with name and password")
    })
}

/// Where the provider sends the browser back to. The provider refuses an address that is not registered there.
fn own_page(uri: &Uri, headers: &HeaderMap) -> String {
    own_origin(uri, headers) + "/"
}

fn risk(error: anyhow::Error) -> String {
    format!("logins may fail, because a test from this server failed: {error:#}")
}

/// The cause goes to the journal alone, because the caller is a stranger.
pub(crate) fn unanswered(error: anyhow::Error) -> Problem {
    tracing::warn!(error = ?format!("{error:#}"), "cannot query a directory");
    Problem::unavailable(
        NOT_LOGGED_IN,
        "the directory cannot be queried; journalctl -u sidekick-console shows why",
    )
    .next("log in as a user of the cluster, or: skcli console open")
}
