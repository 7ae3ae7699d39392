//! Retries a module that cannot run on this server yet, and answers the requests that arrive meanwhile.

use std::pin::pin;

use fs_mirror::RefusalReason;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::requests::{Request, RestartRefused, SwapRefused, answer};
use crate::core::mirror::planner::STEP_RETRY;

/// A request to leave, because the daemon stops.
pub(crate) struct Leaving {
    done: oneshot::Sender<()>,
    is_overdue: bool,
}

/// Repeats `attempt` until it succeeds and returns its result; `None` when nothing is to run here any more. Failures go to `on_failure`.
pub(super) async fn until_ready<T, E, F>(
    requests: &mut mpsc::Receiver<Request>,
    mut attempt: impl FnMut() -> F,
    mut on_failure: impl FnMut(E),
) -> Option<T>
where
    F: Future<Output = Result<Option<T>, E>>,
{
    loop {
        let mut leaving = None;
        let mut attempt = pin!(attempt());
        let outcome = loop {
            tokio::select! {
                outcome = &mut attempt => break outcome,
                request = requests.recv() => match refuse(request?) {
                    Some(told) if told.is_overdue => {
                        answer(told.done, ());
                        return None;
                    }
                    // The attempt may be ending processes of an earlier daemon, so let it finish.
                    Some(told) => leaving = Some(told.done),
                    None => {}
                },
            }
        };
        if let Some(done) = leaving {
            answer(done, ());
            return None;
        }
        match outcome {
            Ok(ready) => return ready,
            Err(error) => on_failure(error),
        }
        let mut pause = pin!(sleep(STEP_RETRY));
        loop {
            tokio::select! {
                () = &mut pause => break,
                request = requests.recv() => if let Some(told) = refuse(request?) {
                    answer(told.done, ());
                    return None;
                },
            }
        }
    }
}

/// Refuses every request except leaving, because nothing of the module runs here.
pub(super) fn refuse(request: Request) -> Option<Leaving> {
    match request {
        Request::Leave { done } => Some(Leaving {
            done,
            is_overdue: false,
        }),
        Request::LeaveAtOnce { done } => Some(Leaving {
            done,
            is_overdue: true,
        }),
        Request::Swap { done, .. } => {
            answer(done, Err(SwapRefused::NotPrimary));
            None
        }
        Request::Restart { done, .. } => {
            answer(done, Err(RestartRefused::NotServing));
            None
        }
        // This server is no secondary. The caller learns that, and the primary drops this copy.
        Request::StopLast { .. } | Request::Note { .. } | Request::Traffic { .. } => None,
        // Nothing is mounted, and each attempt opens the copy.
        Request::OpenCopy { .. } | Request::PackageUpdate { .. } | Request::ExpectGuest { .. } => {
            None
        }
        // The caller says that the module is not ready.
        Request::CountFailures { .. } => None,
        // The agent reads the file that says so.
        Request::SwitchCheckers { .. } => None,
        Request::Session { link, .. } => {
            let refused = tokio::task::block_in_place(|| link.refuse(RefusalReason::NotSecondary));
            if let Err(error) = refused {
                tracing::debug!(%error, "the primary disconnected");
            }
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_secs(5);

    /// Goal: a daemon that is stopped does not wait for a module that cannot run on it.
    #[tokio::test]
    async fn regression_who_has_nothing_leaves_when_told() {
        let (asking, mut requests) = mpsc::channel(4);
        let (failed, mut failure) = mpsc::unbounded_channel();
        let agent = tokio::spawn(async move {
            let attempt = || async { Err::<Option<()>, _>("the directory is missing") };
            let on_failure = |why: &str| failed.send(why.to_owned()).unwrap();
            until_ready(&mut requests, attempt, on_failure).await
        });
        assert_eq!(
            failure.recv().await.as_deref(),
            Some("the directory is missing")
        );
        let (done, swapped) = oneshot::channel();
        asking
            .send(Request::Swap {
                done,
                asker: crate::agent::Asker::default(),
            })
            .await
            .unwrap();
        let swapped = timeout(SOON, swapped).await.unwrap().unwrap();
        assert!(matches!(swapped, Err(SwapRefused::NotPrimary)));
        let (done, left) = oneshot::channel();
        asking.send(Request::Leave { done }).await.unwrap();
        timeout(SOON, left).await.unwrap().unwrap();
        assert_eq!(timeout(SOON, agent).await.unwrap().unwrap(), None);
    }

    /// Goal: an attempt that hangs ends with the second request to leave, not with the first, because it may be ending processes of an
    /// earlier daemon.
    #[tokio::test]
    async fn regression_an_attempt_that_hangs_is_left_at_once() {
        let (asking, mut requests) = mpsc::channel(4);
        let agent = tokio::spawn(async move {
            let attempt = std::future::pending::<Result<Option<()>, &str>>;
            until_ready(&mut requests, attempt, |_| {}).await
        });
        let (done, mut left) = oneshot::channel();
        asking.send(Request::Leave { done }).await.unwrap();
        assert!(
            timeout(Duration::from_millis(100), &mut left)
                .await
                .is_err()
        );
        let (done, left) = oneshot::channel();
        asking.send(Request::LeaveAtOnce { done }).await.unwrap();
        timeout(SOON, left).await.unwrap().unwrap();
        assert_eq!(timeout(SOON, agent).await.unwrap().unwrap(), None);
    }
}
