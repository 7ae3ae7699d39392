//! Carries the gRPC calls of `skcli --host` to the daemon, in the name of a token and within the limits of the REST API.
//!
//! It carries only the calls that `api::rights` marks as remote. The daemon checks the rights.

use super::{
    BODY_BYTES_PER_S_MIN, BODY_DEADLINE, Gate, JOIN_TOKEN_VALID_MAX_S, SMALL_BODY_BYTES,
    check_origin, place_in,
};
use crate::answers::holding;
use crate::app::App;
use crate::extract::{Peer, attached};
use crate::login::person::Person;
use crate::problem::{Problem, REFUSED};
use crate::stream::{end_of_right, too_many};
use api::rights::{Need, Remote, Right, right_of};
use api::v1::{
    AddPathsRequest, AdoptRequest, BackupRequest, ConfigureRequest, CreateTokenRequest,
    DiscardDivergedRequest, DrainRequest, ForceRequest, InstallRequest, LeaseRequest, LogRequest,
    MaintenanceRequest, MatchRequest, ModuleRequest, ProtectRequest, RemoveRequest,
    RestoreFilesRequest, SeizeRequest, SetMemberRequest, SetTiebreakerRequest,
    SwitchCheckersRequest, UnprotectRequest, UnsetTiebreakerRequest, UpgradeRequest, VerifyRequest,
};
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use hyper::body::Frame;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

const SERVICES: [&str; 7] = [
    "admin.v1.Cluster",
    "admin.v1.Module",
    "admin.v1.Farm",
    "admin.v1.Maintenance",
    "admin.v1.Protection",
    "console.v1.Observer",
    "console.v1.Access",
];
/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

pub(crate) fn routes(gate: Arc<Gate>) -> Router<Arc<App>> {
    let mut router: Router<Arc<Gate>> = Router::new();
    for service in SERVICES {
        router = router.route(&format!("/sidekick.{service}/{{method}}"), post(relay));
    }
    router.with_state(gate)
}

async fn relay(State(gate): State<Arc<Gate>>, request: Request) -> Response {
    carry(&gate, request)
        .await
        .unwrap_or_else(|problem| problem.into_status().into_http())
}

async fn carry(gate: &Gate, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let Peer(address) = attached(&parts)?;
    check_origin(&parts)?;
    if parts.headers.contains_key(super::onward::CLUSTER) {
        let problem = Problem::invalid(REFUSED, "gRPC is not forwarded to another cluster");
        return Err(problem.next("call the console of that cluster"));
    }
    let person = gate
        .bearer(&parts, address)
        .map_err(|problem| problem.next("ask an administrator for a new token"))?;
    // A ticket needs its password again for some changes, and only the page can ask for that.
    if person.ticket().is_some() {
        return Err(Problem::forbidden(REFUSED, "this call takes only a token"));
    }
    let call = parts.uri.path().rsplit('.').next().unwrap_or_default();
    let right = right_of(call).ok_or_else(only_on_a_server)?;
    let (Need::Role(least) | Need::RoleFor(least)) = right.need else {
        return Err(only_on_a_server());
    };
    person.require(least)?;

    let mut bytes_max = SMALL_BODY_BYTES;
    if right.remote == Remote::Large {
        bytes_max += module::PACKAGE_BYTES_MAX as u64;
    }
    let mut permits = vec![place_in(&gate.requests, &person.id())?];
    // A large call counts as a whole package, because gRPC declares no length.
    let room = bytes_max - SMALL_BODY_BYTES;
    permits.extend(gate.room_for(&person.id(), room)?);
    let is_stream = right.remote == Remote::Stream;
    if is_stream {
        let permit = gate.app.streams.take(person.id());
        permits.push(permit.map_err(|full| too_many(&full, &person))?);
    }
    let message = read_message(body, bytes_max).await?;
    let module = match call {
        "Module/Log" => Some(decoded::<LogRequest>(message.clone())?.module),
        _ => None,
    };
    let message = signed(right, message, format!("{}, skcli, {address}", person.id()))?;

    let daemon = &gate.app.daemon;
    let passed = daemon.pass(person.who.clone(), parts.uri.clone(), framed(&message));
    drop(message);
    let mut response = passed.await?;
    if is_stream {
        let app = Arc::clone(&gate.app);
        response = response.map(|body| Body::new(WhileAllowed::new(body, app, person, module)));
    }
    Ok(holding(response, permits))
}

