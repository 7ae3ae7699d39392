//! Work that blocks its thread.

use crate::look::Fault;
use std::sync::Arc;
use tokio::sync::Mutex;

/// A place for one blocking job of one checker.
///
/// A look that hangs, in a name server or in `/proc`, keeps its thread although its time is over. With one place for each checker the next
/// looks take no further threads: they wait for the place until their own time is over.
#[derive(Clone)]
pub(crate) struct Place(Arc<Mutex<()>>);

impl Place {
    pub(crate) fn new() -> Place {
        Place(Arc::new(Mutex::new(())))
    }

    /// Does the work in a thread of its own.
    ///
    /// # Errors
    /// The daemon ends, which says nothing about the thing.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Fault> {
        let taken = self.0.clone().lock_owned().await;
        let job = tokio::task::spawn_blocking(move || {
            let _taken = taken;
            work()
        });
        job.await
            .map_err(|error| Fault::Unclear(format!("the check failed: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_job_that_hangs_keeps_the_next_one_out() {
        let place = Place::new();
        let (end, wait) = mpsc::channel::<()>();
        let limit = Duration::from_millis(20);
        assert!(
            timeout(limit, place.run(move || wait.recv()))
                .await
                .is_err()
        );
        assert!(timeout(limit, place.run(|| ())).await.is_err());
        drop(end);
        assert_eq!(place.run(|| ()).await, Ok(()));
    }
}
