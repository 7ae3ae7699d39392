//! The primary's side of replication: ships changes, and answers requests when every copy that must have them does.
//!
//! One mutex guards the decision core, the window of unacknowledged changes and the session; it is never held over I/O or
//! while a request is answered. Threads: per session one that reads (`acks`) and one that keeps the link from looking
//! dead (`pulse`); one for the replicator's life that answers what became due while the gate was closed.

mod delivery;
mod lone_writes;
mod outcome;
mod resuming;
mod session;
mod shipping;
mod slowness;
mod window;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

pub use self::lone_writes::OnLoneWrite;
pub use self::outcome::{
    AttachError, EventSink, LossCause, ReplicatorEvent, StaleRecord, WaitError,
};
pub use self::window::NotInFlight;

use self::delivery::Delivery;
use self::lone_writes::{LoneWriteReporter, Replicated};
use self::session::Session;
use self::window::Window;
use crate::Epoch;
use crate::fs::shipping::{Completion, Shipping, Ticket, Verdict};
use crate::primary::acknowledgement::{AckAction, AckEvent, Core, PeerRecord};
use crate::primary::resync::ResyncListener;
use crate::stream::change::Change;
use crate::stream::link::Link;
use crate::stream::notice::ToSecondary;
use crate::stream::stats::ReplicationStats;
use crate::stream::wire::{Hello, HelloReply, Message, Start, WireError};
use crate::stream::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_FRAMES_MAX};
use crate::{Gate, Tuning};

/// Bytes in flight during a resync. Writers wait for no acknowledgement then, so fast ones use all of it, and each round trip
/// of the resync waits behind them. Its own content, 4 MiB at a time, thus keeps about a third of a link that is full.
const IN_FLIGHT_RESYNC_BYTES_MAX: usize = 8 << 20;
/// A peer of whom nothing was heard for so long is lost.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(1);
/// A peer may take at least so long for a sync or a barrier, which may have much to write.
pub const ACKNOWLEDGE_SYNC_MAX: Duration = Duration::from_secs(600);
/// How long the peer may take to answer our greeting.
pub const GREETING_MAX: Duration = Duration::from_secs(5);
/// The same after a switchover. Writers wait meanwhile, and the record can drop the peer instead.
pub const GREETING_IN_SYNC_MAX: Duration = Duration::from_millis(800);

/// An addition that may be proposed now. A caller that does not propose it must abandon it.
#[derive(Debug)]
#[must_use = "requests wait for the peer until the addition is committed, refused or abandoned"]
pub struct AdditionHold {
    /// False when a hold stood before. Its addition may have been proposed, so this hold must not undo it.
    is_new: bool,
}

/// Ships what the file system changes. One per primary's tenure.
pub struct Replicator<C: Completion> {
    shared: Arc<ReplicatorShared<C>>,
    deliverer: Option<JoinHandle<()>>,
    lone_writes: Mutex<LoneWriteReporter>,
}

struct ReplicatorShared<C: Completion> {
    state: Mutex<ReplicationState<C>>,
    /// Something was acknowledged, or a session began or ended.
    changed: Condvar,
    /// Copies of facts in `state`, read without its lock.
    session: AtomicU64,
    binds_on_use: AtomicBool,
    /// The peer has refused a change for want of room, and no resync has ended since.
    is_peer_full: AtomicBool,
    delivery: Delivery<C>,
    events: EventSink,
    tuning: Arc<Tuning>,
}

struct ReplicationState<C> {
    core: Core,
    epoch: Epoch,
    running: Option<Arc<Session>>,
    is_attaching: bool,
    last_session: u64,
    /// Number of the last frame of that session other than `Forget` and `EpochChange`; zero before the first.
    last_change: u64,
    replicated: Replicated,
    window: Window<C>,
    /// Requests that wait for the record.
    stranded: Vec<C>,
    /// Threads in `reserve`, `wait_idle` and the like.
    waiters: usize,
    stats: ReplicationStats,
}