fn only_on_a_server() -> Problem {
    Problem::forbidden(
        "nothing was done",
        "no token may do this, whatever its role",
    )
    .next("run the command on a server")
}

fn malformed() -> Problem {
    Problem::invalid(
        REFUSED,
        "its body is too long, or not a single gRPC message",
    )
}

async fn read_message(body: Body, bytes_max: u64) -> Result<Bytes, Problem> {
    let deadline = BODY_DEADLINE + Duration::from_secs(bytes_max / BODY_BYTES_PER_S_MIN);
    let read = timeout(deadline, axum::body::to_bytes(body, bytes_max as usize)).await;
    let late = format!("its body did not arrive within {} s", deadline.as_secs());
    let bytes = read
        .map_err(|_| Problem::invalid(REFUSED, late))?
        .map_err(|_| malformed())?;
    let length = bytes.len().checked_sub(PREFIX_BYTES);
    if length.is_none_or(|length| !bytes.starts_with(&prefix(length))) {
        return Err(malformed());
    }
    Ok(bytes.slice(PREFIX_BYTES..))
}

fn prefix(length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [0, a, b, c, d]
}

fn framed(message: &[u8]) -> Vec<u8> {
    [prefix(message.len()).as_slice(), message].concat()
}

fn decoded<T: Message + Default>(message: Bytes) -> Result<T, Problem> {
    T::decode(message).map_err(|_| malformed())
}

/// The message with its true author, whatever the client has written there. A change that is not listed here is not carried.
fn signed(right: &Right, message: Bytes, author: String) -> Result<Bytes, Problem> {
    macro_rules! sign {
        ($request:ty) => {{
            let mut request: $request = decoded(message)?;
            request.author = author;
            request
        }};
    }
    let signed = match right.call {
        _ if right.remote == Remote::No => return Err(only_on_a_server()),
        "Module/Start"
        | "Module/Stop"
        | "Module/Restart"
        | "Module/Swap"
        | "Module/Prim"
        | "Module/Second"
        | "Module/Place"
        | "Module/Resync"
        | "Module/Drill"
        | "Module/Uninstall"
        | "Protection/CancelMove"
        | "Maintenance/RunBackup"
        | "Maintenance/CancelBackup" => {
            let mut request = sign!(ModuleRequest);
            request.from_script = false;
            request.errand.clear();
            request.encode_to_vec()
        }
        "Module/Install" => sign!(InstallRequest).encode_to_vec(),
        "Module/Configure" => sign!(ConfigureRequest).encode_to_vec(),
        "Module/Force" => sign!(ForceRequest).encode_to_vec(),
        "Module/Verify" => sign!(VerifyRequest).encode_to_vec(),
        "Module/DiscardDiverged" => sign!(DiscardDivergedRequest).encode_to_vec(),
        "Module/SwitchCheckers" => sign!(SwitchCheckersRequest).encode_to_vec(),
        "Protection/AddPaths" => sign!(AddPathsRequest).encode_to_vec(),
        "Protection/Protect" => sign!(ProtectRequest).encode_to_vec(),
        "Protection/Unprotect" => sign!(UnprotectRequest).encode_to_vec(),
        "Protection/RestoreFiles" => sign!(RestoreFilesRequest).encode_to_vec(),
        "Protection/MatchServers" => sign!(MatchRequest).encode_to_vec(),
        "Maintenance/SetModule" | "Maintenance/SetServer" => {
            sign!(MaintenanceRequest).encode_to_vec()
        }
        "Maintenance/Adopt" => sign!(AdoptRequest).encode_to_vec(),
        "Maintenance/Backup" => sign!(BackupRequest).encode_to_vec(),
        "Maintenance/SetLease" => sign!(LeaseRequest).encode_to_vec(),
        "Farm/Drain" => sign!(DrainRequest).encode_to_vec(),
        "Cluster/Set" => sign!(SetMemberRequest).encode_to_vec(),
        "Cluster/Remove" => sign!(RemoveRequest).encode_to_vec(),
        "Cluster/Upgrade" => sign!(UpgradeRequest).encode_to_vec(),
        "Cluster/SetTiebreaker" => sign!(SetTiebreakerRequest).encode_to_vec(),
        "Cluster/UnsetTiebreaker" => sign!(UnsetTiebreakerRequest).encode_to_vec(),
        "Cluster/Seize" => sign!(SeizeRequest).encode_to_vec(),
        "Cluster/CreateToken" => {
            let request = sign!(CreateTokenRequest);
            // An invitation is open for a week, and a token to join for at most a day.
            if !request.shared_secret.is_empty() {
                return Err(only_on_a_server());
            }
            if request.valid_for_s > JOIN_TOKEN_VALID_MAX_S {
                let why = format!("it can be valid for at most {JOIN_TOKEN_VALID_MAX_S} s");
                return Err(Problem::invalid("no token was created", why));
            }
            request.encode_to_vec()
        }
        // These requests have no author.
        "Cluster/TestTiebreaker" => return Ok(message),
        _ if !right.is_change => return Ok(message),
        _ => return Err(only_on_a_server()),
    };
    Ok(signed.into())
}

