//! Passes the renewals of the lease on, without waking a task for each module.
//!
//! The lease is renewed several times a second. One task moves the ends of all gates then. Everybody else sleeps until the end that it
//! knows, and is woken only when the lease ends sooner. If this task stands still, the gates close by themselves.

use std::sync::{Arc, Weak};

use consensus::liveness::BootTime;
use parking_lot::Mutex;
use tokio::sync::watch;

type OnChange = dyn Fn() + Send + Sync;

/// Follows the lease of this server.
#[derive(Clone, Default)]
pub struct LeaseWatch {
    subscribers: Arc<Mutex<Vec<Weak<OnChange>>>>,
    shortened: watch::Sender<()>,
}

/// The calls end when this is dropped.
#[must_use]
pub struct Subscription {
    _on_change: Arc<OnChange>,
}

impl LeaseWatch {
    /// Follows the end of the lease for as long as somebody publishes it.
    pub fn start(mut end: watch::Receiver<BootTime>) -> LeaseWatch {
        let watch = LeaseWatch::default();
        let (of_task, mut known) = (watch.clone(), *end.borrow_and_update());
        tokio::spawn(async move {
            while end.changed().await.is_ok() {
                let before = std::mem::replace(&mut known, *end.borrow_and_update());
                of_task.call_subscribers();
                if known < before {
                    of_task.shortened.send_replace(());
                }
            }
        });
        watch
    }

    /// Calls `on_change` after each change of the lease. It must not block, because the gates of all modules wait for it.
    pub fn subscribe(&self, on_change: impl Fn() + Send + Sync + 'static) -> Subscription {
        let on_change: Arc<OnChange> = Arc::new(on_change);
        self.subscribers.lock().push(Arc::downgrade(&on_change));
        Subscription {
            _on_change: on_change,
        }
    }

    /// Changes when the lease ends sooner than it did before.
    pub fn shortened(&self) -> watch::Receiver<()> {
        self.shortened.subscribe()
    }

    fn call_subscribers(&self) {
        let mut subscribers = self.subscribers.lock();
        subscribers.retain(|each| each.upgrade().inspect(|call| call()).is_some());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_renewal_reaches_the_gates_and_only_a_shorter_lease_wakes_the_agents() {
        let (publish, end) = watch::channel(BootTime(10));
        let watch = LeaseWatch::start(end);
        let (call, mut calls) = mpsc::channel(1);
        let subscription = watch.subscribe(move || call.try_send(()).unwrap());
        for (end, wakes) in [(20, false), (15, true), (30, false), (0, true)] {
            let shortened = watch.shortened();
            publish.send_replace(BootTime(end));
            assert_eq!(calls.recv().await, Some(()));
            assert_eq!(shortened.has_changed().unwrap(), wakes, "{end}");
        }
        drop(subscription);
        publish.send_replace(BootTime(40));
        assert_eq!(calls.recv().await, None);
    }
}
