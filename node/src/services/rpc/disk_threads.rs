//! File work for callers, with a limit on the threads that a hanging disk can hold. Agents do not queue behind readers.

use std::io;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const THREADS_MAX: usize = 4;
const STATE_IS_LATE: &str = "the disk of the state directory did not respond in time";

/// For logs and configurations.
pub(crate) static STATE: DiskThreads = DiskThreads::new(Duration::from_secs(10), STATE_IS_LATE);
/// For graphs, so that nobody who looks at them keeps a log from being read.
pub(crate) static FIGURES: DiskThreads = DiskThreads::new(Duration::from_secs(5), STATE_IS_LATE);
/// For the packages that other members fetch, because their agents wait for those.
pub(crate) static PEERS: DiskThreads = DiskThreads::new(Duration::from_secs(30), STATE_IS_LATE);
/// For replicated directories, so that the log stays readable while their disk hangs.
pub(crate) static COPIES: DiskThreads = DiskThreads::new(
    Duration::from_secs(20),
    "the disk of the copy did not respond in time, or there are too many files",
);

/// A few threads. Further callers wait until their deadline.
pub(crate) struct DiskThreads {
    permits: Semaphore,
    deadline: Duration,
    why_late: &'static str,
}

impl DiskThreads {
    const fn new(deadline: Duration, why_late: &'static str) -> DiskThreads {
        DiskThreads {
            permits: Semaphore::const_new(THREADS_MAX),
            deadline,
            why_late,
        }
    }

    /// Runs `work`, which keeps its permit when the caller gives up.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        what: &str,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Refusal> {
        let working = async {
            let permit = self.permits.acquire().await;
            blocking(move || {
                let _permit = permit;
                work()
            })
            .await
        };
        tokio::time::timeout(self.deadline, working)
            .await
            .map_err(|_| Refusal::unavailable(what, self.why_late))?
            .map_err(|error| Refusal::failed(what, chain(error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_hangs_is_refused_and_holds_few_threads() {
        static THREADS: DiskThreads = DiskThreads::new(Duration::from_millis(1), "late");
        let mut releases = Vec::new();
        for _ in 0..THREADS_MAX + 2 {
            let (release, released) = std::sync::mpsc::channel::<()>();
            releases.push(release);
            let hanging = THREADS.run("nothing was read", move || Ok(released.recv()));
            assert!(hanging.await.is_err());
        }
        let begun = releases.iter().filter(|release| release.send(()).is_ok());
        assert_eq!(begun.count(), THREADS_MAX);
    }
}
