//! Runs each verb that another member sends here once, however often it arrives.
//!
//! The connection may break before the answer arrives. The caller then sends the verb again under the same number, perhaps over
//! another member, and gets the result of the first run.

use std::collections::VecDeque;

use api::v1::ChangeReply;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::refusal::Refusal;

/// Verbs remembered. People type them, so this is plenty.
const REMEMBERED_MAX: usize = 64;

/// Long enough that two random numbers never collide.
const NUMBER_BYTES: usize = 16;

type VerbResult = Result<ChangeReply, Refusal>;

/// A number for a verb that is about to be sent.
pub(crate) fn new_number() -> Bytes {
    rand::random::<[u8; NUMBER_BYTES]>().to_vec().into()
}

/// The verbs that ran lately on this server.
#[derive(Default)]
pub(crate) struct Dedup {
    /// Number and result of each verb, the newest last.
    known: Mutex<VecDeque<(Bytes, watch::Receiver<Option<VerbResult>>)>>,
}

impl Dedup {
    /// Runs `work`, unless a verb with this `number` came before, and returns the result. The work goes on when the caller
    /// gives up. Without a number it runs in any case.
    ///
    /// # Errors
    /// Those of the work.
    pub(crate) async fn run(
        &self,
        number: Bytes,
        work: impl Future<Output = VerbResult> + Send + 'static,
    ) -> VerbResult {
        if number.is_empty() {
            return work.await;
        }
        let mut outcome = self.begin(number, work);
        let ended = outcome.wait_for(Option::is_some).await;
        ended
            .ok()
            .and_then(|outcome| outcome.clone())
            .unwrap_or_else(|| {
                let why = "the command finished without a result";
                Err(Refusal::failed("the result is unknown", why))
            })
    }

    fn begin(
        &self,
        number: Bytes,
        work: impl Future<Output = VerbResult> + Send + 'static,
    ) -> watch::Receiver<Option<VerbResult>> {
        let mut known = self.known.lock();
        if let Some((_, outcome)) = known.iter().find(|(known, _)| *known == number) {
            return outcome.clone();
        }
        if known.len() == REMEMBERED_MAX {
            known.pop_front();
        }
        let (done, outcome) = watch::channel(None);
        known.push_back((number, outcome.clone()));
        tokio::spawn(async move {
            let outcome = work.await;
            done.send_replace(Some(outcome));
        });
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::Notify;

    #[tokio::test]
    async fn a_verb_runs_once_and_answers_every_caller() {
        let (once_only, times, go) = (
            Arc::new(Dedup::default()),
            Arc::new(AtomicU64::new(0)),
            Arc::new(Notify::new()),
        );
        let work = || {
            let (times, go) = (Arc::clone(&times), Arc::clone(&go));
            async move {
                go.notified().await;
                let epoch = times.fetch_add(1, Ordering::SeqCst) + 1;
                Ok(ChangeReply::empty(epoch))
            }
        };
        let first = Bytes::from_static(b"first");
        // The caller gives up, because its connection broke.
        let asked = {
            let (once_only, first, work) = (Arc::clone(&once_only), first.clone(), work());
            tokio::spawn(async move { once_only.run(first, work).await })
        };
        while once_only.known.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        asked.abort();
        go.notify_one();
        assert_eq!(once_only.run(first.clone(), work()).await.unwrap().epoch, 1);
        assert_eq!(once_only.run(first, work()).await.unwrap().epoch, 1);
        go.notify_one();
        let second = Bytes::from_static(b"second");
        assert_eq!(once_only.run(second, work()).await.unwrap().epoch, 2);
    }
}
