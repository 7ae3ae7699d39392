//! Connections: TCP, TLS, then HTTP/2 or HTTP/1.1.

mod connections;
mod dialing;
mod plain;
mod tls;

use crate::answers::holding;
use crate::app::App;
use crate::extract::Peer;
use crate::fleet::CALL;
use crate::headers;
use crate::quota::{Quota, client_of};
use anyhow::Context as _;
use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse as _;
use connections::Connections;
use http::StatusCode;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use socket2::{Domain, SockRef, Socket, Type};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;

const BACKLOG: i32 = 1024;
/// From the connection to the end of the first head. With HTTP/1.1 it holds for each later head too.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: u32 = 32 << 10;
/// Of one connection with HTTP/2: the requests at a time, and the bytes that wait in each direction.
const REQUESTS_MAX: u32 = 100;
const WINDOW_BYTES: u32 = 64 << 10;
/// Requests of any kind whose answers are not sent yet, of one address and of all. Further ones get 429.
const UNANSWERED_OF_CLIENT_MAX: usize = 1024;
const UNANSWERED_MAX: usize = 4096;
/// Each address has so many besides, so that a flood fails no probe of a balancer. The limit on connections bounds the addresses.
const RESERVED_OF_CLIENT: usize = 4;
/// A client that takes no byte for so long is gone, and its streams are free again.
const CLIENT_DEADLINE: Duration = Duration::from_secs(30);
const LINGER: Duration = Duration::from_secs(5);
/// The pause after `accept` has failed, for example without a free descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The first byte of every TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// `[::]` means all addresses, also on a server without IPv6.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match Socket::new(Domain::for_address(address), Type::STREAM, None) {
        Err(_) if address.is_ipv6() && address.ip().is_unspecified() => {
            return bind((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
        socket => socket?,
    };
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

pub(crate) async fn serve(
    socket: TcpListener,
    router: Router,
    app: Arc<App>,
) -> anyhow::Result<()> {
    let tls = tls::acceptor(app.setup.subscribe()).context("cannot set up TLS")?;
    let server = Arc::new(Server {
        app,
        router,
        tls,
        unanswered: Quota::new(UNANSWERED_OF_CLIENT_MAX, UNANSWERED_MAX),
        reserved: Quota::new(RESERVED_OF_CLIENT, usize::MAX),
    });
    if let Some(dial_out) = server.app.fleet.dial_out.clone() {
        tokio::spawn(dialing::keep_dialing(Arc::clone(&server), dial_out));
    }
    let mut connections = Connections::default();
    loop {
        match socket.accept().await {
            Ok((stream, from)) => {
                let (peer, has_asked) = (Peer(from.ip().to_canonical()), Arc::default());
                let task = tokio::spawn(Arc::clone(&server).connection(
                    stream,
                    peer,
                    Arc::clone(&has_asked),
                ));
                connections.add(client_of(peer.0), has_asked, task).await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

struct Server {
    app: Arc<App>,
    router: Router,
    tls: TlsAcceptor,
    unanswered: Quota,
    reserved: Quota,
}

/// How the talk on a connection has ended.
enum Talk {
    Over,
    /// A site has dialed in. Nothing is read yet.
    Call,
}

impl Server {
    async fn connection(
        self: Arc<Self>,
        mut stream: TcpStream,
        peer: Peer,
        has_asked: Arc<AtomicBool>,
    ) {
        let is_late = async {
            sleep(HEAD_DEADLINE).await;
            !has_asked.load(Ordering::Relaxed)
        };
        let ended = tokio::select! {
            ended = Arc::clone(&self).talk(&mut stream, peer, Arc::clone(&has_asked)) => ended,
            true = is_late => return,
        };
        match ended {
            Ok(Talk::Over) => {}
            Ok(Talk::Call) => return self.app.fleet.take_call(stream).await,
            Err(error) => tracing::debug!(address = %peer.0, %error, "a connection was lost"),
        }
        linger(stream).await;
    }

    async fn talk(
        self: Arc<Self>,
        stream: &mut TcpStream,
        peer: Peer,
        has_asked: Arc<AtomicBool>,
    ) -> io::Result<Talk> {
        stream.set_nodelay(true)?;
        SockRef::from(&*stream).set_tcp_user_timeout(Some(CLIENT_DEADLINE))?;
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first == [CALL] {
            return Ok(Talk::Call);
        }
        if first != [TLS_HANDSHAKE] {
            return plain::answer(stream, &self.app).await.map(|()| Talk::Over);
        }
        let stream = self.tls.accept(stream).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let service = hyper::service::service_fn(move |request| {
            has_asked.store(true, Ordering::Relaxed);
            Arc::clone(&self).answer(request, peer)
        });
        let ended = if is_http2 {
            http2_limits()
                .serve_connection(TokioIo::new(stream), service)
                .await
        } else {
            http1_limits()
                .serve_connection(TokioIo::new(stream), service)
                .await
        };
        ended.map(|()| Talk::Over).map_err(io::Error::other)
    }

    async fn answer(
        self: Arc<Self>,
        mut request: http::Request<Incoming>,
        peer: Peer,
    ) -> Result<http::Response<Body>, Infallible> {
        let client = client_of(peer.0).to_string();
        let permit = self.unanswered.take(client.clone());
        let Ok(permit) = permit.or_else(|_| self.reserved.take(client)) else {
            // A body would wait in memory for this client too.
            return Ok((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")]).into_response());
        };
        request.extensions_mut().insert(peer);
        let response = self.router.clone().oneshot(request.map(Body::new)).await?;
        let response = headers::finish(&self.app, response).await;
        Ok(holding(response, vec![permit]))
    }
}

fn http1_limits() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_DEADLINE)
        .max_buf_size(HEAD_BYTES_MAX as usize);
    builder
}

fn http2_limits() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(CLIENT_DEADLINE)
        .max_concurrent_streams(REQUESTS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_send_buf_size(WINDOW_BYTES as usize);
    builder
}

/// Discards what the client still sends. Closing on unread bytes would reset the connection, and the client would miss the refusal.
async fn linger(mut stream: TcpStream) {
    let discarding = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // The connection ends in any case.
    let _ = timeout(LINGER, discarding).await;
}
