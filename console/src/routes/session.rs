//! Logging in and out.

use crate::app::{App, Routes};
use crate::clock::unix_ms;
use crate::daemon::answer;
use crate::directory::{ldap, unanswered};
use crate::extract::{JsonBody, Peer};
use crate::login::password;
use crate::login::person::Person;
use crate::login::second_factor;
use crate::login::ticket::Ticket;
use crate::outcome::{Done, Outcome};
use crate::problem::{Problem, REFUSED};
use crate::session::Session;
use crate::setup::people;
use api::alerts::Kind;
use api::console::v1::{Overview, PasswordRequest, Setup, caller::Who};
use api::v1::ChangeReply;
use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(login_options))
        .routes(routes!(log_in, session, stay_awake, log_out))
        .routes(routes!(change_password))
}

#[derive(Serialize, ToSchema)]
struct LoginOptions {
    has_cluster: bool,
    has_users: bool,
    /// Users may log in with OpenID Connect.
    openid: bool,
    /// The name of the server that responds.
    server: String,
    /// The hash of the files of the page.
    page: String,
}

/// What the page must know before the login
#[utoipa::path(get, path = "/api/v1/login", responses((status = 200, body = LoginOptions)))]
async fn login_options(State(app): State<Arc<App>>) -> Result<Json<LoginOptions>, Problem> {
    let Some(overview) = app.picture.now().overview else {
        return Err(app.daemon.absence().await);
    };
    let setup = app.setup.now();
    let has_cluster = !setup.ticket_key.is_empty();
    if !has_cluster {
        refuse_unfit(&overview)?;
    }
    Ok(Json(LoginOptions {
        has_cluster,
        has_users: !people(&setup).users.is_empty(),
        openid: people(&setup).openid.is_some(),
        server: overview.answered_by.clone(),
        page: app.pages.hash(),
    }))
}

/// A daemon that starts unfit knows no key and no user. It looks like a fresh one, but can neither make nor join a cluster.
fn refuse_unfit(overview: &Overview) -> Result<(), Problem> {
    const NEXT: &str = "skcli cluster leave --alone    then    skcli console open";
    let mut sentences = overview.headline.iter().flat_map(|all| &all.sentences);
    let Some(unfit) = sentences.find(|sentence| sentence.kind == Kind::Unfit.name()) else {
        return Ok(());
    };
    let problem = Problem::not_now("no user can log in on this server", &unfit.text);
    Err(problem.kind("unfit").next(NEXT))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Credentials {
    name: String,
    password: String,
    /// Of the second factor, if the user has one.
    #[serde(default)]
    code: String,
}

/// Logs in
#[utoipa::path(post, path = "/api/v1/session", request_body = Credentials, responses((status = 200, body = Session)))]
async fn log_in(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    JsonBody(body): JsonBody<Credentials>,
) -> Result<Json<Session>, Problem> {
    let check = check_password(&app, &body.name, &body.password, &body.code);
    // An unknown name is not recorded, because it may be a password in the wrong field.
    let is_known = people(&app.setup.now())
        .users
        .iter()
        .any(|user| user.name == body.name);
    let name = if is_known { body.name.as_str() } else { "" };
    Ok(Json(Session::log_in(&app, name, address, check).await?))
}

/// Every way in by password leads through here, so none forgets the second factor. Runs within the limit on guessing.
async fn check_password(app: &App, name: &str, typed: &str, code: &str) -> Result<Ticket, Problem> {
    let setup = app.setup.now();
    let user = people(&setup).users.iter().find(|user| user.name == name);
    let is_right = password::verify(typed, user.map(|user| user.password_hash.as_str())).await?;
    let ticket = match (user, &people(&setup).ldap) {
        (Some(user), _) if is_right => {
            second_factor::check(&app.daemon, user, code).await?;
            Some(Ticket::of_user(user, unix_ms()))
        }
        (None, Some(settings)) => ldap::check(settings, name, typed)
            .await
            .map_err(unanswered)?
            .map(|guest| Ticket::of_guest(guest, people(&setup), unix_ms())),
        (Some(_), _) | (None, None) => None,
    };
    ticket.ok_or_else(password::wrong)
}

/// Who is logged in, with which rights
#[utoipa::path(get, path = "/api/v1/session", security(("bearer" = ["reader"])), responses((status = 200, body = Session)))]
async fn session(State(app): State<Arc<App>>, person: Person) -> Json<Session> {
    Json(Session::of(&person, &app.setup.now()))
}

/// A new ticket that allows changes for another 15 minutes
#[utoipa::path(put, path = "/api/v1/session", security(("bearer" = ["reader"])), responses((status = 200, body = Session)))]
async fn stay_awake(State(app): State<Arc<App>>, person: Person) -> Result<Json<Session>, Problem> {
    let Some(mut ticket) = person.ticket().cloned() else {
        return Ok(session(State(app), person).await);
    };
    ticket.active_ms = unix_ms();
    Ok(Json(Session::grant(&app, ticket, person.address)?))
}

/// Logs out everywhere
#[utoipa::path(delete, path = "/api/v1/session", security(("bearer" = ["Access/Renew"])), responses((status = 200, body = Done)))]
async fn log_out(State(app): State<Arc<App>>, person: Person) -> Result<Outcome, Problem> {
    if person.ticket().is_none() {
        return Err(Problem::invalid(REFUSED, "a token cannot log out")
            .next("ask an administrator to remove the token"));
    }
    let reply = end_tickets(&app, &person, String::new()).await?;
    app.setup.refresh().await;
    Ok(Outcome::new(reply, false, &[]))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    /// The current one.
    password: String,
    /// 12 characters or more.
    new_password: String,
    /// Of the second factor, if the user has one.
    #[serde(default)]
    code: String,
}

/// Changes your password, and revokes your other tickets
#[utoipa::path(put, path = "/api/v1/session/password", security(("bearer" = ["Access/Renew"])), request_body = NewPassword,
    responses((status = 200, body = Session)))]
