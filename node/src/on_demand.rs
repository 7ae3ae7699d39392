//! A value that one task keeps current for any number of watchers, and only while there is one.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Where the task puts each new value.
pub type Publisher<T> = watch::Sender<Option<Arc<T>>>;
type Newest<T> = watch::Receiver<Option<Arc<T>>>;

/// The place where watchers meet.
pub struct OnDemand<T>(Mutex<Weak<Newest<T>>>);

/// One watcher. The task never waits for it: a slow one misses values.
pub struct Subscription<T> {
    newest: Newest<T>,
    _shared: Arc<Newest<T>>,
}

impl<T> Default for OnDemand<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Send + Sync + 'static> OnDemand<T> {
    /// Starts `task` unless it runs. It is dropped with the last subscription.
    pub fn subscribe(
        &self,
        task: impl FnOnce(Publisher<T>) -> BoxFuture<'static, ()>,
    ) -> Subscription<T> {
        let mut running = self.0.lock();
        let shared = running.upgrade().unwrap_or_else(|| {
            let (publisher, newest) = watch::channel(None);
            let task = task(publisher.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = task => {}
                    () = publisher.closed() => {}
                }
            });
            Arc::new(newest)
        });
        *running = Arc::downgrade(&shared);
        Subscription {
            newest: Newest::clone(&shared),
            _shared: shared,
        }
    }
}

impl<T> Subscription<T> {
    /// The newest value, once there is one that this watcher has not seen; `None`: the task has ended.
    pub async fn changed(&mut self) -> Option<Arc<T>> {
        self.newest.changed().await.ok()?;
        self.newest.borrow_and_update().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watchers_share_one_task_which_ends_with_the_last_of_them() {
        let place = OnDemand::default();
        let (alive, mut ended) = tokio::sync::mpsc::channel::<()>(1);
        let subscribe = |number: u8, alive| {
            place.subscribe(|publisher| {
                Box::pin(async move {
                    let _alive = alive;
                    publisher.send_replace(Some(Arc::new(number)));
                    std::future::pending().await
                })
            })
        };
        let mut first = subscribe(1, Some(alive));
        assert_eq!(*first.changed().await.unwrap(), 1);
        assert_eq!(*subscribe(2, None).changed().await.unwrap(), 1);
        drop(first);
        assert_eq!(ended.recv().await, None);
        assert_eq!(*subscribe(3, None).changed().await.unwrap(), 3);
    }
}
