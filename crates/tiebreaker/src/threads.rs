//! Threads for calls that may never return, as every call into a hung share.
//!
//! They are not tokio's, whose pool the rest of the daemon needs. Each tie-breaker has a few for each kind of work. When all hang,
//! the next call waits for one until its caller's deadline.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::Error;

const THREADS_PER_LANE_MAX: usize = 8;

/// Calls that come regularly must not use up the threads of a take.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Upkeep,
    Read,
    Take,
}

#[derive(Default)]
pub(crate) struct Threads {
    lanes: Mutex<HashMap<(String, Lane), Arc<Semaphore>>>,
}

impl Threads {
    /// `owner` tells tie-breakers apart, so that a share that hangs for good does not block the one that replaces it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        lane: Lane,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.lane(owner, lane).acquire_owned().await;
        let (answer, answered) = oneshot::channel();
        std::thread::Builder::new()
            .name("tiebreaker".to_owned())
            .spawn(move || {
                let _permit = permit;
                // The caller may have given up.
                let _ = answer.send(work());
            })
            .map_err(Error::NoThread)?;
        answered.await.expect("the thread answers unless it panics")
    }

    fn lane(&self, owner: &str, lane: Lane) -> Arc<Semaphore> {
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, permits| Arc::strong_count(permits) > 1);
        let permits = lanes
            .entry((owner.to_owned(), lane))
            .or_insert_with(|| Arc::new(Semaphore::new(THREADS_PER_LANE_MAX)));
        Arc::clone(permits)
    }
}

/// Gives `call` up after `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    what: impl ToString,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let answer = tokio::time::timeout(limit, call).await;
    answer.map_err(|_| Error::Silent {
        what: what.to_string(),
        seconds: limit.as_secs(),
    })?
}
