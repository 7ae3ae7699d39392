//! Checks each call that comes over `console.sock` against `api::rights`. The console says who calls; this daemon says what they may do.

use std::convert::Infallible;
use std::sync::Arc;

use api::console::v1::caller::Who;
use api::console::v1::{Caller, Grant, People};
use api::rights::{ALL_MODULES, CALLER_KEY, Need, Right, Role, allows, grants_of, right_of};
use http_body_util::{BodyExt, Full, Limited};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tower::ServiceExt;

use super::Console;
use crate::member::unix_ms;
use crate::security::sha256;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "nothing was done";
/// The most bytes of a request whose modules are checked.
const CHECKED_BYTES_MAX: usize = 64 * 1024;

/// Any request with modules in its first field. It has every occurrence, so none can hide behind another.
#[derive(Message)]
struct Named {
    #[prost(string, repeated, tag = "1")]
    modules: Vec<String>,
}

/// The same routes, behind the check.
pub(super) fn before(routes: Routes, console: Arc<Console>) -> Routes {
    let routes = routes.prepare();
    let gate = tower::service_fn(move |request: http::Request<_>| {
        pass(Arc::clone(&console), routes.clone(), request.map(Body::new))
    });
    Routes::default()
        .into_axum_router()
        .fallback_service(gate)
        .into()
}

async fn pass(
    console: Arc<Console>,
    routes: Routes,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    match admit(&console, request).await {
        Ok(request) => routes.oneshot(request).await,
        Err(refusal) => Ok(Status::from(refusal).into_http()),
    }
}

async fn admit(
    console: &Console,
    request: http::Request<Body>,
) -> Result<http::Request<Body>, Refusal> {
    let (mut head, mut body) = request.into_parts();
    let right = head
        .uri
        .path()
        .rsplit('.')
        .next()
        .and_then(right_of)
        .ok_or_else(|| {
            Refusal::forbidden(
                WHAT,
                "this daemon does not accept that call from the console",
            )
            .next("use skcli; after an update: systemctl restart sidekick")
        })?;
    let who = caller(&MetadataMap::from_headers(head.headers.clone()))?;
    if let Some(Who::Link(secret)) = &who
        && !console
            .links
            .lock()
            .is_good(sha256(secret.as_bytes()), consensus::boot_time())
    {
        return Err(no_link());
    }
    let mut modules = Vec::new();
    if matches!(right.need, Need::RoleFor(_)) {
        let malformed = || {
            Refusal::invalid(WHAT, "the request is malformed or too long")
                .next("check the names in it")
        };
        let bytes = Limited::new(body, CHECKED_BYTES_MAX)
            .collect()
            .await
            .map_err(|_| malformed())?
            .to_bytes();
        modules = modules_in(&bytes).ok_or_else(malformed)?;
        body = Body::new(Full::new(bytes));
    }
    let people: People = console.read()?;
    let now = unix_ms();
    check(right, &people, who.as_ref(), &modules, now)?;
    let grants = who.as_ref().map(|who| grants_of(&people, who, now));
    head.extensions.insert(Granted(grants.unwrap_or_default()));
    if let Some(who) = who {
        head.extensions.insert(who);
    }
    Ok(http::Request::from_parts(head, body))
}

/// The grants of the caller. Every call of the console has them, and no call of `skcli`.
#[derive(Clone)]
struct Granted(Vec<Grant>);

/// True when the caller may see the log of `module`.
pub(in crate::services) fn may_read<T>(request: &tonic::Request<T>, module: &str) -> bool {
    let granted = request.extensions().get::<Granted>();
    granted.is_none_or(|granted| allows(&granted.0, Role::Reader, Some(module)))
}

/// `None` when the console calls for itself.
fn caller(metadata: &MetadataMap) -> Result<Option<Who>, Refusal> {
    let named = metadata
        .get_bin(CALLER_KEY)
        .map(|value| Caller::decode(value.to_bytes().ok()?).ok()?.who);
    named.map(|who| who.ok_or_else(stranger)).transpose()
}

/// `None` unless the body is exactly one message without compression.
fn modules_in(body: &[u8]) -> Option<Vec<String>> {
    let (length, message) = body.strip_prefix(&[0])?.split_first_chunk()?;
    let is_whole = usize::try_from(u32::from_be_bytes(*length)) == Ok(message.len());
    Named::decode(message)
        .ok()
        .filter(|_| is_whole)
        .map(|named| named.modules)
}

