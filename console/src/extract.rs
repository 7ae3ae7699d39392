//! What handlers take from a request. Each extractor refuses with a [`Problem`].
//!
//! Handlers also use `Path` and `Query` of axum, whose refusals `headers` turns into problems.

use crate::login::person::Person;
use crate::problem::{Problem, REFUSED};
use axum::extract::{FromRequest, FromRequestParts, Request};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, StatusCode, Uri};
use serde::de::DeserializeOwned;
use std::net::IpAddr;

/// The address of the client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer(pub(crate) IpAddr);

/// `?dry_run=1`
#[derive(Debug, Clone, Copy)]
pub(crate) struct DryRun(pub(crate) bool);

/// A JSON object. An empty body counts as `{}`.
pub(crate) struct JsonBody<T>(pub(crate) T);

/// The body, which the gate has read within its limits.
#[derive(Clone, Default)]
pub(crate) struct Upload {
    pub(crate) bytes: Bytes,
    /// In small letters, without parameters.
    pub(crate) media_type: String,
}

impl Upload {
    pub(crate) fn is_json(&self) -> bool {
        self.media_type == "application/json"
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(self.object()?).map_err(|error| bad_json(&error))
    }

    fn object(&self) -> Result<&[u8], Problem> {
        if self.bytes.is_empty() {
            return Ok(b"{}");
        }
        if !self.is_json() {
            let problem = Problem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                REFUSED,
                "its body is not declared as JSON",
            );
            return Err(problem.next("send the header Content-Type: application/json"));
        }
        // serde would read an array as the fields in their order.
        if !self.bytes.trim_ascii_start().starts_with(b"{") {
            return Err(bad_json(&"expected an object"));
        }
        Ok(&self.bytes)
    }
}

fn bad_json(error: &dyn std::fmt::Display) -> Problem {
    Problem::invalid(REFUSED, format!("its JSON is invalid: {error}"))
}

/// The value of a header, if it is text.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The origin of this console, as the client has named it.
pub(crate) fn own_origin(uri: &Uri, headers: &HeaderMap) -> String {
    let host = uri.authority().map(|authority| authority.as_str());
    let host = host.or(header(headers, "host")).unwrap_or_default();
    format!("https://{host}")
}

pub(crate) fn parameters(uri: &Uri) -> url::form_urlencoded::Parse<'_> {
    url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
}

pub(crate) fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let found = parameters(uri).find(|(each, _)| each == name);
    found.map(|(_, value)| value.into_owned())
}

/// A parameter that is on or off. Its name alone means on.
pub(crate) fn flag(uri: &Uri, name: &str) -> Result<bool, Problem> {
    match parameter(uri, name).as_deref() {
        None | Some("0" | "false") => Ok(false),
        Some("" | "1" | "true") => Ok(true),
        Some(_) => Err(Problem::invalid(REFUSED, format!("{name} must be 1 or 0"))),
    }
}

/// A parameter that is a number up to `max`.
pub(crate) fn number(uri: &Uri, name: &str, max: u64) -> Result<Option<u64>, Problem> {
    match parameter(uri, name)
        .filter(|text| !text.is_empty())
        .map(|text| text.parse())
    {
        None => Ok(None),
        Some(Ok(number)) if number <= max => Ok(Some(number)),
        Some(_) => Err(Problem::invalid(
            REFUSED,
            format!("{name} must be an integer from 0 to {max}"),
        )),
    }
}

/// A value that the listener or the gate has put into the request.
pub(crate) fn attached<T: Clone + Send + Sync + 'static>(parts: &Parts) -> Result<T, Problem> {
    let found = parts.extensions.get().cloned();
    found.ok_or_else(|| {
        Problem::failed(REFUSED, "its route does not declare what its handler needs")
    })
}

impl<S: Sync> FromRequestParts<S> for Person {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        attached(parts)
    }
}

impl<S: Sync> FromRequestParts<S> for Peer {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        attached(parts)
    }
}

impl<S: Sync> FromRequestParts<S> for DryRun {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        flag(&parts.uri, "dry_run").map(DryRun)
    }
}

impl<S: Sync> FromRequestParts<S> for Upload {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        attached(parts)
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        attached::<Upload>(&request.into_parts().0)?
            .json()
            .map(JsonBody)
    }
}
