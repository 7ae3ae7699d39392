//! Setting a second factor up, and removing one. Only the answer that offers a secret shows it.

use super::session::{prove, require_user};
use crate::app::{App, Routes};
use crate::change::Change;
use crate::clock::unix_ms;
use crate::daemon::answer;
use crate::extract::JsonBody;
use crate::login::person::Person;
use crate::login::second_factor::{new_secret, step_of};
use crate::login::ticket::Ticket;
use crate::outcome::Outcome;
use crate::problem::Problem;
use crate::session::Session;
use crate::setup::people;
use api::console::v1::{FactorRequest, Setup, edit_request::Edit};
use axum::Json;
use axum::extract::{Path, State};
use qrcodegen::{QrCode, QrCodeEcc};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use url::form_urlencoded::byte_serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

const NOT_SET_UP: &str = "the second factor was not set up";

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(offer_factor, confirm_factor))
        .routes(routes!(remove_factor))
}

/// A secret for an authenticator app. It takes effect only once a code has confirmed it.
#[derive(Serialize, ToSchema)]
struct FactorOffer {
    /// In Base32.
    secret: String,
    /// The same as `otpauth://`.
    uri: String,
    /// The rows of the QR code of `uri`; `1` is dark.
    qr: Vec<String>,
}

/// A new secret for your second factor
#[utoipa::path(post, path = "/api/v1/session/factor", security(("bearer" = ["Access/Renew"])),
    responses((status = 200, body = FactorOffer)))]
async fn offer_factor(
    State(app): State<Arc<App>>,
    person: Person,
) -> Result<Json<FactorOffer>, Problem> {
    let secret = new_secret();
    // A refusal comes before the person has put the secret into an app.
    set_factor(&app, &person, &secret, None).await?;
    let overview = app.picture.now().overview;
    let cluster = overview.map(|overview| overview.cluster.clone());
    let account = format!("{}@{}", person.name, cluster.unwrap_or_default());
    let account: String = byte_serialize(account.as_bytes()).collect();
    let uri = format!("otpauth://totp/Sidekick:{account}?secret={secret}&issuer=Sidekick");
    let code = QrCode::encode_text(&uri, QrCodeEcc::Medium)
        .map_err(|error| Problem::failed(NOT_SET_UP, error.to_string()))?;
    let row = |y: i32| -> String {
        (0..code.size())
            .map(|x| if code.get_module(x, y) { '1' } else { '0' })
            .collect()
    };
    let qr = (0..code.size()).map(row).collect();
    Ok(Json(FactorOffer { secret, uri, qr }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewFactor {
    password: String,
    /// From the offer.
    secret: String,
    /// What the app shows for this secret.
    code: String,
}

/// Enables your second factor, and revokes your other tickets
#[utoipa::path(put, path = "/api/v1/session/factor", security(("bearer" = ["Access/Renew"])), request_body = NewFactor,
    responses((status = 200, body = Session)))]
async fn confirm_factor(
    State(app): State<Arc<App>>,
    person: Person,
    JsonBody(body): JsonBody<NewFactor>,
) -> Result<Json<Session>, Problem> {
    set_factor(&app, &person, &body.secret, None).await?;
    let step = step_of(&body.secret, &body.code, unix_ms()).ok_or_else(|| {
        Problem::invalid(
            NOT_SET_UP,
            "the code does not match this secret at the current time",
        )
        .kind("code-mismatch")
        .next("type the next code; compare the clocks of your app and of the server")
    })?;
    prove(&app, &person, &body.password, "").await?;
    set_factor(&app, &person, &body.secret, Some(step)).await?;
    let user = |setup: &Setup| {
        let mut users = people(setup).users.iter();
        users
            .find(|user| user.name == person.name && user.factor_secret == body.secret)
            .cloned()
    };
    let setup = app.setup.showing(&|setup| user(setup).is_some()).await;
    let Some(user) = setup.as_deref().and_then(user) else {
        let why = "the second factor is set up, but the change has not reached this server yet";
        return Err(
            Problem::unavailable("you are not logged in", why).next("log in with the next code")
        );
    };
    Session::grant(&app, Ticket::of_user(&user, unix_ms()), person.address).map(Json)
}

/// Without the `step` of a code it is a dry run.
async fn set_factor(
    app: &App,
    person: &Person,
    secret: &str,
    step: Option<u64>,
) -> Result<(), Problem> {
    require_user(person)?;
    let request = person.request(FactorRequest {
        name: person.name.clone(),
        secret: secret.to_owned(),
        step: step.unwrap_or_default(),
        dry_run: step.is_none(),
        author: person.author(),
    });
    answer(app.daemon.access().set_factor(request))
        .await
        .map(drop)
}

/// Removes the second factor of a user, and revokes that user's tickets
#[utoipa::path(delete, path = "/api/v1/users/{name}/factor", security(("bearer" = ["Access/Edit"])))]
async fn remove_factor(change: Change, Path(name): Path<String>) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    change.edit(Edit::RemoveFactor(name)).await
}