impl<C: Completion> Replicator<C> {
    /// Starts a primary at `epoch`. `counts_peer`: its record names the peer. Requests are answered while `gate` is
    /// open.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(
        epoch: Epoch,
        counts_peer: bool,
        gate: Arc<Gate>,
        events: EventSink,
        tuning: Arc<Tuning>,
    ) -> io::Result<Replicator<C>> {
        let state = ReplicationState {
            core: Core::new(counts_peer),
            epoch,
            running: None,
            is_attaching: false,
            last_session: 0,
            last_change: 0,
            replicated: Replicated::new(counts_peer),
            window: Window::new(),
            stranded: Vec::new(),
            waiters: 0,
            stats: ReplicationStats::default(),
        };
        let shared = Arc::new(ReplicatorShared {
            state: Mutex::new(state),
            changed: Condvar::new(),
            session: AtomicU64::new(0),
            binds_on_use: AtomicBool::new(false),
            is_peer_full: AtomicBool::new(false),
            delivery: Delivery::new(gate),
            events,
            tuning,
        });
        let deliverer = std::thread::Builder::new()
            .name("mirror-gate".into())
            .spawn({
                let shared = shared.clone();
                move || shared.delivery.run()
            })?;
        Ok(Replicator {
            shared,
            deliverer: Some(deliverer),
            lone_writes: Mutex::default(),
        })
    }

    /// Greets the secondary over `link` and begins a session: from now on changes are shipped. `listener` gets the
    /// answers of the secondary. Blocks for one round trip, at most `GREETING_MAX`.
    ///
    /// # Errors
    /// See [`AttachError`]; no session began.
    pub fn attach(
        &self,
        link: Link,
        hello: &Hello,
        listener: Arc<dyn ResyncListener>,
    ) -> Result<(), AttachError> {
        self.shared.begin_attaching(hello)?;
        let attached = self.shared.greet_and_begin(link, hello, listener);
        self.shared.state.lock().is_attaching = false;
        attached
    }

    /// The secondary now has everything that was changed here before and during `session` and not shipped: every
    /// object is bound, every block compared, and the barrier acknowledged.
    pub fn set_resynced(&self, session: u64) {
        self.shared.is_peer_full.store(false, Ordering::Release);
        self.shared.step(AckEvent::Resynced { session });
    }

    /// True when the peer has run out of room since the last resync ended.
    pub(crate) fn is_peer_full(&self) -> bool {
        self.shared.is_peer_full.load(Ordering::Acquire)
    }

    /// From now on requests wait for the peer as if it were in the in-sync set (R6). Returns once everything shipped
    /// before is acknowledged: only then may its addition be proposed (R10). Call it only after a resync and a barrier,
    /// because the acknowledgement of any other change may mean that the peer has only received it.
    ///
    /// # Errors
    /// The addition must not be proposed; requests are answered as before the call.
    pub fn hold_for_addition(&self, patience: Duration) -> Result<AdditionHold, WaitError> {
        let hold = AdditionHold {
            is_new: self.shared.state.lock().core.record() == PeerRecord::Alone,
        };
        self.shared.step(AckEvent::AdditionHeld);
        self.flush();
        match self.shared.wait_acknowledged(patience) {
            Ok(()) => Ok(hold),
            Err(error) => {
                self.abandon_addition(hold);
                Err(error)
            }
        }
    }

    /// Undoes the hold, because the addition was not proposed and will not be. Requests are answered as before it.
    pub fn abandon_addition(&self, hold: AdditionHold) {
        if hold.is_new {
            self.shared.step(AckEvent::AdditionAbandoned);
        }
    }

    /// A committed record was applied in which this server still is the primary.
    ///
    /// # Errors
    /// `StaleRecord`: nothing was changed.
    pub fn set_record(&self, epoch: Epoch, counts_peer: bool) -> Result<(), StaleRecord> {
        {
            let mut state = self.shared.state.lock();
            if epoch < state.epoch {
                return Err(StaleRecord {
                    given: epoch,
                    current: state.epoch,
                });
            }
            if epoch > state.epoch {
                state.set_epoch(epoch);
            }
        }
        self.track_record(epoch, counts_peer);
        self.shared.step(AckEvent::RecordSet { counts_peer });
        self.flush();
        Ok(())
    }

    /// Ends every waiting and later request with an error, because this server is not the primary any more. Final.
    pub fn fence(&self) {
        self.shared.step(AckEvent::Fenced);
        self.end_session();
    }

    /// Waits until the secondary has acknowledged everything shipped so far; at once when no session runs and the
    /// record counts on no secondary, or on one whose copy is as the switchover left it. If a barrier was shipped last,
    /// everything is applied then.
    ///
    /// # Errors
    /// `NoSession`: the record must drop the secondary first, or the session ended meanwhile. `TimedOut`.
    pub fn wait_idle(&self, patience: Duration) -> Result<(), WaitError> {
        {
            let state = self.shared.state.lock();
            if state.core.counts_on_memory_of_peer() {
                return Err(WaitError::NoSession);
            }
            if state.running.is_none() && state.stranded.is_empty() {
                return Ok(());
            }
        }
        self.flush();
        self.shared.wait_acknowledged(patience)
    }

    /// The last change of the tree, or barrier, that was shipped in the running session, or in the last one that ran.
    pub fn last_change(&self) -> Ticket {
        let state = self.shared.state.lock();
        match state.last_change {
            0 => Ticket::NotShipped,
            seq => Ticket::Shipped {
                session: state.last_session,
                seq,
            },
        }
    }

    /// True when a session runs, or has run.
    pub fn was_attached(&self) -> bool {
        self.shared.state.lock().last_session != 0
    }

    /// True when nothing is acknowledged without the peer, because the record names it or an addition may.
    pub fn waits_for_peer(&self) -> bool {
        self.shared.state.lock().core.waits_for_peer()
    }

    /// Ends the running session, if any; `SessionLost` follows with `Ended`.
    pub fn end_session(&self) {
        if let Some(session) = self.shared.running() {
            session.end(LossCause::Ended);
        }
    }

    /// Sends a notice after everything that was shipped. False unless this session runs.
    pub(crate) fn notify(&self, session: u64, notice: &ToSecondary) -> bool {
        self.session_numbered(session)
            .inspect(|running| running.outbox.notify(notice))
            .is_some()
    }

    fn session_numbered(&self, session: u64) -> Option<Arc<Session>> {
        self.shared
            .running()
            .filter(|running| running.id == session)
    }

    /// Figures of the running session, or of the last one.
    pub fn stats(&self) -> ReplicationStats {
        let mut state = self.shared.state.lock();
        let mut stats = state.stats.clone();
        stats.session = state.last_session;
        (stats.syncs, stats.sync_wait) = state.window.syncs();
        stats.frames_in_flight = state.window.frames();
        stats.bytes_in_flight = state.window.bytes_in_flight();
        if let Some(session) = &state.running {
            stats.bytes_sent = session.outbox.bytes_sent();
            stats.age_in_flight = state.window.backlog(Instant::now()).age;
        }
        stats
    }
}

