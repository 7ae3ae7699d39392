//! A bounded pool of threads for calls that wait for the disk. Threads start on demand and exit when idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Dropping the pool does not wait: its threads finish the queue and then exit.
pub(crate) struct ThreadPool {
    name: &'static str,
    threads_max: usize,
    queued_max: usize,
    shared: Arc<PoolShared>,
}

#[derive(Default)]
struct PoolShared {
    state: Mutex<PoolState>,
    submitted: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct PoolState {
    queue: VecDeque<Box<dyn FnOnce() + Send>>,
    /// Jobs that are queued or running.
    unfinished: usize,
    threads: usize,
    is_closed: bool,
}

impl ThreadPool {
    pub(crate) fn new(name: &'static str, threads_max: usize, queued_max: usize) -> ThreadPool {
        ThreadPool {
            name,
            threads_max,
            queued_max,
            shared: Arc::default(),
        }
    }

    /// Queues `job` without blocking. Returns it if the queue is full or no thread can be started.
    pub(crate) fn submit<F: FnOnce() + Send + 'static>(&self, job: F) -> Result<(), F> {
        let mut state = self.shared.state.lock();
        if state.unfinished >= state.threads && state.threads < self.threads_max {
            let shared = Arc::clone(&self.shared);
            let builder = std::thread::Builder::new().name(self.name.into());
            state.threads += usize::from(builder.spawn(move || shared.run()).is_ok());
        }
        if state.threads == 0 || state.unfinished >= state.threads + self.queued_max {
            return Err(job);
        }
        state.queue.push_back(Box::new(job));
        state.unfinished += 1;
        drop(state);
        self.shared.submitted.notify_one();
        Ok(())
    }

    /// Waits until no job is queued or running.
    pub(crate) fn drain(&self) {
        let mut state = self.shared.state.lock();
        self.shared
            .drained
            .wait_while(&mut state, |state| state.unfinished > 0);
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.shared.state.lock().is_closed = true;
        self.shared.submitted.notify_all();
    }
}

impl std::fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ThreadPool").field(&self.name).finish()
    }
}

impl PoolShared {
    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            let is_idle = |state: &mut PoolState| state.queue.is_empty() && !state.is_closed;
            self.submitted
                .wait_while_for(&mut state, is_idle, IDLE_TIMEOUT);
            let Some(job) = state.queue.pop_front() else {
                state.threads -= 1;
                return;
            };
            MutexGuard::unlocked(&mut state, job);
            state.unfinished -= 1;
            if state.unfinished == 0 {
                self.drained.notify_all();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::Gate;

    #[test]
    fn a_full_pool_returns_the_job_and_a_drain_waits_for_the_others() {
        let pool = ThreadPool::new("test", 2, 1);
        let (gate, done) = (Arc::new(Gate::closed()), Arc::new(AtomicUsize::new(0)));
        let accepted = [(); 4].map(|()| {
            let (gate, done) = (Arc::clone(&gate), Arc::clone(&done));
            let job = move || {
                gate.wait_open().unwrap();
                done.fetch_add(1, Ordering::Relaxed);
            };
            pool.submit(job).is_ok()
        });
        assert_eq!(accepted, [true, true, true, false]);
        assert_eq!(pool.shared.state.lock().threads, 2);
        gate.set_forever();
        pool.drain();
        assert_eq!(done.load(Ordering::Relaxed), 3);
    }
}
