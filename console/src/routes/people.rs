//! Users and tokens. The daemon gets only the hashes of their secrets, and no answer shows those.

use crate::app::{App, Routes};
use crate::change::Change;
use crate::clock::unix_ms;
use crate::crypto::{random, sha256};
use crate::extract::JsonBody;
use crate::login::password;
use crate::login::person::TOKEN_PREFIX;
use crate::outcome::Outcome;
use crate::problem::Problem;
use crate::setup::people;
use api::console::v1::{Grant, Token, User, edit_request::Edit};
use axum::Json;
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::routes;

const TOKEN_DEFAULT_MS: u64 = 90 * 86_400_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(users))
        .routes(routes!(put_user, remove_user))
        .routes(routes!(tokens))
        .routes(routes!(put_token, remove_token))
}

/// A user or a token.
#[derive(Serialize, ToSchema)]
struct Account {
    name: String,
    role: String,
    /// `*` means all.
    modules: Vec<String>,
    /// When a token expires, in Unix milliseconds.
    until: Option<u64>,
    /// The user has a second factor.
    has_factor: bool,
}

impl Account {
    fn new(name: &str, grant: Option<&Grant>, until: Option<u64>) -> Account {
        let Grant { role, modules } = grant.cloned().unwrap_or_default();
        Account {
            name: name.to_owned(),
            role,
            modules,
            until,
            has_factor: false,
        }
    }
}

/// The local users
#[utoipa::path(get, path = "/api/v1/users", security(("bearer" = ["administrator"])), responses((status = 200, body = Vec<Account>)))]
async fn users(State(app): State<Arc<App>>) -> Json<Vec<Account>> {
    let account = |user: &User| Account {
        has_factor: !user.factor_secret.is_empty(),
        ..Account::new(&user.name, user.grant.as_ref(), None)
    };
    Json(people(&app.setup.now()).users.iter().map(account).collect())
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewUser {
    /// `reader`, `operator` or `administrator`.
    role: String,
    /// `*` means all.
    #[serde(default)]
    modules: Vec<String>,
    /// 12 characters or more. Without it the user keeps the current one.
    #[serde(default)]
    password: String,
}

/// Adds or changes a user
#[utoipa::path(put, path = "/api/v1/users/{name}", security(("bearer" = ["Access/Edit"])), request_body = NewUser)]
async fn put_user(
    change: Change,
    Path(name): Path<String>,
    JsonBody(body): JsonBody<NewUser>,
) -> Result<Outcome, Problem> {
    let NewUser {
        role,
        modules,
        password,
    } = body;
    let mut user = User {
        name,
        grant: Some(Grant { role, modules }),
        ..User::default()
    };
    if !password.is_empty() {
        user.password_hash = password::hash(password).await?;
    }
    change.edit(Edit::PutUser(user)).await
}

/// Removes a user
#[utoipa::path(delete, path = "/api/v1/users/{name}", security(("bearer" = ["Access/Edit"])))]
async fn remove_user(change: Change, Path(name): Path<String>) -> Result<Outcome, Problem> {
    change.edit(Edit::RemoveUser(name)).await
}

/// The tokens of scripts and wall screens
#[utoipa::path(get, path = "/api/v1/tokens", security(("bearer" = ["administrator"])), responses((status = 200, body = Vec<Account>)))]
async fn tokens(State(app): State<Arc<App>>) -> Json<Vec<Account>> {
    let account =
        |token: &Token| Account::new(&token.name, token.grant.as_ref(), Some(token.until_unix_ms));
    Json(
        people(&app.setup.now())
            .tokens
            .iter()
            .map(account)
            .collect(),
    )
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewToken {
    /// `reader`, `operator` or `administrator`.
    role: String,
    /// `*` means all.
    #[serde(default)]
    modules: Vec<String>,
    /// Its expiry in Unix milliseconds, within a year. The default is in 90 days.
    until: Option<u64>,
}

/// Creates a token and shows it once; an earlier one of this name is revoked
#[utoipa::path(put, path = "/api/v1/tokens/{name}", security(("bearer" = ["Access/Edit"])), request_body = NewToken)]
async fn put_token(
    change: Change,
    Path(name): Path<String>,
    JsonBody(body): JsonBody<NewToken>,
) -> Result<Outcome, Problem> {
    let NewToken {
        role,
        modules,
        until,
    } = body;
    let secret = format!("{TOKEN_PREFIX}{}", hex::encode(random::<32>()));
    let token = Token {
        name,
        grant: Some(Grant { role, modules }),
        sha256: sha256(secret.as_bytes()),
        until_unix_ms: until.unwrap_or(unix_ms() + TOKEN_DEFAULT_MS),
    };
    let mut outcome = change.edit(Edit::PutToken(token)).await?;
    if let Outcome::Done(done) = &mut outcome {
        done.token = Some(secret);
    }
    Ok(outcome)
}

/// Revokes a token
#[utoipa::path(delete, path = "/api/v1/tokens/{name}", security(("bearer" = ["Access/Edit"])))]
async fn remove_token(change: Change, Path(name): Path<String>) -> Result<Outcome, Problem> {
    change.edit(Edit::RemoveToken(name)).await
}
