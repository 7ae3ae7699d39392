//! Stands before every route. It checks origin, login and role, and only then reads the body.
//!
//! The daemon checks each call again, and it alone checks modules and `--changes off`.

mod onward;
pub(crate) mod relay;
mod repeats;
mod rule;

pub(crate) use rule::Rule;

use crate::answers::holding;
use crate::app::App;
use crate::change::Change;
use crate::clock::unix_ms;
use crate::crypto::sha256;
use crate::extract::{Peer, Upload, attached, header, own_origin};
use crate::headers::PAGE;
use crate::login::person::Person;
use crate::outcome::{Done, Outcome};
use crate::problem::{Problem, REFUSED};
use crate::quota::{Permit, Quota, client_of};
use axum::body::{Body, HttpBody as _};
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Method, StatusCode};
use repeats::Repeats;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Requests under way, of one person and of all. Further ones get 429.
const REQUESTS_OF_PERSON_MAX: usize = 64;
const REQUESTS_MAX: usize = 512;
/// Those of one address that send a body without a login. The limit on connections bounds the addresses.
const REQUESTS_OF_STRANGER_MAX: usize = 8;
/// The large bodies of requests and answers, of one person and of all: one of the largest packages, and two.
const LARGE_BYTES_OF_PERSON_MAX: usize = 20 << 20;
const LARGE_BYTES_MAX: usize = 32 << 20;
const SMALL_BODY_BYTES: u64 = 64 << 10;
const BODY_DEADLINE: Duration = Duration::from_secs(10);
/// A large body gets one more second for so many bytes.
const BODY_BYTES_PER_S_MIN: u64 = 64 << 10;
/// The longest life of a token with which a machine joins.
pub(crate) const JOIN_TOKEN_VALID_MAX_S: u64 = 30 * 86_400;

pub(crate) struct Gate {
    app: Arc<App>,
    rules: Vec<Rule>,
    requests: Quota,
    strangers: Quota,
    large_bytes: Quota,
    repeats: Repeats,
}

pub(crate) async fn check(
    State(gate): State<Arc<Gate>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let Peer(address) = attached(&parts)?;
    let rule = gate.rule_for(&parts)?;
    check_origin(&parts)
        .inspect_err(|problem| gate.app.logins.refused("", address, &problem.detail))?;
    let person = gate.admit(rule, &parts, address)?;
    rule.check_parameters(&parts.uri)?;
    let holder = person
        .as_ref()
        .map_or_else(|| client_of(address).to_string(), Person::id);
    let mut permits = gate.permits(rule, &holder, &body)?;
    let upload = read_body(rule, &parts, body).await?;
    parts.extensions.insert(upload);
    if let Some(person) = person {
        parts.extensions.insert(person);
    }
    if parts.headers.contains_key(onward::CLUSTER) {
        let response = onward::pass(&gate.app, rule, parts).await?;
        return Ok(holding(response, permits));
    }
    if rule.is_change {
        return gate.change(parts, next, permits).await;
    }
    let response = next.run(Request::from_parts(parts, Body::empty())).await;
    permits.extend(gate.room_for(&holder, response.body().size_hint().lower())?);
    Ok(holding(response, permits))
}

impl Gate {
    pub(crate) fn new(app: Arc<App>, rules: Vec<Rule>) -> Gate {
        Gate {
            app,
            rules,
            requests: Quota::new(REQUESTS_OF_PERSON_MAX, REQUESTS_MAX),
            strangers: Quota::new(REQUESTS_OF_STRANGER_MAX, usize::MAX),
            large_bytes: Quota::new(LARGE_BYTES_OF_PERSON_MAX, LARGE_BYTES_MAX),
            repeats: Repeats::default(),
        }
    }

    fn rule_for(&self, parts: &Parts) -> Result<&Rule, Problem> {
        let path: MatchedPath = attached(parts)?;
        let method = if parts.method == Method::HEAD {
            "GET"
        } else {
            parts.method.as_str()
        };
        let of_path = self.rules.iter().filter(|rule| rule.path == path.as_str());
        of_path
            .clone()
            .find(|rule| rule.method == method)
            .ok_or_else(|| {
                let methods: Vec<&str> = of_path.map(|rule| rule.method.as_str()).collect();
                Problem::new(
                    StatusCode::METHOD_NOT_ALLOWED,
                    REFUSED,
                    format!("this path takes {}", methods.join(", ")),
                )
            })
    }

    /// The caller, if the route needs a login.
    fn admit(
        &self,
        rule: &Rule,
        parts: &Parts,
        address: IpAddr,
    ) -> Result<Option<Person>, Problem> {
        let Some(least) = rule.least else {
            return Ok(None);
        };
        let mut person = self.bearer(parts, address)?;
        person.acts_for = onward::acts_for(&parts.headers);
        person.require(least)?;
        if rule.needs_activity()
            && person
                .ticket()
                .is_some_and(|ticket| ticket.changes_until_ms() <= unix_ms())
        {
            let why = "after 15 minutes of inactivity, a change needs the password again";
            return Err(Problem::unauthenticated(REFUSED, why)
                .kind("asleep")
                .next("log in again"));
        }
        Ok(Some(person))
    }

    fn bearer(&self, parts: &Parts, address: IpAddr) -> Result<Person, Problem> {
        let credentials =
            header(&parts.headers, "authorization").and_then(|value| value.split_once(' '));
        let Some((_, secret)) =
            credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        else {
            return Err(Problem::unauthenticated(
                "you are not logged in",
                "the request has no ticket and no token",
            ));
        };
        let person = Person::bearing(secret.trim(), address, &self.app.setup.now(), unix_ms())
            .inspect_err(|stranger| {
                self.app
                    .logins
                    .refused(&stranger.name, address, stranger.why)
            })?;
        Ok(person)
    }