/// A link in `who` is known to be good.
fn check(
    right: &Right,
    people: &People,
    who: Option<&Who>,
    modules: &[String],
    now_unix_ms: u64,
) -> Result<(), Refusal> {
    let grants = who
        .map(|who| grants_of(people, who, now_unix_ms))
        .unwrap_or_default();
    match (right.need, who) {
        (Need::Console | Need::Role(Role::Reader), None) | (Need::Link, Some(Who::Link(_))) => {}
        (Need::Link, _) => return Err(no_link()),
        (Need::Console, Some(_)) => {
            return Err(Refusal::forbidden(
                WHAT,
                "only the console itself makes this call",
            ));
        }
        (Need::Role(least), _) => require(&grants, least, None)?,
        (Need::RoleFor(least), _) if modules.is_empty() => {
            require(&grants, least, Some(ALL_MODULES))?
        }
        (Need::RoleFor(least), _) => modules
            .iter()
            .try_for_each(|module| require(&grants, least, Some(module)))?,
    }
    if right.is_change && people.changes_off {
        return Err(read_only());
    }
    Ok(())
}

fn require(grants: &[Grant], least: Role, module: Option<&str>) -> Result<(), Refusal> {
    if grants.is_empty() {
        return Err(stranger());
    }
    if allows(grants, least, module) {
        return Ok(());
    }
    let why = match module {
        None => format!("this needs the role {}", least.word()),
        Some(ALL_MODULES) => format!("this needs the role {} for all modules", least.word()),
        Some(module) => format!("this needs the role {} for {module:.64}", least.word()),
    };
    Err(Refusal::forbidden(WHAT, why).next("ask an administrator"))
}

pub(super) fn read_only() -> Refusal {
    Refusal::forbidden(WHAT, "the consoles of this cluster are read-only")
        .next("skcli console set --changes on")
}

pub(super) fn stranger() -> Refusal {
    Refusal::unauthenticated(WHAT, "the cluster does not know the caller").next("log in again")
}

pub(super) fn no_link() -> Refusal {
    Refusal::unauthenticated(
        "the link does not open the console",
        "it was already used, is older than 15 minutes, or comes from another server or an earlier daemon",
    )
    .next("skcli console open")
}

#[cfg(test)]
mod tests {
    use api::console::v1::Token;
    use tonic::Code;

    use super::*;

    #[test]
    fn a_log_is_for_skcli_and_the_readers_of_its_module() {
        let reader = |module: &str| {
            Some(vec![Grant {
                role: "reader".to_owned(),
                modules: vec![module.to_owned()],
            }])
        };
        for (grants, expected) in [
            (None, true),
            (reader("shop"), true),
            (reader("web"), false),
            (Some(Vec::new()), false),
        ] {
            let mut request = tonic::Request::new(());
            if let Some(grants) = grants {
                request.extensions_mut().insert(Granted(grants));
            }
            assert_eq!(may_read(&request, "shop"), expected);
        }
    }

    #[test]
    fn an_operator_acts_on_the_named_modules_until_the_token_ends() {
        let grant = Some(Grant {
            role: "operator".to_owned(),
            modules: vec!["shop".to_owned()],
        });
        let tokens = vec![Token {
            name: "night".to_owned(),
            grant,
            until_unix_ms: 5,
            ..Token::default()
        }];
        let mut people = People {
            tokens,
            ..People::default()
        };
        let (night, link) = (Who::Token("night".to_owned()), Who::Link(String::new()));
        for (call, who, modules, now, changes_off, code) in [
            ("Module/Swap", Some(&night), "shop", 4, false, Code::Ok),
            (
                "Module/Swap",
                Some(&night),
                "shop",
                5,
                false,
                Code::Unauthenticated,
            ),
            (
                "Module/Swap",
                Some(&night),
                "shop",
                4,
                true,
                Code::PermissionDenied,
            ),
            ("Observer/Log", Some(&night), "shop", 4, true, Code::Ok),
            (
                "Access/Quiet",
                Some(&night),
                "shop web",
                4,
                false,
                Code::PermissionDenied,
            ),
            (
                "Access/Quiet",
                Some(&night),
                "",
                4,
                false,
                Code::PermissionDenied,
            ),
            (
                "Module/Force",
                Some(&night),
                "shop",
                4,
                false,
                Code::PermissionDenied,
            ),
            (
                "Access/WatchSetup",
                Some(&night),
                "",
                4,
                false,
                Code::PermissionDenied,
            ),
            (
                "Access/Enter",
                Some(&night),
                "",
                4,
                false,
                Code::Unauthenticated,
            ),
            (
                "Module/Swap",
                Some(&link),
                "shop",
                4,
                false,
                Code::Unauthenticated,
            ),
            ("Module/Swap", None, "shop", 4, false, Code::Unauthenticated),
        ] {
            people.changes_off = changes_off;
            let modules: Vec<String> = modules.split_whitespace().map(str::to_owned).collect();
            let checked = check(right_of(call).unwrap(), &people, who, &modules, now);
            assert_eq!(
                checked
                    .err()
                    .map_or(Code::Ok, |refusal| Status::from(refusal).code()),
                code,
                "{call} {who:?} {modules:?}"
            );
        }
    }
}
