//! Connections that the console opens itself: to webhooks and to directories.
//!
//! A request has a time limit and its answer a size limit. No redirect is followed, because it would carry a secret elsewhere.
//! No error names the path of a URL, because that is often a secret too.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// From the look-up of the name to the last byte of the answer.
const EXCHANGE_MAX: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const AGENT: &str = concat!("Sidekick/", env!("CARGO_PKG_VERSION"));

/// Trusts the authorities in `ca_pem`, or those of the system when it is empty.
pub(crate) fn tls(ca_pem: &str) -> anyhow::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    if ca_pem.trim().is_empty() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    } else {
        for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
            roots
                .add(certificate.context("read ca_pem")?)
                .context("read ca_pem")?;
        }
        ensure!(!roots.is_empty(), "ca_pem holds no certificate");
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth())
}

/// Sends a request with an absolute `http` or `https` URL, and returns the answer whatever its status is.
pub(crate) async fn send(request: Request<Bytes>, ca_pem: &str) -> anyhow::Result<Response<Bytes>> {
    let host = request
        .uri()
        .host()
        .context("the URL has no host")?
        .to_owned();
    let answer = async {
        let stream = connect(&host, request.uri(), ca_pem).await?;
        exchange(stream, for_origin(&host, request)?).await
    };
    tokio::time::timeout(EXCHANGE_MAX, answer)
        .await
        .map_err(|_| anyhow!("{host} did not answer within {} s", EXCHANGE_MAX.as_secs()))?
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn connect(host: &str, url: &http::Uri, ca_pem: &str) -> anyhow::Result<Box<dyn Stream>> {
    let (is_tls, usual_port) = match url.scheme_str() {
        Some("https") => (true, 443),
        Some("http") => (false, 80),
        _ => bail!("the URL begins with neither https:// nor http://"),
    };
    let port = url.port_u16().unwrap_or(usual_port);
    let name = host.trim_matches(['[', ']']);
    let stream = TcpStream::connect((name, port))
        .await
        .with_context(|| format!("connect to {host}:{port}"))?;
    if !is_tls {
        return Ok(Box::new(stream));
    }
    let stream = TlsConnector::from(Arc::new(tls(ca_pem)?))
        .connect(ServerName::try_from(name.to_owned())?, stream)
        .await
        .with_context(|| format!("start TLS with {host}:{port}"))?;
    Ok(Box::new(stream))
}

/// Moves the host from the URL into its header, as a server that is no proxy expects it.
fn for_origin(host: &str, mut request: Request<Bytes>) -> anyhow::Result<Request<Full<Bytes>>> {
    let url = request.uri();
    let authority = url
        .port()
        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let query = url
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    *request.uri_mut() = format!("{}{query}", url.path()).parse()?;
    request.headers_mut().insert(HOST, authority.parse()?);
    request
        .headers_mut()
        .insert(USER_AGENT, HeaderValue::from_static(AGENT));
    Ok(request.map(Full::new))
}

async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<Full<Bytes>>,
) -> anyhow::Result<Response<Bytes>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The set ends the connection when the caller gives up.
    let mut driver = tokio::task::JoinSet::new();
    driver.spawn(connection);
    let answer = sender
        .send_request(request)
        .await
        .context("send the request")?;
    let (head, body) = answer.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|error| anyhow!("read the answer: {error}"))?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