impl<C: Completion> Drop for Replicator<C> {
    fn drop(&mut self) {
        let session = self.shared.running();
        if let Some(session) = &session {
            session.end(LossCause::Ended);
            session.join();
        }
        self.shared.delivery.stop();
        if let Some(deliverer) = self.deliverer.take() {
            // Ends within one look at the gate.
            let _ = deliverer.join();
        }
    }
}

impl<C: Completion> ReplicatorShared<C> {
    fn running(&self) -> Option<Arc<Session>> {
        self.state.lock().running.clone()
    }

    fn begin_attaching(&self, hello: &Hello) -> Result<(), AttachError> {
        let mut state = self.state.lock();
        if state.is_attaching || state.running.is_some() {
            let session = state.running.as_ref().map_or(0, |running| running.id);
            return Err(AttachError::Busy { session });
        }
        if hello.session <= state.last_session {
            return Err(AttachError::SessionNotNew {
                given: hello.session,
                last: state.last_session,
            });
        }
        state.check_hello(hello)?;
        if !state.core.may_begin() {
            return Err(AttachError::NotDropped);
        }
        state.is_attaching = true;
        Ok(())
    }

    fn greet_and_begin(
        self: &Arc<Self>,
        mut link: Link,
        hello: &Hello,
        listener: Arc<dyn ResyncListener>,
    ) -> Result<(), AttachError> {
        let in_sync = hello.start == Start::Identical;
        let patience = if in_sync {
            GREETING_IN_SYNC_MAX
        } else {
            GREETING_MAX
        };
        match link.greet(hello, patience)? {
            HelloReply::Accepted => {}
            reply @ HelloReply::Resumed { .. } => {
                let error: WireError = Message::HelloReply(reply).unexpected();
                return Err(AttachError::Link(error.into()));
            }
            HelloReply::Refused { reason } => return Err(AttachError::Refused(reason)),
        }
        let (session, receiver) = Session::new(link, hello, listener);
        let session = Arc::new(session);
        {
            let mut state = self.state.lock();
            state.check_hello(hello)?;
            state.core.on(AckEvent::Attached {
                session: hello.session,
                in_sync,
            });
            state.running = Some(session.clone());
            state.last_session = hello.session;
            state.last_change = 0;
            state.window = Window::new();
            state.stats = ReplicationStats::default();
            self.binds_on_use.store(in_sync, Ordering::Release);
            self.session.store(hello.session, Ordering::Release);
            self.changed.notify_all();
        }
        session.start_threads(self, receiver).map_err(|source| {
            session.end(LossCause::Ended);
            self.on_session_over(&session, LossCause::Ended);
            AttachError::Thread(source)
        })
    }

    /// Gives the event to the core and performs its action.
    fn step(&self, event: AckEvent) {
        self.step_locked(self.state.lock(), event);
    }

    fn step_locked(&self, mut state: MutexGuard<'_, ReplicationState<C>>, event: AckEvent) {
        self.changed.notify_all();
        let Some(action) = state.core.on(event) else {
            return;
        };
        let (due, verdict) = state.perform(action);
        drop(state);
        for completion in due {
            self.delivery.deliver(completion, verdict);
        }
        match action {
            AckAction::FenceAll => self.delivery.fence(),
            AckAction::Strand | AckAction::AnswerStranded | AckAction::AnswerAll => {}
        }
    }

