//! Decides the next step of a farm or light module on this server.
//!
//! ```text
//!          Prestart         Attach                 StartApplication
//!   STOP ------------> WAIT ------> WAIT, attached ----------------> UP
//!        <------------      <------                <----------------
//!          Poststop         Detach                 StopApplication
//! ```
//!
//! A server asks for buckets after its application has started, and gives them away before it stops. So a planned stop refuses no client.

use std::time::Duration;

use consensus::state::Presence;

use crate::app::script_order::ScriptState;
use crate::mirror::planner::ScriptActivity;

/// How long an application goes on after its last bucket has moved: it answers the requests under way, and neighbours that sent their
/// packets over this server learn of another one.
const LAST_REQUESTS: Duration = Duration::from_millis(500);
/// How long a stop waits for the buckets to move. Without a majority they do not.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// The state that the agent works towards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FarmGoal {
    /// Nothing of the module runs.
    Stop,
    /// Only checkers run, because a rule says so.
    Wait,
    /// The application runs.
    Up,
}

/// The life of the application.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppState {
    /// It has not started, or it has died.
    Down,
    /// Its start script has succeeded.
    Running,
    /// It runs, and must be started anew.
    MustStop,
}

/// The filter of the module on this server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attachment {
    /// The module has no virtual address.
    Needless,
    /// It is not attached yet.
    Missing,
    /// It is attached with the addresses and rules on record.
    Current,
    /// Somebody has removed it, or addresses or rules have changed while this server was cut off.
    Outdated,
}

/// The situation at one moment.
#[derive(Clone, Copy, Debug)]
pub struct FarmView {
    /// The time since a moment of the caller's choice.
    pub now: Duration,
    /// What should run.
    pub goal: FarmGoal,
    /// The state whose scripts have run, or are running.
    pub state: ScriptState,
    /// The scripts under way.
    pub scripts: ScriptActivity,
    /// The application.
    pub application: AppState,
    /// The filter.
    pub filter: Attachment,
    /// The record deals buckets to this server, or is about to.
    pub has_buckets: bool,
    /// The configuration on record is in force here.
    pub is_configured: bool,
    /// Clients can reach this server, and no script keeps them away.
    pub is_open: bool,
}

/// One thing to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FarmStep {
    /// Run `prestart`.
    Prestart,
    /// Attach the closed filter and add the addresses.
    Attach,
    /// Run `start_both`.
    StartApplication,
    /// Run `stop_both`, then empty the cgroup.
    StopApplication,
    /// Remove the addresses and the filter.
    Detach,
    /// Run `poststop`.
    Poststop,
}

/// The times that the agent keeps between two looks.
#[derive(Clone, Debug, Default)]
pub struct FarmPlan {
    /// When an application that is to stop does so.
    stops_at: Option<Duration>,
    not_before: Duration,
}

impl FarmView {
    /// What this server offers to clients.
    pub fn presence(&self) -> Presence {
        match self.application {
            AppState::Down => Presence::Absent,
            AppState::Running if self.stays_up() && self.is_open => Presence::Taking,
            AppState::Running | AppState::MustStop => Presence::Finishing,
        }
    }

    /// True when the application runs and nothing asks for its stop.
    pub fn stays_up(&self) -> bool {
        (self.goal, self.state, self.application)
            == (FarmGoal::Up, ScriptState::Up, AppState::Running)
            && self.filter != Attachment::Outdated
    }
}

