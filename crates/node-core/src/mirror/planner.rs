//! Decides what a server does next for one module. The daemon and the simulation both run this planner.
//!
//! The caller looks at the situation, asks for the next step, does it, and looks again. It gives the time as the time since a moment of its
//! choice.

use std::time::Duration;

use consensus::state::{Epoch, MirrorRecord, Standing};

use super::failed_copy::Failures;
use super::goal::{Goal, LocalRequests, goal, may_take_over};
use super::hand_over::{Ending, is_in_doubt, lacks_word};
use super::plan::{Running, Step, next_step};
use super::right::{DaemonFacts, Right};
use super::stop_order::StopLast;

/// Pause after a step that failed.
pub const STEP_RETRY: Duration = Duration::from_millis(500);
/// How many leases long a server that starts as the only whole copy looks for a majority.
const ASKS_FOR_LEASES: u32 = 2;

/// Requests of operators or of the daemon.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AgentRequests {
    /// A switchover, requested at this epoch.
    pub swap_at: Option<Epoch>,
    /// The daemon stops: the application ends in order, and another server may lead.
    pub is_leaving: bool,
    /// The daemon has waited for that long enough.
    pub is_leave_overdue: bool,
    /// The daemon of the peer is shutting down too, and is still stopping its modules.
    pub is_peer_draining: bool,
    /// This server receives the stream of a primary.
    pub is_replicating: bool,
    /// What the failover rules say about leading.
    pub may_lead: MayLead,
    /// No other server would take the role, so it stays on record with this one when the daemon stops.
    pub keeps_role: bool,
    /// The module was given up here, and the record does not say so yet.
    pub has_given_up: bool,
}

/// What the failover rules say about leading.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MayLead {
    /// No `wait` rule holds.
    #[default]
    Yes,
    /// The checkers have just begun to look, so a server that does not lead yet waits a moment.
    Undecided,
    /// A `wait` rule holds: this server gives the role away, and keeps its copy up to date.
    No,
}

/// Scripts that the next step waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptActivity {
    /// None runs.
    Idle,
    /// A start script runs.
    Starting,
    /// Another one runs.
    Stopping,
}

/// The situation at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The time.
    pub now: Duration,
    /// The applied record; `None`: the module does not exist.
    pub record: Option<&'a MirrorRecord>,
    /// The facts about this daemon that the record does not contain.
    pub standing: DaemonFacts,
    /// A majority renews the lease of this server.
    pub has_lease: bool,
    /// The length of that lease.
    pub lease_length: Duration,
    /// The part of the module that runs here.
    pub running: Running,
    /// The scripts under way.
    pub scripts: ScriptActivity,
    /// The requests.
    pub asked: AgentRequests,
    /// The known failures of this server's copy.
    pub failures: &'a Failures,
    /// `prestart` has run, and no process outside the module uses the directory.
    pub is_prepared: bool,
    /// Somebody else has unmounted the mirror.
    pub has_lost_mount: bool,
    /// The `PeerSync` of this tenure has ended, although this server is to lead.
    pub has_tenure_ended: bool,
}

/// The next thing that the caller does before it looks again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// Nothing, until something changes.
    Wait,
    /// End the running start script, because the module is to stop.
    EndStart,
    /// Propose that the module is stopped here too, because it is stopped everywhere and its primary has ended.
    Rest,
    /// Get ready for a role.
    Prepare,
    /// Propose this server as primary.
    TakeOver {
        /// The epoch that the proposal must match.
        epoch: Epoch,
    },
    /// End everything here and let another copy lead, because this copy cannot be trusted.
    LeaveCopy {
        /// The epoch that the proposal must match.
        epoch: Epoch,
        /// The failure of the copy.
        failure: String,
    },
    /// A step that must not wait for anything.
    AtOnce(Step),
    /// First the scripts that belong to the state, then this step if there is one.
    InOrder(Option<Step>),
}

/// The state that the agent keeps between two looks.
#[derive(Clone, Debug)]
pub struct Planner {
    /// When this server lost the right to lead although the record names it.
    right_lost_at: Option<Duration>,
    /// Until then the server with the only whole copy looks for a majority before it leads without one.
    asks_until: Duration,
    not_before: Duration,
    /// The epoch of the last tenure.
    led_at: Option<Epoch>,
    /// How the last tenure ended, and at which epoch; `None` when it was fenced.
    ended: Option<(Epoch, Ending)>,
    /// The module is being stopped everywhere.
    stop_last: StopLast,
}

