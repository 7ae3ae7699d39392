//! The threads that renew virtual addresses.
//!
//! Waking a thread costs more than a renewal, so many addresses share threads. One thread for all would be unsafe: each renewal may wait
//! for the kernel's network configuration lock, and the waits of one thread add up.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Threads are shared only when this many exist.
const UNSHARED_MAX: usize = 8;
const JOBS_PER_THREAD_MAX: usize = 8;
/// A busy machine must not lose its addresses.
const NICENESS: i32 = -10;

/// Does what is due and returns the time of the next call, or `None` when it has finished. It may be called earlier.
type Job = Box<dyn FnMut() -> Option<Instant> + Send>;

pub(super) struct Timers {
    threads: Mutex<Vec<Weak<SyncSender<Job>>>>,
}

/// A thread exits when all its slots have been dropped.
#[must_use]
pub(super) struct Slot {
    _thread: Arc<SyncSender<Job>>,
}

impl Timers {
    pub(super) const fn new() -> Timers {
        Timers {
            threads: Mutex::new(Vec::new()),
        }
    }

    /// Calls `job` immediately on one of the threads, and then at the times that it returns.
    pub(super) fn start(&self, job: Job) -> io::Result<Slot> {
        let thread = self.choose_thread()?;
        thread
            .send(job)
            .map_err(|_| io::Error::other("the thread has exited"))?;
        Ok(Slot { _thread: thread })
    }

    fn choose_thread(&self) -> io::Result<Arc<SyncSender<Job>>> {
        let mut threads = self.threads.lock();
        threads.retain(|it| it.strong_count() > 0);
        let shared = threads
            .iter()
            .min_by_key(|it| it.strong_count())
            .filter(|it| threads.len() >= UNSHARED_MAX && it.strong_count() < JOBS_PER_THREAD_MAX);
        if let Some(thread) = shared.and_then(Weak::upgrade) {
            return Ok(thread);
        }
        let (sender, receiver) = mpsc::sync_channel(JOBS_PER_THREAD_MAX);
        std::thread::Builder::new()
            .name("sk-address".to_owned())
            .spawn(move || run(&receiver))?;
        let thread = Arc::new(sender);
        threads.push(Arc::downgrade(&thread));
        Ok(thread)
    }
}

fn run(added: &Receiver<Job>) {
    // Without the permission, the thread is only less punctual under load.
    let _ = rustix::process::nice(NICENESS);
    let mut jobs = Vec::<Job>::new();
    loop {
        let mut next = None;
        jobs.retain_mut(|job| {
            let due = job();
            next = next.into_iter().chain(due).min();
            due.is_some()
        });
        let pause = next.map_or(Duration::MAX, |at| {
            at.saturating_duration_since(Instant::now())
        });
        match added.recv_timeout(pause) {
            Ok(job) => jobs.push(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::thread::{self, ThreadId};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);
    const HOUR: Duration = Duration::from_secs(3600);

    /// The job reports its thread at each call.
    fn start(timers: &Timers, period: Duration) -> (Slot, Receiver<ThreadId>) {
        let (report, calls) = mpsc::channel();
        let job = move || {
            report.send(thread::current().id()).ok()?;
            Some(Instant::now() + period)
        };
        (timers.start(Box::new(job)).unwrap(), calls)
    }

    #[test]
    fn only_many_jobs_share_threads() {
        for (count, threads, busiest) in [(8, 8, 1), (9, 8, 2), (100, 13, 8)] {
            let timers = Timers::new();
            let jobs = Vec::from_iter((0..count).map(|_| start(&timers, HOUR)));
            let mut load = HashMap::new();
            for (_, calls) in &jobs {
                *load
                    .entry(calls.recv_timeout(DEADLINE).unwrap())
                    .or_insert(0) += 1;
            }
            assert_eq!((load.len(), load.values().max()), (threads, Some(&busiest)));
        }
    }

    #[test]
    fn a_job_keeps_its_period_while_others_on_its_thread_sleep_or_finish() {
        let timers = Timers::new();
        let others = Vec::from_iter((0..UNSHARED_MAX).map(|_| start(&timers, HOUR)));
        let (_slot, calls) = start(&timers, Duration::from_millis(1));
        let continues = || {
            calls.try_iter().for_each(drop);
            (0..5).all(|_| calls.recv_timeout(DEADLINE).is_ok())
        };
        assert!(continues());
        drop(others);
        assert!(continues());
    }

    #[test]
    fn a_thread_exits_with_its_last_slot() {
        let (slot, calls) = start(&Timers::new(), HOUR);
        calls.recv_timeout(DEADLINE).unwrap();
        drop(slot);
        assert_eq!(
            calls.recv_timeout(DEADLINE),
            Err(RecvTimeoutError::Disconnected)
        );
    }
}
