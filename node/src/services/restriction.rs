//! What the services know of a restricted witness. The servers enforce its limits by its certificate (R26), not by anything here.

use std::convert::Infallible;
use std::sync::Arc;

use api::rights::witness::FROM_OPERATORS;
use consensus::state::{Note, ServerId};
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::module::maintenance::documents::Editor;
use super::rpc::refusal::Refusal;
use crate::core::cluster::maintenance::Maintenance;
use crate::daemon::Daemon;
use crate::member::Member;

/// The same routes. On a restricted witness, they refuse what the servers would.
pub(super) fn before(routes: Routes, daemon: Arc<Daemon>) -> Routes {
    let routes = routes.prepare();
    let gate = tower::service_fn(move |request: http::Request<_>| {
        let is_restricted = daemon
            .member()
            .is_some_and(|it| it.security.is_restricted());
        let is_open = !is_restricted || FROM_OPERATORS.contains(&request.uri().path());
        pass(is_open.then(|| routes.clone()), request.map(Body::new))
    });
    Routes::default()
        .into_axum_router()
        .fallback_service(gate)
        .into()
}

async fn pass(
    routes: Option<Routes>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    match routes {
        Some(routes) => routes.oneshot(request).await,
        None => Ok(Status::from(refusal("nothing was done")).into_http()),
    }
}

pub(super) fn refusal(what: &str) -> Refusal {
    Refusal::forbidden(what, "this is a restricted witness, which can only vote")
        .kind(api::KIND_WITNESS)
        .next("repeat the command on a server; here, use: skcli cluster status")
}

pub(super) fn not_a_server(what: &str) -> Refusal {
    Refusal::not_now(what, "a witness runs no application").next("repeat the command on a server")
}

/// Call it before `witness` gets its certificate.
pub(super) async fn record(
    member: &Arc<Member>,
    what: &str,
    author: &str,
    witness: ServerId,
) -> Result<(), Refusal> {
    let editor = Editor::new(member, what, author);
    let text = "the new witness is restricted: it can only vote".to_owned();
    let note = Some(Note::new("witness_restricted", &[], text));
    let set = |all: &mut Maintenance| all.restricted_witness = Some(witness);
    editor.edit(note, set).await.map(drop)
}