impl Planner {
    /// The planner of a daemon that starts at `now`; `lease_length` is the longest of the cluster.
    pub fn new(now: Duration, lease_length: Duration) -> Self {
        Self {
            right_lost_at: None,
            asks_until: now + ASKS_FOR_LEASES * lease_length,
            not_before: now,
            led_at: None,
            ended: None,
            stop_last: StopLast::No,
        }
    }

    /// Notes the changes and returns what should run.
    pub fn look(&mut self, view: &View<'_>) -> Goal {
        if view.is_right_held() {
            self.right_lost_at = None;
        } else {
            self.right_lost_at.get_or_insert(view.now);
        }
        let me = view.standing.me;
        self.stop_last = view.record.map_or(StopLast::No, |record| {
            self.stop_last.after(record, me, view.now)
        });
        let requests = LocalRequests {
            is_leaving: view.asked.is_leaving && !view.outlasts_primary(),
            is_leave_overdue: view.asked.is_leave_overdue,
            swap_at: view.asked.swap_at,
            is_right_overdue: self.right_lost_at.is_some_and(|lost_at| {
                !view.is_leading() || view.now.saturating_sub(lost_at) >= view.lease_length
            }),
            must_wait: view.asked.may_lead == MayLead::No,
            has_given_up: view.asked.has_given_up,
        };
        goal(&view.standing, view.record, requests, view.is_leading())
    }

    /// The next thing to do on the way to `goal`.
    pub fn next(&self, view: &View<'_>, goal: Goal) -> Next {
        // This server leads and should not.
        let must_fence =
            view.is_leading() && matches!(goal, Goal::Fence | Goal::Down | Goal::Follow);
        // Nothing is left to put on record: a last script may run before the daemon ends.
        let has_left = self.has_left(view);
        if has_left || !must_fence && view.now < self.not_before {
            return Next::Wait;
        }
        if view.scripts == ScriptActivity::Starting && ends_start(goal, view.running) {
            return Next::EndStart;
        }
        if !must_fence && self.rests_now(view) {
            return Next::Rest;
        }
        // Prepare before this server is named primary, because another one may be able to lead at once.
        if view.running == Running::Nothing && matches!(goal, Goal::Follow | Goal::Lead { .. }) {
            match (view.scripts, view.is_prepared) {
                (ScriptActivity::Idle, true) => {}
                (ScriptActivity::Idle, false) => return Next::Prepare,
                (ScriptActivity::Starting | ScriptActivity::Stopping, _) => return Next::Wait,
            }
        }
        if let Some(next) = view.against_record() {
            return next;
        }
        let is_undecided = view.asked.may_lead == MayLead::Undecided;
        if is_undecided && !view.is_leading() && matches!(goal, Goal::Lead { .. }) {
            return Next::Wait;
        }
        if view.has_lost_mount {
            match (view.running, goal) {
                (Running::Leading(_), Goal::Lead { .. }) => return Next::AtOnce(Step::Fence),
                (Running::Following, Goal::Follow) => return Next::AtOnce(Step::StopFollowing),
                (Running::Leading(_) | Running::Following | Running::Nothing, _) => {}
            }
        }
        if must_fence {
            return Next::AtOnce(Step::Fence);
        }
        let may_get_right_back = self.right_lost_at.is_some() && view.is_leading();
        if view.scripts != ScriptActivity::Idle || may_get_right_back || self.asks_first(view) {
            return Next::Wait;
        }
        if view.has_tenure_ended && matches!(goal, Goal::Lead { .. }) {
            // This server lost the role and got it back between two looks, so a new tenure has to begin.
            return Next::AtOnce(Step::Fence);
        }
        match next_step(goal, view.running) {
            // First the record must say that the module is stopped here, or this server could be named again.
            Some(Step::ProposeHandOver { .. })
                if view.asked.has_given_up && !view.asked.is_leaving =>
            {
                Next::Wait
            }
            step => Next::InOrder(step),
        }
    }

    /// Until this pause has passed, the agent does nothing but fence.
    pub fn pause(&mut self, now: Duration, pause: Duration) {
        self.not_before = now + pause;
    }

    /// Notes that this server mounts its copy as the primary of `epoch`; true when it has not led at this epoch before.
    pub fn begin_tenure(&mut self, epoch: Epoch) -> bool {
        self.ended = None;
        self.led_at.replace(epoch) != Some(epoch)
    }

    /// Notes that the tenure ended in order, at the `epoch` of the record.
    pub fn end_tenure(&mut self, epoch: Option<Epoch>, ending: Ending) {
        self.ended = epoch.map(|epoch| (epoch, ending));
    }

    /// The epoch of the last tenure.
    pub fn led_at(&self) -> Option<Epoch> {
        self.led_at
    }

    /// Takes over from an agent whose last tenure was at `led_at`.
    pub fn set_led_at(&mut self, led_at: Option<Epoch>) {
        self.led_at = led_at;
    }

