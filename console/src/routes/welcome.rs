//! What the link of `skcli console open` allows: to make or join a cluster, and to become an administrator.

use super::overview::live;
use super::session::with_new_password;
use crate::app::{App, Routes};
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within, request_of};
use crate::extract::{DryRun, JsonBody, Peer};
use crate::login::password;
use crate::login::person::author_at_console;
use crate::outcome::{Outcome, option};
use crate::problem::{Problem, cut};
use crate::session::Session;
use api::console::v1::{PasswordRequest, caller::Who};
use api::plan::Line;
use api::v1::{ChangeReply, InitRequest, JoinRequest, LeaseProfile};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::routes;

/// The name of the caller in the history.
const HOLDER: &str = "one-time link";
/// No link is this long, and a much longer text would not fit into the metadata of a call.
const LINK_CHARS_MAX: usize = 128;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(enter))
        .routes(routes!(init))
        .routes(routes!(join))
}

/// Somebody who shows a link. The daemon checks it with each call.
struct Visitor<'a> {
    app: &'a App,
    link: String,
    address: IpAddr,
}

impl Visitor<'_> {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        request_of(Who::Link(cut(&self.link, LINK_CHARS_MAX)), message)
    }

    fn author(&self) -> String {
        author_at_console(HOLDER, self.address)
    }

    /// Puts a refused link into the history.
    fn note(&self, problem: &Problem) {
        if matches!(problem.status, 401 | 403) {
            self.app
                .logins
                .refused(HOLDER, self.address, &problem.detail);
        }
    }

    /// Without a hash it is a dry run.
    async fn enter(&self, name: &str, hash: &str) -> Result<ChangeReply, Problem> {
        let request = self.request(PasswordRequest {
            name: name.to_owned(),
            password_hash: hash.to_owned(),
            dry_run: hash.is_empty(),
            author: self.author(),
        });
        let reply = answer(self.app.daemon.access().enter(request)).await;
        reply.inspect_err(|problem| self.note(problem))
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// The text after `#enter=`.
    link: String,
    #[serde(default)]
    name: String,
    /// 12 characters or more.
    #[serde(default)]
    password: String,
}

/// Redeems a one-time link: creates an administrator, or gives a user a new password
#[utoipa::path(post, path = "/api/v1/enter", request_body = Entry,
    params(("dry_run" = Option<bool>, Query, description = "Only checks the link, and returns a `Plan`.")),
    responses((status = 200, body = Session)))]
async fn enter(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    DryRun(is_dry_run): DryRun,
    JsonBody(body): JsonBody<Entry>,
) -> Result<Response, Problem> {
    let visitor = Visitor {
        app: &app,
        link: body.link,
        address,
    };
    // The link is checked first, so that a stranger cannot make this server compute hashes.
    let plan = visitor.enter(&body.name, "").await?;
    if is_dry_run {
        return Ok(Outcome::new(plan, true, &[]).into_response());
    }
    let hash = password::hash(body.password).await?;
    visitor.enter(&body.name, &hash).await?;
    Ok(Json(with_new_password(&app, &hash, address).await?).into_response())
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewCluster {
    link: String,
    name: String,
    /// The name of this server. The default comes from its host name.
    #[serde(default)]
    server: String,
    /// HOST:PORT of this server, one for each LAN.
    addresses: Vec<String>,
    /// `default`, `fast` or `wide`.
    #[serde(default)]
    lease: String,
}

/// With a link: creates a new cluster on this server
#[utoipa::path(post, path = "/api/v1/cluster", request_body = NewCluster, params(("dry_run" = Option<bool>, Query)),
    responses((status = 200, body = Outcome)))]
async fn init(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    DryRun(dry_run): DryRun,
    JsonBody(body): JsonBody<NewCluster>,
) -> Result<Outcome, Problem> {
    let visitor = Visitor {
        app: &app,
        link: body.link,
        address,
    };
    let lease = match body.lease.as_str() {
        "" | "default" => LeaseProfile::Default,
        "fast" => LeaseProfile::Fast,
        "wide" => LeaseProfile::Wide,
        _ => {
            return Err(Problem::invalid(
                "no cluster was created",
                "lease must be default, fast or wide",
            ));
        }
    };
    let (server, addresses) = (own_name(&app, body.server).await?, body.addresses.join(","));
    let request = visitor.request(InitRequest {
        cluster: body.name.clone(),
        server: server.clone(),
        addresses: body.addresses,
        lease: lease.into(),
        author: visitor.author(),
        dry_run,
    });
    let reply = answer_within(CHANGE_DEADLINE, app.daemon.cluster().init(request)).await;
    let reply = reply.inspect_err(|problem| visitor.note(problem))?;
    let mut lines = reply.typed.unwrap_or_default();
    if !dry_run {
        app.setup.refresh().await;
        lines.push(format!("this server is {server} of cluster {}", body.name));
    }
    let command = [
        vec!["cluster", "init", &body.name, "--server", &server],
        option("--address", &addresses),
        option("--lease", &body.lease),
    ];
    Ok(Outcome::of_lines(lines, dry_run, &command.concat()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Joining {
    link: String,
    /// HOST:PORT of a member.
    address: String,
    token: String,
    /// The name of this server. The default comes from its host name.
    #[serde(default)]
    server: String,
    /// HOST:PORT of this server, one for each LAN. The default is the address from which it reaches the member.
    #[serde(default)]
    addresses: Vec<String>,
    /// A member that is permanently lost. This server gets its copies.
    #[serde(default)]
    replaces: String,
}

/// With a link: joins this server to a cluster
#[utoipa::path(post, path = "/api/v1/cluster/join", request_body = Joining, params(("dry_run" = Option<bool>, Query)),
    responses((status = 200, body = Outcome)))]
async fn join(
    State(app): State<Arc<App>>,
    Peer(address): Peer,
    DryRun(dry_run): DryRun,
    JsonBody(body): JsonBody<Joining>,
) -> Result<Outcome, Problem> {
    let visitor = Visitor {
        app: &app,
        link: body.link,
        address,
    };
    let (server, addresses) = (own_name(&app, body.server).await?, body.addresses.join(","));
    let request = visitor.request(JoinRequest {
        address: body.address.clone(),
        token: body.token.clone(),
        server: server.clone(),
        shared_secret: String::new(),
        addresses: body.addresses,
        replaces: body.replaces.clone(),
        accept_loss: false,
        author: visitor.author(),
        dry_run,
    });
    let reply = answer_within(CHANGE_DEADLINE, app.daemon.cluster().join(request)).await;
    let reply = reply.inspect_err(|problem| visitor.note(problem))?;
    let mut lines = reply.typed.unwrap_or_default();
    if !dry_run {
        app.setup.refresh().await;
        lines.push(format!(
            "this server is {server} of cluster {}",
            reply.cluster
        ));
    }
    lines.extend(reply.notices.iter().map(Line::notice));
    let command = [
        vec!["cluster", "join", &body.address, &body.token],
        option("--server", &server),
        option("--address", &addresses),
        option("--replaces", &body.replaces),
    ];
    Ok(Outcome::of_lines(lines, dry_run, &command.concat()))
}

async fn own_name(app: &App, given: String) -> Result<String, Problem> {
    if given.is_empty() {
        return Ok(live(app).await?.answered_by.clone());
    }
    Ok(given)
}