/// A stream that ends with the right to read it.
struct WhileAllowed {
    body: Body,
    /// `None`: it has ended.
    end: Option<BoxFuture<'static, Problem>>,
}

impl WhileAllowed {
    fn new(body: Body, app: Arc<App>, person: Person, module: Option<String>) -> WhileAllowed {
        let end = async move { end_of_right(&app, &person, module.as_deref()).await };
        WhileAllowed {
            body,
            end: Some(end.boxed()),
        }
    }
}

impl HttpBody for WhileAllowed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(end) = self.end.as_mut() else {
            return Poll::Ready(None);
        };
        let Poll::Ready(problem) = end.poll_unpin(context) else {
            return Pin::new(&mut self.body).poll_frame(context);
        };
        self.end = None;
        let mut trailers = HeaderMap::new();
        // The stream ends without its reason too.
        let _ = problem.into_status().add_header(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.end.is_none() || self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_chooses_neither_the_author_nor_an_unlisted_call() {
        let forged = ModuleRequest {
            module: "shop".to_owned(),
            author: "marie".to_owned(),
            from_script: true,
            ..ModuleRequest::default()
        };
        let sign = |call: &str| {
            signed(
                right_of(call).unwrap(),
                forged.encode_to_vec().into(),
                "night".to_owned(),
            )
        };
        let carried: ModuleRequest = decoded(sign("Module/Swap").unwrap()).unwrap();
        assert_eq!(carried.module, "shop");
        assert_eq!(carried.author, "night");
        assert!(!carried.from_script);
        for call in ["Access/Edit", "Access/WatchSetup", "Access/SetFactor"] {
            assert_eq!(sign(call).unwrap_err().status, 403, "{call}");
        }
    }

    #[test]
    fn exactly_the_remote_calls_of_the_table_are_carried() {
        for right in api::rights::RIGHTS {
            let carried = signed(right, Bytes::new(), "night".to_owned());
            assert_eq!(
                carried.is_ok(),
                right.remote != Remote::No,
                "{}",
                right.call
            );
        }
    }

    #[test]
    fn a_token_invites_nobody_by_a_shared_secret() {
        let sign = |shared_secret: &str| {
            let request = CreateTokenRequest {
                shared_secret: shared_secret.to_owned(),
                ..CreateTokenRequest::default()
            };
            let message = request.encode_to_vec().into();
            signed(
                right_of("Cluster/CreateToken").unwrap(),
                message,
                "boss".to_owned(),
            )
        };
        sign("").unwrap();
        assert_eq!(sign("quince").unwrap_err().status, 403);
    }

    #[tokio::test]
    async fn a_body_is_one_message_within_the_limit() {
        let read = |bytes: Vec<u8>| read_message(Body::from(bytes), 16);
        assert_eq!(read(framed(b"one")).await.unwrap(), "one");
        let two = [framed(b"a"), framed(b"b")].concat();
        for bad in [Vec::new(), two, framed(&[0; 12]), vec![1, 0, 0, 0, 0]] {
            assert_eq!(read(bad).await.unwrap_err().status, 400);
        }
    }
}
