//! Bounds the memory of answers, while they are made and until the client has taken them.

use crate::quota::Permit;
use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A list of more events or lines is long.
const SHORT_LIST_MAX: u64 = 200;
/// Further ones wait, within the limit on requests.
const LONG_LISTS_MAX: usize = 2;

/// Waits until a list of this length may be made. With 0 the daemon chooses the length.
pub(crate) async fn turn_for(length: u64) -> Option<SemaphorePermit<'static>> {
    static MAKING: Semaphore = Semaphore::const_new(LONG_LISTS_MAX);
    if (1..=SHORT_LIST_MAX).contains(&length) {
        return None;
    }
    MAKING.acquire().await.ok()
}

/// Keeps the permits until the last byte of the answer is sent.
pub(crate) fn holding(response: Response, permits: Vec<Permit>) -> Response {
    let permits = permits.into();
    response.map(|content| Body::new(Held { content, permits }))
}

/// A body, or a piece of it. The pieces hold the permits too, because hyper drops a body once it has queued them.
struct Held<T> {
    content: T,
    permits: Arc<[Permit]>,
}

impl AsRef<[u8]> for Held<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl HttpBody for Held<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let permits = Arc::clone(&self.permits);
        let hold = |content: Bytes| Bytes::from_owner(Held { content, permits });
        Pin::new(&mut self.content)
            .poll_frame(context)
            .map_ok(|frame| frame.map_data(hold))
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::Quota;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn a_queued_piece_counts_after_its_body_is_gone() {
        let quota = Quota::new(1, 1);
        let permits = vec![quota.take("a".into()).unwrap()];
        let mut body = holding(Response::new(Body::from("text")), permits).into_body();
        assert_eq!(body.size_hint().exact(), Some(4));
        let piece = body.frame().await;
        drop(body);
        assert_eq!(quota.taken(), 1);
        drop(piece);
        assert_eq!(quota.taken(), 0);
    }
}
