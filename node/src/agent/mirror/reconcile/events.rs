//! What wakes the agent of a mirror, and what it does about that at once.

use std::ops::ControlFlow;

use consensus::Applied;
use consensus::liveness::BootTime;
use fs_mirror::{Hello, Link};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::MirrorAgent;
use crate::agent::app::scripts::ScriptEnd;
use crate::agent::mirror::{Role, stop_order};
use crate::agent::requests::{Asker, Request, RestartRefused, answer};
use crate::core::mirror::plan::{Running, Stage};
use crate::core::mirror::planner::STEP_RETRY;

/// Something that wakes the agent.
///
/// Only a request and the end of a script carry news. Every other event says that the situation may have changed, and the agent reads that
/// situation anew, so such events may merge, or come without a change.
///
/// The same turn follows each event and each step. It opens a closed copy that is needed, and does the upkeep:
///
/// 1. A stream that waited for its record is answered. It comes first, because a session that compares everything makes the copy forget
///    its failures.
/// 2. The health of the copy follows the record: the secondary learns whether it may acknowledge on receipt, and a session on a failed
///    disk ends.
/// 3. The supervisor follows what operators want. A restart on a server that has lost the role is answered, and so is a switchover whose epoch is over:
///    while one is pending, no rule acts.
/// 4. A new configuration comes into force, before anything below reads its words.
/// 5. The locks of `exclusive` and of a failback are taken or freed, and `failover="off"` notes who leads. A server that an operator has
///    just chosen would otherwise give the role back.
/// 6. Checkers and rules look, last, because the built-in resources show all of the above. The `wait` rules follow their verdict.
///
/// Then the planner names the goal. The directories of a module that has stopped are uncovered before the report says so, and before
/// `poststop` runs. The report is published before the step, which may take long. The agent ends here if it has to. Otherwise it does the
/// first of these that is due, and the next turn follows at once:
///
/// 1. The planner's step, because fencing must wait for nothing else.
/// 2. The change to other directories.
/// 3. The action of a failover rule.
/// 4. A switchover, because `exclusive` keeps the application from starting here.
/// 5. A failback, which is never urgent.
/// 6. The reboot that a rule wants, once the module has left this server.
pub(super) enum Event {
    /// This server has applied more of the log.
    LogApplied,
    /// The lease ends sooner than it did, or has changed while there was none. Renewals go to the gate without the agent.
    LeaseChanged,
    /// The disk of the copy has failed, or somebody has unmounted the mirror.
    CopyFailed,
    /// The start of this daemon is applied, or this server is excluded from the cluster.
    StandingChanged,
    /// A service, the daemon or the primary asks for something.
    Asked(Request),
    /// Scripts have ended, or the application has.
    ScriptEnded(ScriptEnd),
    /// A checker, a program or an operator has set a resource.
    ResourceChanged,
    /// The other server says something new of the module, or has fallen silent.
    OtherServerChanged,
    /// A pause, a patience or the lease is over, or it is time for the next look.
    TimePassed,
    /// The daemon is gone.
    Closed,
}

/// What an agent waits for beside the events that always wake it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wakeup {
    pub(super) at: Instant,
    pub(super) awaits_lease: bool,
}

/// The channels through which events reach the agent from outside.
pub(super) struct Inbox {
    requests: mpsc::Receiver<Request>,
    applied: watch::Receiver<Applied>,
    lease: watch::Receiver<BootTime>,
    lease_shortened: watch::Receiver<()>,
    disk_failure: watch::Receiver<Option<String>>,
    start_is_applied: watch::Receiver<bool>,
    is_excluded: watch::Receiver<bool>,
}

impl Inbox {
    pub(super) fn new(agent: &MirrorAgent, requests: mpsc::Receiver<Request>) -> Inbox {
        let member = &agent.cx.member;
        Inbox {
            requests,
            applied: member.consensus.watch(),
            lease: member.consensus.lease().changed(),
            lease_shortened: member.lease_watch.shortened(),
            disk_failure: agent.health.disk_failure().changed(),
            start_is_applied: member.start_is_applied(),
            is_excluded: member.is_excluded(),
        }
    }

    /// Call it before the situation is read, so that every later change is an event.
    pub(super) fn mark_seen(&mut self) {
        self.applied.borrow_and_update();
        self.lease.borrow_and_update();
        self.disk_failure.borrow_and_update();
    }

    pub(super) fn into_requests(self) -> mpsc::Receiver<Request> {
        self.requests
    }
}

