//! Passes a request on to another cluster, after the gate has checked it as if it were for this one. That cluster then checks the token.
//!
//! A header chooses the cluster, not the path. The page puts names from that cluster into paths, and `../` in one must not lead elsewhere.

use super::{Rule, check_page};
use crate::app::App;
use crate::change::Change;
use crate::crypto::sha256;
use crate::daemon::CHANGE_DEADLINE;
use crate::extract::{Upload, attached, header};
use crate::fleet::frames::FrameReader;
use crate::login::person::Person;
use crate::problem::{PROBLEM_JSON, Problem, REFUSED, cut};
use crate::setup::people;
use crate::stream::{self, Frames};
use crate::text::visible;
use api::rights::{ALL_MODULES, Role, allows};
use axum::body::{Body, BodyDataStream};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Request, StatusCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::StreamExt as _;
use url::form_urlencoded;

pub(super) const CLUSTER: &str = "sidekick-cluster";
/// The person for whom a token acts, encoded as in a query.
const FOR: &str = "sidekick-for";
const FOR_CHARS_MAX: usize = 60;
/// Routes that are about this console, or whose file a browser fetches by a link.
const KEPT_HERE: [&str; 3] = ["/api/v1/fleet", "/api/v1/support", "/metrics"];
/// Any reader may ask, but the answer has the notes of scripts if the token may read that module.
const EXPLAIN: &str = "/api/v1/modules/{module}/explain";
/// No browser runs any of these.
const MEDIA_TYPES: [(&str, usize); 5] = [
    ("application/json", 8 << 20),
    ("text/csv", 8 << 20),
    ("text/plain", 8 << 20),
    ("application/zip", module::PACKAGE_BYTES_MAX),
    ("application/octet-stream", module::PACKAGE_BYTES_MAX),
];
const PROBLEM_BYTES_MAX: usize = 64 << 10;
/// Then a stream ends, and the page begins with a new picture.
const STREAM_BYTES_MAX: usize = 16 << 20;
const ANSWER_DEADLINE: Duration = Duration::from_secs(40);
const BODY_DEADLINE: Duration = Duration::from_secs(120);

/// A refusal of the other cluster.
#[derive(Serialize, Deserialize)]
struct Refusal {
    #[serde(rename = "type")]
    kind: String,
    status: u16,
    title: String,
    detail: String,
    next: String,
    fields: BTreeMap<String, String>,
}

/// The name that another console has sent along. The commas of an author cannot be forged with it.
pub(super) fn acts_for(headers: &HeaderMap) -> Option<String> {
    let (name, _) = form_urlencoded::parse(header(headers, FOR)?.as_bytes()).next()?;
    Some(cut(&visible(&name).replace(',', " "), FOR_CHARS_MAX))
}

pub(super) async fn pass(app: &Arc<App>, rule: &Rule, parts: Parts) -> Result<Response, Problem> {
    let person = admit(app, rule, &parts)?;
    let name = header(&parts.headers, CLUSTER).unwrap_or_default();
    let site = app.fleet.site(name).ok_or_else(|| {
        let why = format!("this console shows no cluster {:?}", cut(name, 80));
        Problem::unknown(REFUSED, why).next("GET /api/v1/fleet")
    })?;
    let link = site.link().ok_or_else(|| {
        Problem::unavailable(
            format!("the request was not sent to {name}"),
            "this console has no connection to it",
        )
        .next("the list of clusters shows why")
    })?;
    let request = request_for(app, &person, &parts)?;
    let (deadline, doubt) = if rule.method == "GET" {
        (ANSWER_DEADLINE, "")
    } else {
        (CHANGE_DEADLINE, "; it may still carry out the request")
    };
    let bad = |why: &str| {
        Problem::new(
            StatusCode::BAD_GATEWAY,
            format!("{name} gave no usable response"),
            format!("{why}{doubt}"),
        )
        .kind("other-cluster")
        .next("look at the list of clusters, or open the console of that cluster")
    };
    let answer = timeout(deadline, site.send(link, request)).await;
    let answer = answer.map_err(|_| bad("it did not respond"))?;
    let (head, body) = answer
        .map_err(|error| bad(&error.to_string()))?
        .into_parts();
    // The page would take it for the end of its own login.
    if head.status == StatusCode::UNAUTHORIZED {
        return Err(bad("it refuses the token of this console"));
    }
    if head.status.is_client_error() || head.status.is_server_error() {
        let refusal = refusal(head.status, body).await;
        return refusal.ok_or_else(|| bad(&format!("it responded with {}", head.status)));
    }
    if !head.status.is_success() {
        return Err(bad(&format!("it responded with {}", head.status)));
    }
    let declared = header(&head.headers, "content-type").and_then(|value| value.split(';').next());
    if declared == Some("text/event-stream") {
        return stream::open(app, person, module_of(rule), |frames| {
            Box::pin(copy_events(body, frames))
        });
    }
    let known = MEDIA_TYPES
        .into_iter()
        .find(|(each, _)| Some(*each) == declared);
    let (media_type, bytes_max) =
        known.ok_or_else(|| bad("its response has an unsupported content type"))?;
    let body = bounded(body, bytes_max);
    Ok((head.status, [("content-type", media_type)], body).into_response())
}