    /// The reading thread of `session` has ended: nothing will be acknowledged any more.
    fn on_session_over(&self, session: &Session, cause: LossCause) {
        if let LossCause::Refused {
            errno: libc::ENOSPC | libc::EDQUOT,
            ..
        } = cause
        {
            self.is_peer_full.store(true, Ordering::Release);
        }
        let mut state = self.state.lock();
        state.stats.bytes_sent = session.outbox.bytes_sent();
        state.stats.is_peer_slow = false;
        state.running = None;
        self.session.store(0, Ordering::Release);
        self.binds_on_use.store(false, Ordering::Release);
        self.step_locked(
            state,
            AckEvent::SessionLost {
                session: session.id,
            },
        );
        session.listener.session_ended();
        (self.events)(ReplicatorEvent::SessionLost {
            session: session.id,
            cause,
        });
    }

    fn wait_acknowledged(&self, patience: Duration) -> Result<(), WaitError> {
        let deadline = Instant::now() + patience;
        let mut state = self.state.lock();
        let session = state.running.as_ref().ok_or(WaitError::NoSession)?.id;
        let last = state.window.next_seq() - 1;
        loop {
            let is_over = state
                .running
                .as_ref()
                .is_none_or(|running| running.id != session);
            if is_over || state.core.counts_on_memory_of_peer() {
                return Err(WaitError::NoSession);
            }
            if state.window.is_acked_through(last) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(WaitError::TimedOut { waited: patience });
            }
            state = self.wait_changed(state, Some(deadline));
        }
    }

    fn wait_changed<'s>(
        &self,
        mut state: MutexGuard<'s, ReplicationState<C>>,
        deadline: Option<Instant>,
    ) -> MutexGuard<'s, ReplicationState<C>> {
        state.waiters += 1;
        match deadline {
            Some(deadline) => drop(self.changed.wait_until(&mut state, deadline)),
            None => self.changed.wait(&mut state),
        }
        state.waiters -= 1;
        state
    }
}

impl<C> ReplicationState<C> {
    fn check_hello(&self, hello: &Hello) -> Result<(), AttachError> {
        if self.core.is_fenced() {
            return Err(AttachError::Fenced);
        }
        if hello.epoch != self.epoch {
            return Err(AttachError::StaleEpoch {
                given: hello.epoch,
                current: self.epoch,
            });
        }
        if hello.start == Start::Identical && !self.core.may_begin_in_sync() {
            return Err(AttachError::Diverged);
        }
        Ok(())
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        if self.core.holds_changes() {
            return false;
        }
        let bytes_max = match self.core.is_resyncing() {
            true => IN_FLIGHT_RESYNC_BYTES_MAX,
            false => IN_FLIGHT_BYTES_MAX,
        };
        self.running.is_none()
            || self.window.frames() == 0
            || (self.window.bytes_in_flight() + bytes <= bytes_max
                && self.window.frames() < IN_FLIGHT_FRAMES_MAX)
    }

    /// Appends to the running session's order.
    fn ship(&mut self, message: &Message<'_>) -> u64 {
        let Some(running) = &self.running else {
            unreachable!("shipped without a session")
        };
        let seq = self.window.next_seq();
        let bytes = running.outbox.append(seq, message);
        let is_barrier = matches!(
            message,
            Message::Change(Change::Barrier | Change::Sync { .. })
        );
        let is_talk = matches!(
            message,
            Message::Change(Change::Forget { .. } | Change::Unbind { .. }) | Message::EpochChange
        );
        if !is_talk {
            self.last_change = seq;
        }
        self.window.push(bytes, is_barrier, Instant::now());
        self.stats.frames_shipped += 1;
        seq
    }

    fn set_epoch(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        if let Some(running) = &self.running {
            running.outbox.set_epoch(epoch);
            self.ship(&Message::EpochChange);
        }
    }

    fn perform(&mut self, action: AckAction) -> (Vec<C>, Verdict) {
        match action {
            AckAction::Strand => {
                let ReplicationState {
                    window,
                    stranded,
                    core,
                    ..
                } = self;
                stranded.extend(window.take_waiting());
                let due = if core.waits_for_peer() {
                    Vec::new()
                } else {
                    std::mem::take(stranded)
                };
                (due, Verdict::Acknowledged)
            }
            AckAction::AnswerStranded => {
                (std::mem::take(&mut self.stranded), Verdict::Acknowledged)
            }
            AckAction::AnswerAll => (self.take_all(), Verdict::Acknowledged),
            AckAction::FenceAll => (self.take_all(), Verdict::Fenced),
        }
    }

    fn take_all(&mut self) -> Vec<C> {
        let mut all = std::mem::take(&mut self.stranded);
        all.extend(self.window.take_waiting());
        all
    }
}
