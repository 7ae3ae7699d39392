//! Calls to the daemon over its unix socket, or through a console.

use crate::failure::Failure;
use crate::platform;
use crate::remote::Console;
use api::console::v1::access_client::AccessClient;
use api::console::v1::observer_client::ObserverClient;
use api::v1::cluster_client::ClusterClient;
use api::v1::farm_client::FarmClient;
use api::v1::maintenance_client::MaintenanceClient;
use api::v1::module_client::ModuleClient;
use api::v1::protection_client::ProtectionClient;
use hyper_util::rt::TokioIo;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Response;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// A call may take this long, beyond the time that its caller adds.
pub(crate) const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
/// The seconds that a call adds when the daemon must send a package to every server.
pub(crate) const PACKAGE_WAIT_S: u64 = 60;
/// A new configuration with other directories also stops and starts the application.
pub(crate) const CONFIGURE_WAIT_S: u64 = 1000;
/// A reply may hold a package or a long list of modules, but is never larger than this.
const REPLY_BYTES_MAX: usize = 17 * 1024 * 1024;

pub(crate) type Line = InterceptedService<Channel, Bearer>;

/// Puts the token, if there is one, into each call.
#[derive(Clone)]
pub(crate) struct Bearer(Option<String>);

impl Interceptor for Bearer {
    fn call(&mut self, mut call: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(token) = &self.0 {
            let value = format!("Bearer {token}").parse::<AsciiMetadataValue>();
            let value = value
                .map_err(|_| tonic::Status::invalid_argument("the token is not valid text"))?;
            call.metadata_mut().insert("authorization", value);
        }
        Ok(call)
    }
}

/// The daemon of this server, or the one behind a console. Each client has its own connection.
pub(crate) struct DaemonClient {
    socket: PathBuf,
    console: Option<Console>,
}

impl DaemonClient {
    pub(crate) fn at(socket: PathBuf) -> DaemonClient {
        DaemonClient {
            socket,
            console: None,
        }
    }

    /// With a console, the socket is not used.
    pub(crate) fn through(self, console: Option<Console>) -> DaemonClient {
        DaemonClient { console, ..self }
    }

    pub(crate) fn console(&self) -> Option<&Console> {
        self.console.as_ref()
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    async fn line(&self) -> Result<Line, Failure> {
        let (channel, token) = match &self.console {
            Some(console) => (console.connect().await?, Some(console.token.clone())),
            None => (connect(&self.socket).await?, None),
        };
        Ok(InterceptedService::new(channel, Bearer(token)))
    }

    pub(crate) async fn cluster(&self) -> Result<ClusterClient<Line>, Failure> {
        Ok(ClusterClient::new(self.line().await?))
    }

    pub(crate) async fn access(&self) -> Result<AccessClient<Line>, Failure> {
        Ok(AccessClient::new(self.line().await?))
    }

    pub(crate) async fn maintenance(&self) -> Result<MaintenanceClient<Line>, Failure> {
        Ok(MaintenanceClient::new(self.line().await?))
    }

    pub(crate) async fn protection(&self) -> Result<ProtectionClient<Line>, Failure> {
        Ok(ProtectionClient::new(self.line().await?))
    }

    pub(crate) async fn farm(&self) -> Result<FarmClient<Line>, Failure> {
        Ok(FarmClient::new(self.line().await?))
    }

    pub(crate) async fn observer(&self) -> Result<ObserverClient<Line>, Failure> {
        let client = ObserverClient::new(self.line().await?);
        Ok(client.max_decoding_message_size(REPLY_BYTES_MAX))
    }

    pub(crate) async fn module(&self) -> Result<ModuleClient<Line>, Failure> {
        let client = ModuleClient::new(self.line().await?);
        Ok(client.max_decoding_message_size(REPLY_BYTES_MAX))
    }
}

/// Refuses a command for the local daemon on a system that cannot have one.
pub(crate) fn require_server() -> Result<(), Failure> {
    if cfg!(windows) {
        return Err(Failure::usage(
            "no daemon runs on Windows, so this command needs --host or a context",
            "skcli context add NAME --host SERVER --ca-file ca.pem --token-file FILE, then skcli context use NAME",
        ));
    }
    Ok(())
}

async fn connect(socket: &Path) -> Result<Channel, Failure> {
    require_server()?;
    let unreachable = |source: io::Error| Failure::Unreachable {
        socket: socket.to_owned(),
        source,
    };
    // Connect here first, because an error of the connector would hide the io::Error that says why.
    let first = platform::connect(socket).await.map_err(unreachable)?;
    let mut first = Some(first);
    let path: PathBuf = socket.to_owned();
    let connector = service_fn(move |_: Uri| {
        let first = first.take();
        let path = path.clone();
        async move {
            let stream = match first {
                Some(stream) => stream,
                None => platform::connect(&path).await?,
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
