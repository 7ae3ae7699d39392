//! Decides when the primary of a module with `syncat` has a secondary. Times count from the start of the tenure.
//!
//! The secondary is added and dropped as any other, so the record never counts a stale copy (R4, R10).
//!
//! ```text
//! Closed --time has come--> Due --stream--> Running --added--> InSync --dropped--> Closed
//! ```

use std::time::Duration;

/// A secondary that does not answer for so long has missed its time, because the line may not be free later.
const DUE_FOR: Duration = Duration::from_secs(300);
/// The secondary counts for so long, in which it learns that its copy is whole.
const IN_SYNC_FOR: Duration = Duration::from_secs(3);

/// How far the present run is.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum SyncWindow {
    /// Between two runs.
    #[default]
    Closed,
    /// The peer is dialled since this time.
    Due(Duration),
    /// A reintegration has begun, and goes on after a cut.
    Running,
    /// The peer counts since this time.
    InSync(Duration),
}

/// What the primary sees.
#[derive(Clone, Copy, Default, Debug)]
pub struct WindowFacts {
    /// A time of the schedule has come since the last look.
    pub has_come: bool,
    /// A session runs.
    pub has_stream: bool,
    /// The record names the peer.
    pub counts: bool,
}

impl SyncWindow {
    /// The window after this look.
    pub fn next(self, now: Duration, facts: WindowFacts) -> SyncWindow {
        match self {
            SyncWindow::InSync(_) if facts.counts => self,
            _ if facts.counts => SyncWindow::InSync(now),
            SyncWindow::Running => self,
            _ if facts.has_stream => SyncWindow::Running,
            _ if facts.has_come => SyncWindow::Due(now),
            SyncWindow::Due(since) if now < since + DUE_FOR => self,
            SyncWindow::Closed | SyncWindow::Due(_) | SyncWindow::InSync(_) => SyncWindow::Closed,
        }
    }

    /// True when the peer has counted long enough, and is to be dropped.
    pub fn is_over(self, now: Duration) -> bool {
        matches!(self, SyncWindow::InSync(since) if now >= since + IN_SYNC_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::SyncWindow::{Closed, Due, InSync, Running};
    use super::*;

    #[test]
    fn a_missed_time_lapses_and_a_run_outlasts_a_cut() {
        let (s, nothing) = (Duration::from_secs, WindowFacts::default());
        let come = WindowFacts {
            has_come: true,
            ..nothing
        };
        let stream = WindowFacts {
            has_stream: true,
            ..nothing
        };
        let counts = WindowFacts {
            counts: true,
            ..stream
        };
        let mut window = Closed;
        for (now, facts, expected) in [
            (1, come, Due(s(1))),
            (300, nothing, Due(s(1))),
            (301, nothing, Closed),
            (400, come, Due(s(400))),
            (401, stream, Running),
            (900, nothing, Running),
            (901, counts, InSync(s(901))),
            (904, counts, InSync(s(901))),
            (905, nothing, Closed),
        ] {
            window = window.next(s(now), facts);
            assert_eq!((window, window.is_over(s(now))), (expected, now == 904));
        }
    }
}
