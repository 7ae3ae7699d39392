//! One HTTP request to a bucket or a container, on a connection of its own.
//!
//! No proxy is used and no redirect followed. Errors name the host and the store's code, never the URL or the store's message: both
//! can hold a signature.

mod reply;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use http::Method;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use time::OffsetDateTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{CONTENT_BYTES_MAX, Key, Request, blob, bucket};
use crate::secret::SecretFile;
use crate::{Error, Place, settings};
use reply::Reply;

/// An address that swallows packets must not use up the time of the others (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(150);
const AGENT: &str = concat!("Sidekick/", env!("CARGO_PKG_VERSION"));

/// The authorities of the system. They are read again after a failed handshake, so one that was added needs no restart.
#[derive(Default)]
pub(crate) struct Trust(Mutex<Option<Arc<ClientConfig>>>);

impl Trust {
    fn config(&self) -> Arc<ClientConfig> {
        if let Some(config) = self.0.lock().clone() {
            return config;
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let config =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("ring has the default versions")
                .with_root_certificates(roots)
                .with_no_client_auth();
        self.0.lock().insert(Arc::new(config)).clone()
    }
}

/// A request that can still be signed.
pub(super) struct Draft {
    pub(super) method: Method,
    /// Path and query.
    pub(super) target: String,
    /// Names are in lower case.
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) body: Bytes,
}

/// A request that is ready to go.
pub(super) struct Call {
    request: http::Request<Full<Bytes>>,
    /// With the port, if the URL has one.
    host: String,
    addresses: Vec<SocketAddr>,
    tls: Option<(ServerName<'static>, Arc<ClientConfig>)>,
    trust: Arc<Trust>,
}

impl Call {
    /// Blocks: reads files, and looks the host up.
    pub(super) fn prepare(
        place: &Place,
        key: &Key,
        request: &Request,
        trust: Arc<Trust>,
        now: OffsetDateTime,
    ) -> Result<Call, Error> {
        let (base, secret_file, region) = match place {
            Place::Bucket {
                endpoint,
                region,
                bucket,
                prefix,
                secret_file,
            } => (
                format!("{}/{prefix}", bucket::url(endpoint, bucket)),
                secret_file,
                Some(region),
            ),
            Place::Blob { url, secret_file } => (url.clone(), secret_file, None),
            Place::Share { .. } => unreachable!("a share is not asked over HTTP"),
        };
        let url = settings::url(&format!("{}/{}", base.trim_end_matches('/'), key.path()))?;
        let host = url.authority().map(ToString::to_string).unwrap_or_default();
        let secret = SecretFile::read(secret_file)?;
        let mut draft = Draft::new(request, &host, url.path());
        match region {
            Some(region) => bucket::sign(&mut draft, region, &secret, now)?,
            None => blob::sign(&mut draft, &secret)?,
        }
        let request = draft.finish().map_err(|_| {
            secret.error("holds characters that no key has: copy the key into it again")
        })?;

        let is_tls = url.scheme_str() == Some("https");
        let name = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let unreachable = |cause| Error::Unreachable {
            host: host.clone(),
            cause,
        };
        let addresses: Vec<_> = (name, port)
            .to_socket_addrs()
            .map_err(unreachable)?
            .collect();
        if addresses.is_empty() {
            return Err(unreachable(io::ErrorKind::AddrNotAvailable.into()));
        }
        let name = is_tls
            .then(|| ServerName::try_from(name.to_owned()))
            .transpose();
        let name = name.map_err(|cause| unreachable(io::Error::other(cause)))?;
        let tls = name.map(|name| (name, trust.config()));
        Ok(Call {
            request,
            host,
            addresses,
            tls,
            trust,
        })
    }

    pub(super) async fn send(self) -> Result<Reply, Error> {
        let unreachable = |cause| Error::Unreachable {
            host: self.host.clone(),
            cause,
        };
        let stream = connect(&self.addresses).await.map_err(unreachable)?;
        let Some((name, config)) = self.tls else {
            return exchange(stream, self.request).await.map_err(unreachable);
        };
        let stream = TlsConnector::from(config)
            .connect(name, stream)
            .await
            .map_err(|cause| {
                self.trust.0.lock().take();
                Error::Tls {
                    host: self.host.clone(),
                    cause,
                }
            })?;
        exchange(stream, self.request).await.map_err(unreachable)
    }
}

impl Draft {
    fn new(request: &Request, host: &str, path: &str) -> Draft {
        let mut headers = BTreeMap::from([("host", host.to_owned())]);
        let (method, body) = match request {
            Request::Create(content) => {
                headers.insert("if-none-match", "*".to_owned());
                headers.insert("content-length", content.len().to_string());
                (Method::PUT, content.clone())
            }
            Request::Read => (Method::GET, Bytes::new()),
            Request::Remove => (Method::DELETE, Bytes::new()),
        };
        Draft {
            method,
            target: path.to_owned(),
            headers,
            body,
        }
    }

    fn finish(self) -> http::Result<http::Request<Full<Bytes>>> {
        let mut request = http::Request::builder()
            .method(self.method)
            .uri(self.target)
            .header("user-agent", AGENT);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        request.body(Full::new(self.body))
    }
}

async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let tries = (0..)
        .zip(addresses.to_vec())
        .map(|(rank, address): (u32, SocketAddr)| {
            Box::pin(async move {
                tokio::time::sleep(NEXT_ADDRESS_AFTER * rank).await;
                TcpStream::connect(address).await
            })
        });
    let (stream, _) = select_ok(tries).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: http::Request<Full<Bytes>>,
) -> io::Result<Reply> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    // The set ends the connection when the caller gives up.
    let mut driver = tokio::task::JoinSet::new();
    driver.spawn(connection);
    let (head, body) = sender
        .send_request(request)
        .await
        .map_err(io::Error::other)?
        .into_parts();
    let body = Limited::new(body, CONTENT_BYTES_MAX)
        .collect()
        .await
        .map_err(io::Error::other)?;
    Ok(Reply {
        status: head.status.as_u16(),
        body: body.to_bytes(),
    })
}