impl FarmPlan {
    /// The next step; `None`: wait until something changes.
    pub fn next(&mut self, view: &FarmView) -> Option<FarmStep> {
        let stops_at = self.stops_at.take();
        let ends_start = view.scripts == ScriptActivity::Starting && view.goal == FarmGoal::Stop;
        if view.stays_up() || view.scripts != ScriptActivity::Idle && !ends_start {
            return None;
        }
        if view.state == ScriptState::Up {
            let at = stops_at
                .unwrap_or(Duration::MAX)
                .min(view.now + patience(view));
            self.stops_at = Some(at);
            return (view.now >= at).then_some(FarmStep::StopApplication);
        }
        match (view.goal, view.filter) {
            (_, Attachment::Outdated) | (FarmGoal::Stop | FarmGoal::Wait, Attachment::Current) => {
                Some(FarmStep::Detach)
            }
            (FarmGoal::Stop, _) => (view.state != ScriptState::Stop).then_some(FarmStep::Poststop),
            _ if view.now < self.not_before || !view.is_configured => None,
            _ if view.state == ScriptState::Stop => Some(FarmStep::Prestart),
            (FarmGoal::Wait, _) => None,
            (FarmGoal::Up, Attachment::Missing) => Some(FarmStep::Attach),
            (FarmGoal::Up, Attachment::Needless | Attachment::Current) => {
                Some(FarmStep::StartApplication)
            }
        }
    }

    /// Nothing starts before this pause has passed.
    pub fn pause(&mut self, now: Duration, pause: Duration) {
        self.not_before = now + pause;
    }

    /// The times at which to look again although no event came.
    pub fn wake_at(&self) -> impl Iterator<Item = Duration> {
        self.stops_at.into_iter().chain([self.not_before])
    }
}

/// How much longer an application that is to stop may run, at most.
fn patience(view: &FarmView) -> Duration {
    if view.application == AppState::Down || view.filter != Attachment::Current {
        Duration::ZERO
    } else if view.has_buckets {
        RELEASE_MAX
    } else {
        LAST_REQUESTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UP: FarmView = FarmView {
        now: Duration::ZERO,
        goal: FarmGoal::Up,
        state: ScriptState::Up,
        scripts: ScriptActivity::Idle,
        application: AppState::Running,
        filter: Attachment::Current,
        has_buckets: true,
        is_configured: true,
        is_open: true,
    };

    #[test]
    fn a_module_without_application_goes_step_by_step() {
        use Attachment::{Current, Missing, Needless, Outdated};
        use FarmStep::*;
        use ScriptState::{Stop, Up, Wait};
        for (goal, state, filter, step) in [
            (FarmGoal::Up, Stop, Missing, Some(Prestart)),
            (FarmGoal::Up, Wait, Missing, Some(Attach)),
            (FarmGoal::Up, Wait, Outdated, Some(Detach)),
            (FarmGoal::Up, Wait, Current, Some(StartApplication)),
            (FarmGoal::Up, Wait, Needless, Some(StartApplication)),
            (FarmGoal::Up, Up, Current, Some(StopApplication)),
            (FarmGoal::Wait, Wait, Current, Some(Detach)),
            (FarmGoal::Wait, Wait, Missing, None),
            (FarmGoal::Stop, Wait, Current, Some(Detach)),
            (FarmGoal::Stop, Wait, Missing, Some(Poststop)),
            (FarmGoal::Stop, Stop, Missing, None),
        ] {
            let view = FarmView {
                goal,
                state,
                filter,
                application: AppState::Down,
                ..UP
            };
            assert_eq!(FarmPlan::default().next(&view), step, "{view:?}");
            assert_eq!(view.presence(), Presence::Absent);
        }
    }

    #[test]
    fn an_application_stops_after_its_buckets_have_moved_or_cannot() {
        for (moved_ms, stops_ms) in [(100, 600), (u64::MAX, 5000)] {
            let mut plan = FarmPlan::default();
            let stopped = (0..).step_by(100).find(|ms| {
                let view = FarmView {
                    now: Duration::from_millis(*ms),
                    goal: FarmGoal::Stop,
                    has_buckets: *ms < moved_ms,
                    ..UP
                };
                assert_eq!(view.presence(), Presence::Finishing);
                plan.next(&view) == Some(FarmStep::StopApplication)
            });
            assert_eq!(stopped, Some(stops_ms));
        }
    }
}