impl MirrorAgent {
    /// Waits for one event. The others stay for the next call.
    pub(super) async fn next_event(&mut self, inbox: &mut Inbox, wakeup: Wakeup) -> Event {
        let event = tokio::select! {
            changed = inbox.applied.changed() => changed.map(|()| Event::LogApplied),
            changed = inbox.lease.changed(), if wakeup.awaits_lease => changed.map(|()| Event::LeaseChanged),
            changed = inbox.lease_shortened.changed() => changed.map(|()| Event::LeaseChanged),
            changed = inbox.disk_failure.changed() => changed.map(|()| Event::CopyFailed),
            changed = inbox.start_is_applied.changed() => changed.map(|()| Event::StandingChanged),
            changed = inbox.is_excluded.changed() => changed.map(|()| Event::StandingChanged),
            request = inbox.requests.recv() => Ok(request.map_or(Event::Closed, Event::Asked)),
            end = self.installed.application.ended() => Ok(Event::ScriptEnded(end)),
            () = self.installed.checks.changed() => Ok(Event::ResourceChanged),
            () = self.other.changed() => Ok(Event::OtherServerChanged),
            () = self.guest_move.ended() => Ok(Event::TimePassed),
            () = self.regrouping.progressed() => Ok(Event::TimePassed),
            () = self.closing.released() => Ok(Event::TimePassed),
            () = tokio::time::sleep_until(wakeup.at) => Ok(Event::TimePassed),
        };
        event.unwrap_or(Event::Closed)
    }

    /// Notes the news of an event for the next turn. Breaks when the agent must end.
    pub(super) fn on_event(&mut self, event: Event) -> ControlFlow<()> {
        match event {
            Event::Asked(request) => self.on_request(request),
            Event::ScriptEnded(end) => self.on_script_end(&end),
            Event::LogApplied
            | Event::LeaseChanged
            | Event::CopyFailed
            | Event::StandingChanged
            | Event::ResourceChanged
            | Event::OtherServerChanged
            | Event::TimePassed => {}
            Event::Closed => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    fn on_request(&mut self, request: Request) {
        let cx = &self.cx;
        match request {
            Request::Swap { done, asker } => {
                let supervision = self.installed.supervision();
                self.switchover.on_request(cx, supervision, done, asker);
            }
            Request::Restart { done, asker } => self.on_restart(done, &asker),
            Request::Leave { done } => self.shutdown.ask(done, false),
            Request::LeaveAtOnce { done } => {
                tracing::warn!(module = %cx.module, "the application did not stop in time: stopping it by force");
                self.shutdown.ask(done, true);
                if !self.role.is_primary() {
                    self.installed.application.leave_at_once();
                }
            }
            Request::StopLast { rests, done } => {
                stop_order::on_request(cx, &mut self.planner, rests, done)
            }
            Request::SwitchCheckers { is_off } => self.installed.checks.switch(is_off, cx.now()),
            Request::CountFailures { counting, done } => {
                answer(done, self.installed.supervision().count(counting))
            }
            // The service refuses it for a mirror.
            Request::Traffic { .. } => {}
            Request::Note { text } => self.installed.application.note(&text),
            Request::OpenCopy { done } => self.closing.request(done),
            Request::PackageUpdate {
                is_done,
                done: _done,
            } => {
                let secondary = self.role.secondary().filter(|_| !self.has_arriving_guest());
                self.overlay.request(cx, secondary, is_done);
            }
            Request::ExpectGuest { done } => answer(done, self.expect_guest()),
            Request::Session { link, hello } => self.on_session(link, hello),
        }
    }

    fn on_restart(&mut self, done: oneshot::Sender<Result<(), RestartRefused>>, asker: &Asker) {
        if self.is_guest_moving() {
            return answer(done, Err(RestartRefused::GuestMoves));
        }
        let record = self.cx.record();
        let is_stale = record.is_some_and(|record| asker.is_stale_at(record.epoch));
        let is_serving = self.role.running() == Running::Leading(Stage::Serving);
        let start_waits = self.cx.report.borrow().start_waits.is_some();
        if is_stale || !(is_serving || start_waits) || self.installed.application.is_busy() {
            self.installed.supervision().resume(asker.is_script);
            return answer(done, Err(RestartRefused::NotServing));
        }
        self.installed.supervisor.restart = Some(done);
        let mut supervision = self.installed.supervision();
        if supervision.counts(asker.script(), "the application is started again") {
            self.installed.application.stop();
        }
    }

    pub(super) fn on_session(&mut self, link: Link, hello: Hello) {
        let (cx, secondary, from) = (&self.cx, self.role.secondary(), hello.from);
        let secondary =
            secondary.filter(|_| !self.installed.has_other_directories(cx.record().as_ref()));
        let (directories, health) = (&mut self.directories, &self.health);
        if self
            .sessions
            .answer(cx, secondary, directories, health, link, hello)
        {
            self.wait_state.note_other_leads();
            self.last_primary.note_other_leads();
            tracing::info!(module = %cx.module, from, "responded to the primary's stream");
        }
    }

    fn on_script_end(&mut self, end: &ScriptEnd) {
        if self.installed.supervision().defers(end) {
            return;
        }
        if self.installed.supervision().on_script_end(end) {
            self.pause(STEP_RETRY);
        }
        let stage = match end {
            ScriptEnd::Started => {
                self.tell_started();
                self.installed
                    .copy
                    .outermost()
                    .for_each(|it| it.set_starting(false));
                Stage::Serving
            }
            ScriptEnd::Stopped => Stage::Reachable,
            ScriptEnd::StartFailed(_)
            | ScriptEnd::Changed
            | ScriptEnd::Died
            | ScriptEnd::Elsewhere(_) => return,
        };
        if let Role::Primary(primary) = &mut self.role {
            primary.set_stage(stage);
        }
    }
}
