//! From the addresses of a server to the last byte of its answer.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use http::header::{HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::error::{Error, Step};
use crate::origin::Origin;
use crate::proxy::Proxies;
use crate::tls::Trust;

/// An address that swallows packets must not use up the time of the others (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(150);
const AGENT: &str = concat!("Sidekick/", env!("CARGO_PKG_VERSION"));

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection for one request. An origin with `https` needs a [`Trust`]; one with `http` ignores it.
pub struct Connection {
    stream: Box<dyn Stream>,
    origin: Origin,
    /// The proxy that reads the request and passes it on. A tunnel is none.
    forwarder: Option<Intercept>,
}

/// The head of an answer, whatever its status is.
pub struct Answer {
    response: Response<Incoming>,
    /// Closes the connection when the caller gives up.
    driver: JoinSet<hyper::Result<()>>,
}

impl Connection {
    /// As [`Connection::outward`], for a caller that has looked [`Proxies::first_hop`] up itself. Takes the first of `addresses` that
    /// answers.
    ///
    /// # Errors
    /// [`Step::Connect`], [`Step::Proxy`] or [`Step::Tls`].
    pub async fn looked_up(
        origin: &Origin,
        proxies: &Proxies,
        addresses: &[SocketAddr],
        trust: Option<Trust>,
    ) -> Result<Connection, Error> {
        let first_hop = connect(addresses.to_vec()).await;
        Connection::over(first_hop, origin, proxies, trust).await
    }

    /// Connects through the proxy that `proxies` has for `origin`, or directly if it has none. A proxy that fails is not bypassed.
    ///
    /// # Errors
    /// [`Step::Connect`], [`Step::Proxy`] or [`Step::Tls`].
    pub async fn outward(
        origin: &Origin,
        proxies: &Proxies,
        trust: Option<Trust>,
    ) -> Result<Connection, Error> {
        let first_hop = connect_by_name(origin, proxies).await;
        Connection::over(first_hop, origin, proxies, trust).await
    }

    /// Connects to a local daemon.
    ///
    /// # Errors
    /// [`Step::Connect`].
    #[cfg(unix)]
    pub async fn unix(socket: &std::path::Path) -> Result<Connection, Error> {
        let stream = tokio::net::UnixStream::connect(socket).await;
        let failed = |cause| Step::Connect(socket.display().to_string()).failed(cause);
        Ok(Connection {
            stream: Box::new(stream.map_err(failed)?),
            origin: Origin::new(false, "localhost", None),
            forwarder: None,
        })
    }

    async fn over(
        first_hop: io::Result<TcpStream>,
        origin: &Origin,
        proxies: &Proxies,
        trust: Option<Trust>,
    ) -> Result<Connection, Error> {
        let failed = |cause: io::Error| match proxies.name_for(origin) {
            Some(proxy) => Step::Proxy(proxy).failed(cause),
            None => Step::Connect(origin.host_and_port()).failed(cause),
        };
        let proxy = proxies.for_origin(origin);
        let mut tcp = first_hop.map_err(failed)?;
        if let Some(proxy) = proxy.as_ref().filter(|_| origin.is_tls()) {
            tcp = tunnel(tcp, proxy, origin).await.map_err(failed)?;
        }
        let mut stream: Box<dyn Stream> = Box::new(tcp);
        if origin.is_tls() {
            stream = start_tls(stream, origin, trust)
                .await
                .map_err(|cause| Step::Tls(origin.host_and_port()).failed(cause))?;
        }
        Ok(Connection {
            stream,
            origin: origin.clone(),
            forwarder: proxy.filter(|_| !origin.is_tls()),
        })
    }

    /// Sends the request, once. Of its URL only path and query count. A header `Host` stays as it is, because it may be signed.
    ///
    /// # Errors
    /// [`Step::Send`]. Whether the request has acted is then unknown.
    pub async fn send(self, mut request: Request<Bytes>) -> Result<Answer, Error> {
        let failed = |cause: io::Error| Step::Send.failed(cause);
        self.address(&mut request).map_err(failed)?;
        exchange(self.stream, request).await.map_err(failed)
    }

