//! A refusal as `application/problem+json` (RFC 9457), in the three parts of `skcli`: what, why, and what to do next.

use api::v1::Explained;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use prost::Message as _;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use tonic::{Code, Status};
use utoipa::ToSchema;

pub(crate) const PROBLEM_JSON: &str = "application/problem+json";
/// The title of a refusal that does not depend on the route.
pub(crate) const REFUSED: &str = "the request was refused";
/// A part may quote the request, so it is cut.
const PART_CHARS_MAX: usize = 5000;

/// Why a request was refused.
#[derive(Debug, Clone, Serialize, ToSchema, derive_more::Display)]
#[display("{title}: {detail}; next: {next}")]
pub(crate) struct Problem {
    /// `urn:sidekick:KIND`. It is stable, for programs and translations.
    #[serde(rename = "type")]
    kind: Box<str>,
    pub(crate) status: u16,
    /// What was not done.
    pub(crate) title: String,
    /// Why.
    pub(crate) detail: String,
    /// What to do next.
    next: String,
    /// The facts of this type.
    fields: BTreeMap<String, String>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::of(status.as_u16(), what.as_ref(), why.as_ref())
    }

    fn of(status: u16, what: &str, why: &str) -> Problem {
        let (kind, next) = match status {
            401 => (
                "unauthenticated",
                "log in, or send a token as Authorization: Bearer TOKEN",
            ),
            403 => ("forbidden", "ask an administrator"),
            404 => ("not-found", "check the name"),
            409 | 412 => ("not-now", "skcli status"),
            429 => ("slow-down", "try again in a moment"),
            503 => ("unavailable", "skcli status"),
            500.. => ("failed", "journalctl -u 'sidekick*'"),
            _ => ("invalid", "correct the request, and send it again"),
        };
        let problem = Problem {
            kind: Box::default(),
            status,
            title: cut(what, PART_CHARS_MAX),
            detail: cut(why, PART_CHARS_MAX),
            next: next.to_owned(),
            fields: BTreeMap::new(),
        };
        problem.kind(kind)
    }

    /// 400: the request is wrong in every state.
    pub(crate) fn invalid(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, what, why)
    }

    /// 401
    pub(crate) fn unauthenticated(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::UNAUTHORIZED, what, why)
    }

    /// 403
    pub(crate) fn forbidden(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::FORBIDDEN, what, why)
    }

    /// 404
    pub(crate) fn unknown(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::NOT_FOUND, what, why)
    }

    /// 409: the request could succeed in another state.
    pub(crate) fn not_now(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::CONFLICT, what, why)
    }

    /// 429
    pub(crate) fn slow_down(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::TOO_MANY_REQUESTS, what, why)
    }

    /// 500
    pub(crate) fn failed(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, what, why)
    }

    /// 503
    pub(crate) fn unavailable(what: impl AsRef<str>, why: impl AsRef<str>) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, what, why)
    }

    pub(crate) fn no_daemon(why: impl AsRef<str>) -> Problem {
        Problem::unavailable("the Sidekick daemon on this server does not respond", why)
            .kind("no-daemon")
            .next("systemctl status sidekick")
    }

    /// The same refusal for `skcli`.
    pub(crate) fn into_status(self) -> Status {
        let code = match self.status {
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            429 => Code::ResourceExhausted,
            503 => Code::Unavailable,
            500.. => Code::Internal,
            _ => Code::InvalidArgument,
        };
        let explained = Explained {
            what: self.title.clone(),
            why: self.detail,
            next_command: self.next,
            ..Explained::default()
        };
        Status::with_details(code, self.title, explained.encode_to_vec().into())
    }

    /// Replaces the general type of the status.
    pub(crate) fn kind(mut self, kind: &str) -> Problem {
        self.kind = urn(kind).into();
        self
    }

    pub(crate) fn field(mut self, name: &str, value: impl fmt::Display) -> Problem {
        let value = cut(&value.to_string(), PART_CHARS_MAX);
        self.fields.insert(name.to_owned(), value);
        self
    }

    pub(crate) fn has_kind(&self, kind: &str) -> bool {
        *self.kind == urn(kind)
    }

    /// Replaces the general advice of the status.
    pub(crate) fn next(mut self, next: impl AsRef<str>) -> Problem {
        self.next = cut(next.as_ref(), PART_CHARS_MAX);
        self
    }
}

fn urn(kind: &str) -> String {
    format!("urn:sidekick:{}", kind.replace('_', "-"))
}

/// The first characters of a text, with dots if there were more.
pub(crate) fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Problem {
        let explained = Explained::decode(status.details()).unwrap_or_default();
        if explained.what.is_empty() {
            return unexplained(&status);
        }
        let code = match explained.kind.as_str() {
            "stale_epoch" | "stale_settings" => 412,
            _ => http_status(status.code()),
        };
        let mut problem = Problem::of(code, &explained.what, &explained.why);
        if !explained.kind.is_empty() {
            problem = problem.kind(&explained.kind);
        }
        problem.fields.extend(explained.fields);
        if !explained.next_command.is_empty() {
            problem = problem.next(explained.next_command);
        }
        problem
    }
}

/// An error of gRPC itself.
fn unexplained(status: &Status) -> Problem {
    match (status.code(), http_status(status.code())) {
        (Code::Unimplemented, _) => Problem::not_now(
            "the daemon on this server does not support this call",
            "it still runs an earlier release; a restart hands its modules over",
        )
        .next("systemctl restart sidekick"),
        (_, 500..) => {
            Problem::no_daemon(format!("the connection to it failed: {}", status.message()))
        }
        (_, code) => Problem::of(code, REFUSED, status.message()),
    }
}

fn http_status(code: Code) -> u16 {
    match code {
        Code::InvalidArgument | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Unimplemented => 409,
        Code::ResourceExhausted => 429,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => 503,
    }
}

impl std::error::Error for Problem {}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = axum::Json(&self).into_response();
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        match self.status {
            401 => headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
            429 => headers.insert(RETRY_AFTER, HeaderValue::from_static("1")),
            _ => None,
        };
        response
    }
}
