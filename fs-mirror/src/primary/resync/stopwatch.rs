//! Divides the time of a resync among the things that limit it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::ResyncLimit;

#[derive(Debug, Default)]
pub(super) struct Stopwatch(Mutex<Laps>);

#[derive(Debug, Default)]
struct Laps {
    spent: [Duration; 3],
    running: Option<(ResyncLimit, Instant)>,
}

impl Stopwatch {
    /// Counts the time of `work` for `limit`. Calls may be nested.
    pub(super) fn during<T>(&self, limit: ResyncLimit, work: impl FnOnce() -> T) -> T {
        let outer = self.0.lock().switch(Some(limit));
        let value = work();
        self.0.lock().switch(outer);
        value
    }

    /// Includes the wait that is going on, because it may never end.
    pub(super) fn spent(&self) -> [Duration; 3] {
        let mut laps = self.0.lock();
        let running = laps.running.map(|(limit, _)| limit);
        laps.switch(running);
        laps.spent
    }
}

impl Laps {
    fn switch(&mut self, to: Option<ResyncLimit>) -> Option<ResyncLimit> {
        let now = Instant::now();
        let (before, since) = std::mem::replace(&mut self.running, to.map(|limit| (limit, now)))?;
        self.spent[before as usize] += now - since;
        Some(before)
    }
}
