//! A copy whose path leads elsewhere, because its disk was unmounted or mounted, or somebody unmounted the mirror.

use std::time::Duration;

use consensus::state::Epoch;
use tokio::sync::{mpsc, watch};

use crate::agent::{Report, Request};
use crate::core::mirror::planner::Planner;

/// The state that outlives the agent until the directory can be opened again.
pub(crate) struct PathChanged {
    pub(crate) requests: mpsc::Receiver<Request>,
    pub(crate) report: watch::Sender<Report>,
    /// The last epoch at which this server led. A later tenure at the same epoch must not call the copies identical.
    pub(crate) led_at: Option<Epoch>,
}

impl PathChanged {
    /// What an agent with this planner leaves behind.
    pub(crate) fn of(
        requests: mpsc::Receiver<Request>,
        report: watch::Sender<Report>,
        planner: &Planner,
    ) -> PathChanged {
        PathChanged {
            requests,
            report,
            led_at: planner.led_at(),
        }
    }

    /// The planner of the next agent.
    pub(crate) fn next_planner(&self, lease_length: Duration) -> Planner {
        let mut planner = Planner::new(Duration::ZERO, lease_length);
        planner.set_led_at(self.led_at);
        planner
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a primary whose disk was away does not call the copies identical when it leads again at the same epoch, because the other one
    /// may have been left behind meanwhile. Method: the planners of two agents, one after the other.
    #[test]
    fn regression_a_disk_that_came_back_begins_no_first_tenure() {
        let (_asks, requests) = mpsc::channel(1);
        let before = PathChanged {
            requests,
            report: watch::Sender::new(Report::default()),
            led_at: None,
        };
        let mut planner = before.next_planner(Duration::from_secs(1));
        assert!(planner.begin_tenure(Epoch(7)));
        let displaced = PathChanged::of(before.requests, before.report, &planner);
        let mut planner = displaced.next_planner(Duration::from_secs(1));
        assert!(!planner.begin_tenure(Epoch(7)));
        assert!(planner.begin_tenure(Epoch(8)));
    }
}
