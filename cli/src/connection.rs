//! Calls to the daemon over its unix socket.

use crate::failure::Failure;
use api::console::v1::access_client::AccessClient;
use api::console::v1::observer_client::ObserverClient;
use api::v1::cluster_client::ClusterClient;
use api::v1::farm_client::FarmClient;
use api::v1::module_client::ModuleClient;
use hyper_util::rt::TokioIo;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::Response;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// A call may take this long, beyond the time that its caller adds.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
/// The seconds that a call adds when the daemon must send a package to every server.
pub(crate) const PACKAGE_WAIT_S: u64 = 60;
/// A reply may hold a package or a long list of modules, but is never larger than this.
const REPLY_BYTES_MAX: usize = 17 * 1024 * 1024;

/// The daemon of this server. Each client has its own connection.
pub(crate) struct DaemonClient {
    socket: PathBuf,
}

impl DaemonClient {
    pub(crate) fn at(socket: PathBuf) -> DaemonClient {
        DaemonClient { socket }
    }

    pub(crate) async fn cluster(&self) -> Result<ClusterClient<Channel>, Failure> {
        Ok(ClusterClient::new(connect(&self.socket).await?))
    }

    pub(crate) async fn access(&self) -> Result<AccessClient<Channel>, Failure> {
        Ok(AccessClient::new(connect(&self.socket).await?))
    }

    pub(crate) async fn farm(&self) -> Result<FarmClient<Channel>, Failure> {
        Ok(FarmClient::new(connect(&self.socket).await?))
    }

    pub(crate) async fn observer(&self) -> Result<ObserverClient<Channel>, Failure> {
        let client = ObserverClient::new(connect(&self.socket).await?);
        Ok(client.max_decoding_message_size(REPLY_BYTES_MAX))
    }

    pub(crate) async fn module(&self) -> Result<ModuleClient<Channel>, Failure> {
        let client = ModuleClient::new(connect(&self.socket).await?);
        Ok(client.max_decoding_message_size(REPLY_BYTES_MAX))
    }
}

async fn connect(socket: &Path) -> Result<Channel, Failure> {
    let unreachable = |source: io::Error| Failure::Unreachable {
        socket: socket.to_owned(),
        source,
    };
    // Connect here first, because an error of the connector would hide the io::Error that says why.
    let first = UnixStream::connect(socket).await.map_err(unreachable)?;
    let mut first = Some(first);
    let path: PathBuf = socket.to_owned();
    let connector = service_fn(move |_: Uri| {
        let first = first.take();
        let path = path.clone();
        async move {
            let stream = match first {
                Some(stream) => stream,
                None => UnixStream::connect(path).await?,
            };
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    // tonic wants an address, but the connector ignores it.
    let endpoint = Endpoint::from_static("http://localhost");
    endpoint
        .connect_with_connector(connector)
        .await
        .map_err(|error| unreachable(io::Error::other(error)))
}

/// Waits for the reply to one call, `wait_s` seconds longer than usual.
pub(crate) async fn answer<T>(
    wait_s: u64,
    call: impl Future<Output = Result<Response<T>, tonic::Status>>,
) -> Result<T, Failure> {
    let deadline = ANSWER_DEADLINE + Duration::from_secs(wait_s);
    match tokio::time::timeout(deadline, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Failure::from_status(status)),
        Err(_) => Err(Failure::Silent { after: deadline }),
    }
}
