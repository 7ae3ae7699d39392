//! Calls to `sknode` over `console.sock`: `answer(app.daemon.module().swap(person.request(message))).await?`.
//!
//! A bare message is a call of the console for itself. Each call connects anew if the daemon has restarted.

use crate::problem::Problem;
use api::console::v1::access_client::AccessClient;
use api::console::v1::observer_client::ObserverClient;
use api::console::v1::{Caller, caller::Who};
use api::rights::CALLER_KEY;
use api::v1::cluster_client::ClusterClient;
use api::v1::farm_client::FarmClient;
use api::v1::maintenance_client::MaintenanceClient;
use api::v1::module_client::ModuleClient;
use api::v1::protection_client::ProtectionClient;
use axum::body::Body;
use http::HeaderValue;
use hyper_util::rt::TokioIo;
use prost::Message as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Response, Status};
use tower::ServiceExt as _;

/// The pause before a lost stream is opened again.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(250);
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
/// The deadline of calls that wait for other servers or for scripts, whose own deadlines end them earlier.
pub(crate) const CHANGE_DEADLINE: Duration = Duration::from_secs(1000);
const REPLY_BYTES_MAX: usize = module::PACKAGE_BYTES_MAX + (1 << 20);
/// A log that nobody reads holds this much. The window of the connection is larger than all of them, so they stop no other call.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

#[derive(Clone)]
pub(crate) struct Daemon {
    socket: PathBuf,
    channel: Channel,
}

impl Daemon {
    pub(crate) fn below(root: &Path) -> Daemon {
        Daemon::at(root.join("run/sidekick/console.sock"))
    }

    pub(crate) fn at(socket: PathBuf) -> Daemon {
        let path = socket.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let connecting = UnixStream::connect(path.clone());
            async move { connecting.await.map(TokioIo::new) }
        });
        // tonic wants an address, but the connector ignores it.
        let channel = Endpoint::from_static("http://localhost")
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .connect_with_connector_lazy(connector);
        Daemon { socket, channel }
    }

    pub(crate) fn access(&self) -> AccessClient<Channel> {
        AccessClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    pub(crate) fn observer(&self) -> ObserverClient<Channel> {
        ObserverClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    pub(crate) fn module(&self) -> ModuleClient<Channel> {
        ModuleClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    pub(crate) fn protection(&self) -> ProtectionClient<Channel> {
        ProtectionClient::new(self.channel.clone())
    }

    pub(crate) fn farm(&self) -> FarmClient<Channel> {
        FarmClient::new(self.channel.clone())
    }

    /// Makes a call that is encoded already, in the name of `who`. The answer flows through unread.
    pub(crate) async fn pass(
        &self,
        who: Who,
        call: Uri,
        body: Vec<u8>,
    ) -> Result<http::Response<Body>, Problem> {
        let mut headers = request_of(who, ()).into_parts().0.into_headers();
        headers.insert("content-type", HeaderValue::from_static("application/grpc"));
        headers.insert("te", HeaderValue::from_static("trailers"));
        let mut request = http::Request::new(tonic::body::Body::new(Body::from(body)));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = call;
        *request.headers_mut() = headers;
        let Ok(response) = self.channel.clone().oneshot(request).await else {
            return Err(self.absence().await);
        };
        Ok(response.map(Body::new))
    }

    /// Finds out why the daemon does not answer.
    pub(crate) async fn absence(&self) -> Problem {
        let Err(error) = UnixStream::connect(&self.socket).await else {
            return Problem::no_daemon("it is starting, frozen or overloaded");
        };
        let socket = self.socket.display();
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                Problem::no_daemon("it is not running")
            }
            _ => Problem::no_daemon(format!("cannot open {socket}: {error}")),
        }
    }
}

/// A call in the name of `who`, whose rights the daemon checks.
pub(crate) fn request_of<T>(who: Who, message: T) -> Request<T> {
    let caller = MetadataValue::from_bytes(&Caller { who: Some(who) }.encode_to_vec());
    let mut request = Request::new(message);
    request.metadata_mut().insert_bin(CALLER_KEY, caller);
    request
}

/// Waits for the reply to a call that takes no time of its own.
pub(crate) fn answer<T>(
    call: impl Future<Output = Result<Response<T>, Status>> + Send,
) -> impl Future<Output = Result<T, Problem>> {
    answer_within(ANSWER_DEADLINE, call)
}

pub(crate) async fn answer_within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<Response<T>, Status>> + Send,
) -> Result<T, Problem> {
    match tokio::time::timeout(deadline, call).await {
        Ok(reply) => Ok(reply?.into_inner()),
        Err(_) => Err(Problem::no_daemon(format!(
            "it did not respond within {} s, and may still carry out the request",
            deadline.as_secs()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_socket_means_that_no_daemon_runs() {
        let root = tempfile::tempdir().unwrap();
        let daemon = Daemon::below(root.path());
        assert!(daemon.absence().await.to_string().contains("not running"));
    }
}