    /// A proxy expects the whole URL, and a server the path alone.
    fn address(&self, request: &mut Request<Bytes>) -> io::Result<()> {
        let url = request.uri();
        let query = url.query().map(|query| format!("?{query}"));
        let mut target = format!("{}{}", url.path(), query.unwrap_or_default());
        if let Some(proxy) = &self.forwarder {
            target = format!("{}{target}", self.origin);
            authorize(request, proxy);
        }
        *request.uri_mut() = target.parse::<http::Uri>().map_err(io::Error::other)?;
        let host = HeaderValue::from_str(&self.origin.authority()).map_err(io::Error::other)?;
        request.headers_mut().entry(HOST).or_insert(host);
        Ok(())
    }
}

impl Answer {
    /// The status.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Reads the body.
    ///
    /// # Errors
    /// [`Step::Read`], also for a body of more than `bytes_max`.
    pub async fn read(self, bytes_max: usize) -> Result<Response<Bytes>, Error> {
        let (head, body) = self.response.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        drop(self.driver);
        let body = body.map_err(|cause| Step::Read.failed(io::Error::other(cause)))?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// TCP to a server of TLS, in a tunnel if `proxies` has a proxy for it. The caller speaks first.
///
/// # Errors
/// Those of TCP, or the proxy fails. It is not bypassed.
pub async fn tcp_outward(host: &str, port: u16, proxies: &Proxies) -> io::Result<TcpStream> {
    let origin = Origin::new(true, host, Some(port));
    let first_hop = connect_by_name(&origin, proxies).await;
    let Some(proxy) = proxies.for_origin(&origin) else {
        return first_hop;
    };
    let failed = |cause: io::Error| io::Error::other(format!("the proxy failed: {cause}"));
    let stream = first_hop.map_err(failed)?;
    tunnel(stream, &proxy, &origin).await.map_err(failed)
}

/// To the first hop.
async fn connect_by_name(origin: &Origin, proxies: &Proxies) -> io::Result<TcpStream> {
    let hop = proxies.first_hop(origin)?;
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host((hop.name(), hop.port()))
        .await?
        .collect();
    connect(addresses).await
}

async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    if addresses.is_empty() {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    let tries = (0..)
        .zip(addresses)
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

/// Asks the proxy at the other end of `stream` for a tunnel to the origin.
async fn tunnel(stream: TcpStream, proxy: &Intercept, origin: &Origin) -> io::Result<TcpStream> {
    let mut request = Request::connect(origin.host_and_port())
        .header(HOST, origin.host_and_port())
        .body(Bytes::new())
        .map_err(io::Error::other)?;
    authorize(&mut request, proxy);
    let answer = exchange(stream, request).await?;
    if !answer.status().is_success() {
        return Err(io::Error::other(format!(
            "it responds with {}",
            answer.status()
        )));
    }
    let tunnel = hyper::upgrade::on(answer.response).await;
    let tunnel = tunnel.map_err(io::Error::other)?;
    match tunnel.downcast::<TokioIo<TcpStream>>() {
        Ok(parts) if parts.read_buf.is_empty() => Ok(parts.io.into_inner()),
        Ok(_) | Err(_) => Err(io::Error::other("it sends extra data after its response")),
    }
}

fn authorize(request: &mut Request<Bytes>, proxy: &Intercept) {
    if let Some(credentials) = proxy.basic_auth() {
        let headers = request.headers_mut();
        headers.insert(PROXY_AUTHORIZATION, credentials.clone());
    }
}

async fn start_tls(
    stream: Box<dyn Stream>,
    origin: &Origin,
    trust: Option<Trust>,
) -> io::Result<Box<dyn Stream>> {
    let trust = trust.ok_or_else(|| io::Error::other("no certificate authority is trusted"))?;
    let name = ServerName::try_from(origin.name().to_owned()).map_err(io::Error::other)?;
    let stream = TlsConnector::from(trust).connect(name, stream).await?;
    Ok(Box::new(stream))
}

async fn exchange(
    stream: impl Stream + 'static,
    mut request: Request<Bytes>,
) -> io::Result<Answer> {
    let agent = HeaderValue::from_static(AGENT);
    request.headers_mut().insert(USER_AGENT, agent);
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let mut driver = JoinSet::new();
    driver.spawn(connection.with_upgrades());
    let response = sender
        .send_request(request.map(Full::new))
        .await
        .map_err(io::Error::other)?;
    Ok(Answer { response, driver })
}
