//! Tells every service behind the common port which member calls, and refuses the calls that are closed to a restricted witness.

use std::task::{Context, Poll};

use api::rights::witness::TO_SERVERS;
use consensus::{Peer, Restricted};
use futures_util::future::{Either, Ready, ok};
use tonic::Status;
use tower::{Layer, Service};

use super::connection::ConnectionInfo;

/// Puts `consensus::Peer` into the extensions of each request that came over a connection with a
/// certificate of the cluster. A stranger's requests carry none, whatever they claim.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerLayer;

impl<S> Layer<S> for PeerLayer {
    type Service = PeerLayerService<S>;

    fn layer(&self, inner: S) -> PeerLayerService<S> {
        PeerLayerService { inner }
    }
}

/// A service behind [`PeerLayer`].
#[derive(Clone, Debug)]
pub struct PeerLayerService<S> {
    inner: S,
}

impl<S, B> Service<http::Request<B>> for PeerLayerService<S>
where
    S: Service<http::Request<B>, Response = http::Response<tonic::body::Body>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        let info = request.extensions().get::<ConnectionInfo>();
        if let Some(peer) = info.and_then(|info| info.peer) {
            request.extensions_mut().insert(Peer(peer.server));
            if peer.is_restricted {
                if !TO_SERVERS.contains(&request.uri().path()) {
                    let refusal = Status::permission_denied("a restricted witness can only vote");
                    return Either::Right(ok(refusal.into_http()));
                }
                request.extensions_mut().insert(Restricted);
            }
        }
        Either::Left(self.inner.call(request))
    }
}