/// A grant that names modules means those of this cluster. So only one for all modules counts elsewhere.
fn module_of(rule: &Rule) -> Option<String> {
    (rule.is_per_module || rule.path == EXPLAIN).then(|| ALL_MODULES.to_owned())
}

/// Checks what the daemon or the handler would check for this cluster.
fn admit(app: &Arc<App>, rule: &Rule, parts: &Parts) -> Result<Person, Problem> {
    let is_reading = rule.method == "GET";
    let is_kept = KEPT_HERE.contains(&rule.path.as_str())
        || (rule.path.starts_with("/api/v1/session") && !is_reading);
    let Some(least) = rule.least.filter(|_| !is_kept) else {
        let problem = Problem::invalid(REFUSED, "this route is not forwarded to another cluster");
        return Err(problem.next("open the console of that cluster"));
    };
    let person: Person = attached(parts)?;
    if !allows(&person.grants, least, module_of(rule).as_deref()) {
        let why = format!(
            "in another cluster it needs the role {} for all modules here",
            least.word()
        );
        return Err(Problem::forbidden(REFUSED, why));
    }
    if is_reading {
        return Ok(person);
    }
    if people(&app.setup.now()).changes_off {
        let problem = Problem::forbidden("nothing was changed", "this console is read-only");
        return Err(problem.next("skcli console set --changes on"));
    }
    check_page(app, parts)?;
    if least == Role::Administrator {
        Change::read(parts, app)?.require_fresh()?;
    }
    Ok(person)
}

/// Neither the ticket nor any other header of the browser goes along.
fn request_for(app: &App, person: &Person, parts: &Parts) -> Result<Request<Body>, Problem> {
    // Without a daemon every person logs in by a token.
    let who = if app.fleet.is_alone {
        person.name.clone()
    } else {
        person.id()
    };
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let encoded: String = form_urlencoded::byte_serialize(who.as_bytes()).collect();
    let mut request = Request::builder()
        .method(parts.method.clone())
        .uri(path)
        .header(FOR, encoded);
    for name in ["accept", "content-type", "if-match"] {
        if let Some(value) = parts.headers.get(name) {
            request = request.header(name, value.clone());
        }
    }
    // All people share the token there, and must not share their keys.
    if let Some(key) = parts
        .headers
        .get("idempotency-key")
        .filter(|key| !key.is_empty())
    {
        let own = sha256(&[who.as_bytes(), b"\n", key.as_bytes()].concat());
        request = request.header("idempotency-key", own);
    }
    let upload: Upload = attached(parts)?;
    request
        .body(Body::from(upload.bytes))
        .map_err(|error| Problem::invalid(REFUSED, error.to_string()))
}

async fn refusal(status: StatusCode, body: Body) -> Option<Response> {
    let bytes = timeout(
        ANSWER_DEADLINE,
        axum::body::to_bytes(body, PROBLEM_BYTES_MAX),
    )
    .await;
    let mut refusal: Refusal = serde_json::from_slice(&bytes.ok()?.ok()?).ok()?;
    refusal.status = status.as_u16();
    let text = serde_json::to_string(&refusal).ok()?;
    Some((status, [("content-type", PROBLEM_JSON)], text).into_response())
}

async fn copy_events(body: Body, frames: Frames) {
    let (mut reader, mut sent) = (FrameReader::new(body), 0);
    while let Ok(frame) = reader.next().await {
        sent += frame.len();
        if sent > STREAM_BYTES_MAX || frames.send(frame.into()).await.is_err() {
            return;
        }
    }
}

/// It flows through, so it costs no memory here. Beyond a limit it breaks off.
fn bounded(body: Body, bytes_max: usize) -> Body {
    let start = (body.into_data_stream(), bytes_max);
    let end = Instant::now() + BODY_DEADLINE;
    Body::from_stream(futures_util::stream::try_unfold(
        start,
        move |(chunks, left)| next_chunk(chunks, left, end),
    ))
}

async fn next_chunk(
    mut chunks: BodyDataStream,
    left: usize,
    end: Instant,
) -> io::Result<Option<(Bytes, (BodyDataStream, usize))>> {
    let Some(chunk) = timeout_at(end, chunks.next()).await? else {
        return Ok(None);
    };
    let chunk = chunk.map_err(io::Error::other)?;
    let left = left.checked_sub(chunk.len());
    let left = left.ok_or_else(|| io::Error::other("the response is too large"))?;
    Ok(Some((chunk, (chunks, left))))
}