async fn change_password(
    State(app): State<Arc<App>>,
    person: Person,
    JsonBody(body): JsonBody<NewPassword>,
) -> Result<Json<Session>, Problem> {
    require_user(&person)?;
    // A new password that is refused must not use the code up.
    password::check_length(&body.new_password)?;
    prove(&app, &person, &body.password, &body.code).await?;
    let hash = password::hash(body.new_password).await?;
    end_tickets(&app, &person, hash.clone()).await?;
    Ok(Json(with_new_password(&app, &hash, person.address).await?))
}

pub(super) fn require_user(person: &Person) -> Result<(), Problem> {
    if matches!(person.who, Who::User(_)) {
        return Ok(());
    }
    let why = format!("the cluster stores no password for {}", person.id());
    Err(Problem::invalid(REFUSED, why).next("ask an administrator"))
}

/// Checks password and code of a user who is logged in already.
pub(super) async fn prove(
    app: &App,
    person: &Person,
    typed: &str,
    code: &str,
) -> Result<(), Problem> {
    let turn = app.guessing.turn(person.address).await?;
    let checked = check_password(app, &person.name, typed, code).await;
    match &checked {
        Err(problem) if !second_factor::asks_for_code(problem) => {
            app.logins
                .refused(&person.name, person.address, &problem.detail);
        }
        Ok(_) | Err(_) => turn.was_right(),
    }
    checked.map(drop)
}

async fn end_tickets(
    app: &App,
    person: &Person,
    password_hash: String,
) -> Result<ChangeReply, Problem> {
    let request = person.request(PasswordRequest {
        name: person.name.clone(),
        password_hash,
        dry_run: false,
        author: person.author(),
    });
    answer(app.daemon.access().renew(request)).await
}

/// The session of the user who has just got this hash. Its salt makes it unique.
pub(super) async fn with_new_password(
    app: &App,
    hash: &str,
    address: IpAddr,
) -> Result<Session, Problem> {
    let user = |setup: &Setup| {
        people(setup)
            .users
            .iter()
            .find(|user| user.password_hash == hash)
            .cloned()
    };
    let setup = app.setup.showing(&|setup| user(setup).is_some()).await;
    let Some(user) = setup.as_deref().and_then(user) else {
        let why = "the password is set, but the change has not reached this server yet";
        return Err(
            Problem::unavailable("you are not logged in", why).next("log in with the new password")
        );
    };
    app.logins.admitted(&user.name, address);
    Session::grant(app, Ticket::of_user(&user, unix_ms()), address)
}
