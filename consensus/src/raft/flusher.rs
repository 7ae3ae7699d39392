//! The thread that makes Raft's records durable.
//!
//! openraft must hear of every flush: if a completion is lost because its task was cancelled, the node stops. Nothing cancels a thread, and
//! all records in its queue share one sync.

use std::io;
use std::sync::mpsc;
use std::thread;

use store::Pending;
use tokio::sync::oneshot;

type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The handle of the thread, which ends when the last handle is gone.
#[derive(Clone)]
pub(crate) struct Flusher {
    queue: mpsc::Sender<(Pending, FlushCallback)>,
}

impl Flusher {
    pub(crate) fn start() -> io::Result<Flusher> {
        let (queue, waiting) = mpsc::channel::<(Pending, FlushCallback)>();
        thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || {
                for (pending, completion) in waiting {
                    // One sync covers all records that were applied by then, so the next ones in the queue return at once.
                    completion(pending.wait().map_err(io::Error::other));
                }
            })?;
        Ok(Flusher { queue })
    }

    /// Calls `completion` once `pending` is durable or has failed.
    pub(crate) fn submit(
        &self,
        pending: Pending,
        completion: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        if let Err(mpsc::SendError((_, completion))) =
            self.queue.send((pending, Box::new(completion)))
        {
            completion(Err(io::Error::other("raft log thread has exited")));
        }
    }

    /// Returns once `pending` is durable. Cancelling the wait does not cancel the flush.
    pub(crate) async fn flush(&self, pending: Pending) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The send fails when the caller does not wait any more.
        self.submit(pending, move |outcome| drop(sender.send(outcome)));
        receiver.await.map_err(io::Error::other)?
    }
}