    fn permits(&self, rule: &Rule, holder: &str, body: &Body) -> Result<Vec<Permit>, Problem> {
        let quota = match rule.least {
            None if body.is_end_stream() => return Ok(Vec::new()),
            None => &self.strangers,
            Some(_) => &self.requests,
        };
        let request = place_in(quota, holder)?;
        let declared = body.size_hint().upper().unwrap_or(u64::MAX);
        let room = self.room_for(holder, declared.min(rule.body_bytes_max(false) as u64))?;
        Ok(room.into_iter().chain([request]).collect())
    }

    /// A small body needs no permit. One that is larger than the share of a person takes all of it.
    fn room_for(&self, holder: &str, bytes: u64) -> Result<Option<Permit>, Problem> {
        if bytes <= SMALL_BODY_BYTES {
            return Ok(None);
        }
        let bytes = (bytes as usize).min(LARGE_BYTES_OF_PERSON_MAX);
        self.large_bytes
            .take_amount(holder.to_owned(), bytes)
            .map(Some)
            .map_err(|_| Problem::slow_down(REFUSED, "too many large transfers are in progress"))
    }

    /// A change runs in a task of its own, so it goes on when the client leaves or has waited enough.
    async fn change(
        &self,
        parts: Parts,
        next: Next,
        permits: Vec<Permit>,
    ) -> Result<Response, Problem> {
        check_page(&self.app, &parts)?;
        let change = Change::read(&parts, &self.app)?;
        let fingerprint = fingerprint(&parts)?;
        let running = next.run(Request::from_parts(parts, Body::empty()));
        if change.is_dry_run {
            return Ok(running.await);
        }
        let work = Box::pin(async move {
            let _permits = permits;
            running.await
        });
        let result = self
            .repeats
            .run(change.key.clone(), fingerprint, Instant::now(), work)?;
        Ok(timeout(change.patience(), result.wait())
            .await
            .unwrap_or_else(|_| goes_on(&change)))
    }
}

fn check_page(app: &App, parts: &Parts) -> Result<(), Problem> {
    if header(&parts.headers, PAGE).is_some_and(|page| page != app.pages.hash()) {
        let problem = Problem::not_now(
            "nothing was changed",
            "Sidekick was updated after this page was loaded",
        );
        return Err(problem.kind("page-outdated").next("reload the page"));
    }
    Ok(())
}

fn place_in(quota: &Quota, holder: &str) -> Result<Permit, Problem> {
    quota
        .take(holder.to_owned())
        .map_err(|_| Problem::slow_down(REFUSED, "too many requests are in progress"))
}

fn goes_on(change: &Change) -> Response {
    let line = format!(
        "the change has no result after {} s, and is still running",
        change.patience().as_secs()
    );
    (
        StatusCode::ACCEPTED,
        Outcome::Done(Done {
            lines: vec![line],
            ..Done::default()
        }),
    )
        .into_response()
}

/// Equal for requests that ask for the same, however long they wait.
fn fingerprint(parts: &Parts) -> Result<String, Problem> {
    let query: Vec<_> = crate::extract::parameters(&parts.uri)
        .filter(|(name, _)| name != "wait")
        .collect();
    let body = sha256(&attached::<Upload>(parts)?.bytes);
    Ok(sha256(
        format!("{} {} {query:?} {body}", parts.method, parts.uri.path()).as_bytes(),
    ))
}

/// The port counts too, because the application of a module may have a page on the same address.
fn check_origin(parts: &Parts) -> Result<(), Problem> {
    let Some(origin) = parts.headers.get("origin") else {
        return Ok(());
    };
    if origin
        .as_bytes()
        .eq_ignore_ascii_case(own_origin(&parts.uri, &parts.headers).as_bytes())
    {
        return Ok(());
    }
    let problem = Problem::forbidden(
        REFUSED,
        format!("the request comes from a page of another origin: {origin:?}"),
    );
    Err(problem
        .kind("foreign-origin")
        .next("use the console's own page; a proxy must forward the Host header"))
}

async fn read_body(rule: &Rule, parts: &Parts, body: Body) -> Result<Upload, Problem> {
    let declared = header(&parts.headers, "content-type").and_then(|value| value.split(';').next());
    let mut upload = Upload {
        media_type: declared.unwrap_or_default().trim().to_lowercase(),
        ..Upload::default()
    };
    let bytes_max = rule.body_bytes_max(upload.is_json());
    let too_large = || {
        Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            REFUSED,
            format!("its body must be complete, and have at most {bytes_max} bytes"),
        )
        .kind("too-large")
    };
    let expected = body.size_hint().upper().unwrap_or(bytes_max as u64);
    if expected > bytes_max as u64 {
        return Err(too_large());
    }
    let deadline = BODY_DEADLINE + Duration::from_secs(expected / BODY_BYTES_PER_S_MIN);
    let Ok(read) = timeout(deadline, axum::body::to_bytes(body, bytes_max)).await else {
        let why = format!("its body did not arrive within {} s", deadline.as_secs());
        return Err(Problem::new(StatusCode::REQUEST_TIMEOUT, REFUSED, why));
    };
    upload.bytes = read.map_err(|_| too_large())?;
    if !rule.takes_body && !matches!(upload.bytes.trim_ascii(), b"" | b"{}") {
        return Err(Problem::invalid(
            REFUSED,
            "this route takes no body; its options are query parameters",
        ));
    }
    Ok(upload)
}
