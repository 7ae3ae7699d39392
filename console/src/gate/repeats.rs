//! `Idempotency-Key`: a change that is asked for again gets the answer of the first request. One that was refused is tried anew.

use crate::problem::{Problem, REFUSED};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const KEPT_FOR: Duration = Duration::from_secs(3600);
/// Beyond it the oldest is forgotten.
const KEPT_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Repeats {
    kept: Mutex<VecDeque<Kept>>,
}

struct Kept {
    key: String,
    fingerprint: String,
    since: Instant,
    answer: Answer,
}

/// The answer to a change that may still run.
#[derive(Clone)]
pub(super) struct Answer(watch::Receiver<Option<Response<Bytes>>>);

impl Repeats {
    /// Starts `work`, unless the same request has started it already.
    pub(super) fn run(
        &self,
        key: Option<String>,
        fingerprint: String,
        now: Instant,
        work: BoxFuture<'static, Response>,
    ) -> Result<Answer, Problem> {
        let Some(key) = key else {
            return Ok(Answer::of(work));
        };
        let mut kept = self.kept.lock();
        kept.retain(|each| now < each.since + KEPT_FOR && !each.answer.is_refusal());
        match kept.iter().find(|each| each.key == key) {
            Some(first) if first.fingerprint == fingerprint => Ok(first.answer.clone()),
            Some(_) => Err(Problem::invalid(
                REFUSED,
                "its Idempotency-Key belongs to another request",
            )
            .next("use a new key for each change")),
            None => {
                let answer = Answer::of(work);
                kept.push_front(Kept {
                    key,
                    fingerprint,
                    since: now,
                    answer: answer.clone(),
                });
                kept.truncate(KEPT_MAX);
                Ok(answer)
            }
        }
    }
}

impl Answer {
    fn of(work: BoxFuture<'static, Response>) -> Answer {
        let (sender, answer) = watch::channel(None);
        tokio::spawn(async move {
            let (head, body) = work.await.into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await;
            sender.send_replace(body.ok().map(|body| Response::from_parts(head, body)));
        });
        Answer(answer)
    }

    fn is_refusal(&self) -> bool {
        self.0
            .borrow()
            .as_ref()
            .is_some_and(|response| !response.status().is_success())
    }

    pub(super) async fn wait(mut self) -> Response {
        match self.0.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(response)) => response.clone().map(Into::into),
            Ok(None) | Err(_) => {
                Problem::failed("the change has no result", "its task was aborted").into_response()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_success_is_repeated_for_an_hour_and_a_refusal_never() {
        let (repeats, now) = (Repeats::default(), Instant::now());
        let ask = |request: &str, at, status| {
            let response = http::StatusCode::from_u16(status).unwrap().into_response();
            repeats.run(
                Some("key".into()),
                request.into(),
                at,
                Box::pin(async { response }),
            )
        };
        for (at, status, answered) in [
            (now, 503, 503),
            (now, 200, 200),
            (now, 201, 200),
            (now + KEPT_FOR, 201, 201),
        ] {
            assert_eq!(
                ask("swap", at, status).unwrap().wait().await.status(),
                answered
            );
        }
        assert!(ask("stop", now + KEPT_FOR, 200).is_err());
    }
}