    /// How the last tenure at this epoch ended.
    pub fn ending(&self, epoch: Epoch) -> Ending {
        let ended = self.ended.filter(|(at, _)| *at == epoch);
        ended.map(|(_, ending)| ending).unwrap_or_default()
    }

    /// True when the record names this server, but it has no lease.
    pub fn is_right_lost(&self) -> bool {
        self.right_lost_at.is_some()
    }

    /// The plan for this server after the end of its primary.
    pub fn stop_last(&self) -> StopLast {
        self.stop_last
    }

    /// Sets the plan for this server after the end of its primary.
    pub fn set_stop_last(&mut self, stop_last: StopLast) {
        self.stop_last = stop_last;
    }

    /// True when this server was asked to leave and has nothing left to propose. A lone primary leaves without handing over, because no
    /// other server could lead; after a restart it leads again. A primary without a majority cannot hand over. One that did not end in
    /// order must not call the copies whole (R16). One whose role nobody would take keeps it. In all cases the voters will notice that it is gone.
    pub fn has_left(&self, view: &View<'_>) -> bool {
        let can_say = view.record.is_some_and(|record| {
            let ending = self.ending(record.epoch);
            is_in_doubt(record, ending) || !lacks_word(record, ending)
        });
        let must_hand_over =
            view.right() == Right::WhileLeased && self.right_lost_at.is_none() && can_say;
        let has_ended = view.asked.is_leaving && view.running == Running::Nothing;
        // Two servers that are both shutting down would pass the role back and forth.
        let is_inherited = view.record.map(|record| record.epoch) != self.ended.map(|(at, _)| at);
        let keeps_role = view.asked.keeps_role || view.asked.is_peer_draining && is_inherited;
        has_ended && (keeps_role || !must_hand_over)
    }

    /// The times at which to look again although no event came.
    pub fn wake_at(&self, lease_length: Duration) -> impl Iterator<Item = Duration> {
        let patience_ends = self.right_lost_at.map(|lost_at| lost_at + lease_length);
        [self.not_before, self.asks_until]
            .into_iter()
            .chain(patience_ends)
    }

    fn rests_now(&self, view: &View<'_>) -> bool {
        view.record
            .is_some_and(|record| self.stop_last.is_due(record, view.standing.me))
    }

    /// True while a server that has just started waits for a majority that may know of a force.
    fn asks_first(&self, view: &View<'_>) -> bool {
        let has_waited = view.now >= self.asks_until;
        view.record.is_some_and(|record| {
            view.standing
                .asks_first(record, view.is_leading(), has_waited)
        })
    }
}

impl View<'_> {
    fn is_leading(&self) -> bool {
        matches!(self.running, Running::Leading(_))
    }

    /// True while this secondary receives the last writes of a primary that is shutting down, so that both copies stay in sync (R23).
    fn outlasts_primary(&self) -> bool {
        let (asked, me) = (self.asked, self.standing.me);
        let is_in_sync =
            |record: &MirrorRecord| matches!(record.standing(me), Standing::InSyncSecondary { .. });
        asked.is_peer_draining
            && asked.is_replicating
            && !asked.is_leave_overdue
            && self.record.is_some_and(is_in_sync)
    }

    fn right(&self) -> Right {
        self.record
            .map_or(Right::None, |record| self.standing.right(record))
    }

    fn is_right_held(&self) -> bool {
        match self.right() {
            Right::None | Right::Forever => true,
            Right::WhileLeased => self.has_lease,
        }
    }

    /// The proposal that must come before anything else, if there is one.
    fn against_record(&self) -> Option<Next> {
        let (record, me) = (self.record?, self.standing.me);
        let epoch = record.epoch;
        let failure = self.failures.against_leading(record, me);
        let takes_over = !self.asked.is_leaving
            && !self.asked.has_given_up
            && self.asked.may_lead == MayLead::Yes
            && !self.is_leading()
            && may_take_over(&self.standing, record);
        match failure {
            None => takes_over.then_some(Next::TakeOver { epoch }),
            Some(failure) if record.primary == Some(me) => Some(Next::LeaveCopy { epoch, failure }),
            Some(_) => None,
        }
    }
}

/// True when the agent ends a start script on the way to `goal`, because a stop does not wait for it. Fencing has a shorter way.
fn ends_start(goal: Goal, running: Running) -> bool {
    match (running, goal) {
        (_, Goal::Follow | Goal::Lead { .. } | Goal::Fence) => false,
        (Running::Leading(_), Goal::Down) => false,
        (_, Goal::Down | Goal::HandOver { .. }) => true,
    }
}

#[cfg(test)]
mod tests;
