//! This server as primary of a module: the mounted file system, the replication it ships to, and the resync of a
//! secondary that comes (back).

pub mod acknowledgement;
mod dialogue;
mod journaling;
mod outcome;
pub mod replicator;
pub mod resync;
mod sweeper;
pub mod verify;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::outcome::{
    DrainError, PrimaryEvent, PrimaryEventSink, PrimaryStartError, RecordError, StopError,
};

use crate::Aside;
use crate::Copy;
use crate::Epoch;
use crate::Gate;
use crate::copy::{OnFound, UseId};
use crate::fs::shipping::{Shipping, Ticket};
use crate::fs::{DiskFault, Fs, MountAccess};
use crate::mount::fuse::Answer;
use crate::mount::{self, Mount, RetainedMount, THREADS_DEFAULT, UnmountError};
use crate::primary::dialogue::Dialogue;
use crate::primary::journaling::Journaling;
use crate::primary::replicator::{
    AdditionHold, AttachError, Replicator, ReplicatorEvent, WaitError,
};
use crate::primary::resync::source::{ResyncOutcome, ResyncSource};
use crate::primary::resync::{Progress, ResyncListener};
use crate::primary::sweeper::{Sweeper, join_within};
use crate::stream::link::Link;
use crate::stream::stats::ReplicationStats;
use crate::stream::wire::{Hello, Start};

/// Why a session is abandoned when this copy shows a change that did not pass the mount, and that its resync has not compared.
pub const CHANGED_IN_SWITCHOVER: &str =
    "the copy of the primary was changed while it was not mounted";

/// How long processes may take to leave the directory before a clean unmount becomes an abort.
pub const USERS_LEAVE_WITHIN: Duration = Duration::from_secs(5);

/// The time within which changes made after the drain must be on both disks at a clean unmount.
const SETTLE_WITHIN: Duration = Duration::from_secs(10);

/// How long a clean end waits for its checkpoint. Both copies are on their disks by then.
const CHECKPOINT_WITHIN: Duration = Duration::from_millis(500);

/// How long an abort waits for each of its threads. They change no file of the copy, and may wait for the lock of a write that hangs.
const THREAD_ABORTS_WITHIN: Duration = Duration::from_millis(200);

/// How a primary can be tuned.
#[derive(Clone, Copy, Debug)]
pub struct PrimaryOptions {
    /// Threads that read requests of the kernel.
    pub threads: usize,
}

impl Default for PrimaryOptions {
    fn default() -> Self {
        PrimaryOptions {
            threads: THREADS_DEFAULT,
        }
    }
}

/// How a primary ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unmount {
    /// The application has stopped. Other processes get a few seconds to leave the directory.
    Clean,
    /// At once; every request fails.
    Abort,
}

/// A primary that runs.
pub struct Primary {
    copy: Arc<Copy>,
    use_id: UseId,
    gate: Arc<Gate>,
    fs: Arc<Fs<Answer>>,
    replicator: Arc<Replicator<Answer>>,
    events: Arc<PrimaryEventSink>,
    mount: Mutex<Option<Mount>>,
    /// The barrier up to which the last drain made both copies equal.
    drained_to: Mutex<Ticket>,
    is_confirmed: AtomicBool,
    resync: Mutex<Option<Resync>>,
    /// The dialogue of the last session.
    dialogue: Mutex<Arc<Dialogue>>,
    /// The last resync, for [`Primary::progress`]. Its lock is never held across network or disk.
    shown: Mutex<Option<Arc<ResyncSource<Answer>>>>,
    sweeper: Sweeper,
}

/// The last resync that was begun.
struct Resync {
    thread: JoinHandle<()>,
}

impl Primary {
    /// Makes the epoch durable, then mounts the directory read-write. Requests are served while `gate` is open.
    /// `counts_peer`: the committed record names a peer in the in-sync set, or an addition that may have been proposed
    /// does. Then nothing is acknowledged before the peer is attached or a record without it was set.
    ///
    /// # Errors
    /// See [`PrimaryStartError`]; nothing is mounted then.
    pub fn start(
        copy: Arc<Copy>,
        epoch: Epoch,
        counts_peer: bool,
        gate: Arc<Gate>,
        events: PrimaryEventSink,
        options: PrimaryOptions,
    ) -> Result<Primary, PrimaryStartError> {
        Primary::start_on(None, copy, epoch, counts_peer, gate, events, options)
    }

    /// The same, on the mount of the former secondary if that was `retained`.
    pub(crate) fn start_on(
        retained: Option<RetainedMount>,
        copy: Arc<Copy>,
        epoch: Epoch,
        counts_peer: bool,
        gate: Arc<Gate>,
        events: PrimaryEventSink,
        options: PrimaryOptions,
    ) -> Result<Primary, PrimaryStartError> {
        if copy.journal.standing_still().is_none() {
            return Err(PrimaryStartError::FormerWrite);
        }
        copy.persist_epoch(epoch)?;
        let events = Arc::new(events);
        let replicator = Replicator::start(
            epoch,
            counts_peer,
            Arc::clone(&gate),
            session_events(&events),
            copy.tuning(),
        );
        let replicator = Arc::new(replicator.map_err(PrimaryStartError::Thread)?);
        let shipping: Arc<dyn Shipping<Answer>> = Arc::clone(&replicator) as _;
        let on_fault = disk_events(&events, &copy);
        let fs = match retained.as_ref().and_then(RetainedMount::fs) {
            Some(fs) => {
                fs.promote(&copy, Arc::clone(&gate), shipping, on_fault);
                fs
            }
            None => Arc::new(
                Fs::new(
                    &copy,
                    MountAccess::ReadWrite,
                    Arc::clone(&gate),
                    shipping,
                    on_fault,
                )
                .map_err(PrimaryStartError::Directory)?,
            ),
        };
        let sweeper = Sweeper::start(Arc::clone(&fs), Arc::clone(&copy), Arc::clone(&replicator))
            .map_err(PrimaryStartError::Thread)?;
        let mut mount = match retained.and_then(RetainedMount::into_mount) {
            Some(mount) => mount,
            None => Mount::start(Arc::clone(&fs), copy.mount_point(), options.threads)?
                .with_nested(&copy.inner)?,
        };
        let use_id = copy.begin_use(true);
        let watched = mount.watch(on_mount_lost(&copy, use_id, &gate, &replicator, &events));
        if let Err(error) = watched {
            // Nothing was served yet.
            let _ = mount.stop(mount::MountEnd::Abort);
            copy.end_use(use_id);
            return Err(PrimaryStartError::Thread(error));
        }
        tracing::info!(
            module = copy.module(),
            epoch = epoch.0,
            counts_peer,
            "serving as primary"
        );
        let (mount, resync) = (Mutex::new(Some(mount)), Mutex::default());
        Ok(Primary {
            copy,
            use_id,
            gate,
            fs,
            replicator,
            events,
            mount,
            drained_to: Mutex::new(Ticket::NotShipped),
            is_confirmed: AtomicBool::new(false),
            resync,
            dialogue: Mutex::default(),
            shown: Mutex::default(),
            sweeper,
        })
    }

    /// Begins a session with the copy at the other end of `link`: every change is shipped from now on. Unless the copies
    /// are identical (`Start::Identical`), the tree is compared in the background, and `Resynced` follows.
    ///
    /// # Errors
    /// See [`AttachError`]; no session began.
    pub fn attach(&self, link: Link, hello: Hello) -> Result<(), AttachError> {
        let mut resync = self.resync.lock();
        let is_identical = hello.start == Start::Identical;
        self.copy
            .unmarked
            .on_found(self.abandoning(hello.session), !is_identical);
        if is_identical {
            let journaling = self.begin_session(link, &hello, Dialogue::default())?;
            journaling.start_checkpoints(self.copy.journal.checkpoints().len() != 1);
            return Ok(());
        }
        let source = ResyncSource::new(Arc::clone(&self.fs), Arc::clone(&self.copy), hello.session);
        let dialogue = Dialogue::with_resync(Arc::clone(&source) as Arc<dyn ResyncListener>);
        let journaling = self.begin_session(link, &hello, dialogue)?;
        // The session of the previous resync is over, so that resync is about to end.
        if let Some(before) = resync.take() {
            before.end();
        }
        let thread = self
            .run_resync(Arc::clone(&source), journaling)
            .map_err(|error| {
                self.replicator.end_session();
                AttachError::Thread(error)
            })?;
        *self.shown.lock() = Some(source);
        *resync = Some(Resync { thread });
        Ok(())
    }

    fn abandoning(&self, session: u64) -> OnFound {
        let replicator = Arc::downgrade(&self.replicator);
        OnFound(Box::new(move || {
            if let Some(replicator) = replicator.upgrade() {
                tracing::warn!("{CHANGED_IN_SWITCHOVER}: the copies are compared");
                replicator.abandon(session, CHANGED_IN_SWITCHOVER);
            }
        }))
    }

    fn begin_session(
        &self,
        link: Link,
        hello: &Hello,
        dialogue: Dialogue,
    ) -> Result<Arc<Journaling<Answer>>, AttachError> {
        let dialogue = Arc::new(dialogue);
        self.replicator
            .attach(link, hello, Arc::clone(&dialogue) as _)?;
        self.fs.allow_unbinding(hello.session);
        *self.dialogue.lock() = Arc::clone(&dialogue);
        Ok(Arc::new(Journaling {
            copy: Arc::clone(&self.copy),
            fs: Arc::clone(&self.fs),
            replicator: Arc::clone(&self.replicator),
            dialogue,
            session: hello.session,
            resume_point: Mutex::default(),
            has_refused: AtomicBool::new(false),
        }))
    }

    /// Makes a checkpoint now if the copies are in sync, and waits for it.
    pub(crate) fn checkpoint(&self, patience: Duration) {
        let dialogue = Arc::clone(&self.dialogue.lock());
        dialogue.ask_for_checkpoint(patience);
    }

    pub(crate) fn is_checkpointing(&self) -> bool {
        self.dialogue.lock().is_checkpointing()
    }

    pub(crate) fn serves(&self, copy: &Arc<Copy>) -> bool {
        Arc::ptr_eq(&self.copy, copy)
    }

    pub(crate) fn is_nested(&self) -> bool {
        self.copy.is_nested()
    }

    /// Ends the running session, if any; `SessionLost` follows.
    pub fn end_session(&self) {
        self.replicator.end_session();
    }

    /// True when this session runs and nothing was heard on its link for a while.
    pub fn is_quiet(&self, session: u64) -> bool {
        self.replicator.is_quiet(session)
    }

    /// Goes on with the running session over `link`, because the link in use is silent.
    ///
    /// # Errors
    /// See `Replicator::resume`.
    pub fn resume(&self, link: Link, hello: Hello) -> Result<(), AttachError> {
        self.replicator.resume(link, hello)
    }

    fn run_resync(
        &self,
        source: Arc<ResyncSource<Answer>>,
        journaling: Arc<Journaling<Answer>>,
    ) -> io::Result<JoinHandle<()>> {
        let session = journaling.session;
        let (replicator, events) = (Arc::clone(&self.replicator), Arc::clone(&self.events));
        std::thread::Builder::new()
            .name("mirror-resync".into())
            .spawn(move || match source.run(&journaling) {
                ResyncOutcome::Complete {
                    bytes_total,
                    bytes_sent,
                    took,
                } => {
                    replicator.set_resynced(session);
                    journaling.start_checkpoints(true);
                    events(PrimaryEvent::Resynced {
                        session,
                        bytes_total,
                        bytes_sent,
                        took,
                    });
                }
                ResyncOutcome::SessionOver => {
                    tracing::info!(session, "the resync stopped because its session was closed")
                }
            })
    }

    /// From now on requests are acknowledged only with the peer, because its addition may be committed before we hear
    /// of it (R6). Returns once the peer has applied everything before; only then may the addition be proposed (R10).
    ///
    /// # Errors
    /// The addition must not be proposed; requests are answered as before the call.
    pub fn hold_for_addition(&self, patience: Duration) -> Result<AdditionHold, WaitError> {
        let session = self.replicator.session();
        if session != 0 {
            // The peer may only have received what it acknowledged. It may also have restarted unnoticed while nothing
            // was in flight, and then its earlier acknowledgements prove nothing. Its start makes a new record, and
            // this barrier is sent under the record in force.
            self.fs.ship_barrier(session);
        }
        self.replicator.hold_for_addition(patience)
    }

    /// Undoes the hold, because the addition was not proposed and will not be. Requests are answered as before it.
    pub fn abandon_addition(&self, hold: AdditionHold) {
        self.replicator.abandon_addition(hold);
    }

    /// Applies a committed record in which this server still is the primary; `counts_peer` is as in [`Primary::start`].
    ///
    /// # Errors
    /// See [`RecordError`]; the record before stays in force.
    pub fn set_record(&self, epoch: Epoch, counts_peer: bool) -> Result<(), RecordError> {
        self.copy.persist_epoch(epoch)?;
        Ok(self.replicator.set_record(epoch, counts_peer)?)
    }

    /// See [`Replicator::on_lone_write`].
    pub fn on_lone_write(&self, callback: replicator::OnLoneWrite) {
        self.replicator.on_lone_write(callback);
    }

    /// Notes that the secondary counts and that both copies are equal.
    pub fn set_equal(&self) {
        self.copy.set_equal();
    }

    /// The changes that were made to this copy by hand, and the files that were set aside from it.
    pub fn aside(&self) -> &Aside {
        self.copy.aside()
    }

    /// Ends every waiting and later request with an error, because this server is not the primary any more. Final.
    pub fn fence(&self) {
        self.gate.fence();
        self.replicator.fence();
    }

    /// Returns when both copies are equal and durable. The application has stopped before.
    ///
    /// # Errors
    /// See [`DrainError`].
    pub fn drain(&self, within: Duration) -> Result<(), DrainError> {
        let deadline = Instant::now() + within;
        if self.mount.lock().is_some() {
            mount::write_back(&self.fs, self.copy.mount_point(), within);
        }
        self.fs.sweep_times();
        let barrier = self.ship_barrier();
        self.sync()?;
        self.replicator
            .wait_idle(deadline.saturating_duration_since(Instant::now()))?;
        *self.drained_to.lock() = barrier;
        Ok(())
    }

    /// `NotShipped`: no session runs.
    fn ship_barrier(&self) -> Ticket {
        loop {
            let session = self.replicator.session();
            let ticket = match session {
                0 => Ticket::NotShipped,
                _ => self.fs.ship_barrier(session),
            };
            // Not shipped: that session has ended, and another may have begun.
            if session == 0 || ticket != Ticket::NotShipped {
                return ticket;
            }
        }
    }

    /// Drains again when anything was changed since the last drain, perhaps by a process outside the application. Does
    /// nothing when the secondary's copy does not count.
    fn settle(&self) -> Result<(), DrainError> {
        if !self.replicator.waits_for_peer() {
            return Ok(());
        }
        let drained_to = *self.drained_to.lock();
        if drained_to == Ticket::NotShipped || drained_to != self.replicator.last_change() {
            self.drain(SETTLE_WITHIN)?;
        }
        let is_confirmed = *self.drained_to.lock() != Ticket::NotShipped;
        self.is_confirmed.store(is_confirmed, Ordering::Release);
        Ok(())
    }

    /// True when a clean end left both copies equal and on both disks, as the secondary confirmed, and nothing was
    /// acknowledged later.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    /// True when the secondary has had a session with this primary.
    pub fn was_attached(&self) -> bool {
        self.replicator.was_attached()
    }

    /// Returns when everything that was ever applied to this copy is on its disk. A success after a failure means nothing.
    ///
    /// # Errors
    /// `Sync`, after the event `LocalDiskFailed`.
    pub fn sync(&self) -> Result<(), DrainError> {
        self.copy.sync().map_err(|errno| {
            (self.events)(PrimaryEvent::LocalDiskFailed {
                operation: "syncfs",
                errno: errno.raw_os_error(),
            });
            DrainError::Sync(errno)
        })
    }

    /// True when data that is read from this copy may not be on its disk.
    pub fn is_doubted(&self) -> bool {
        self.copy.is_doubted()
    }

    /// True when somebody else has ended the mount, so that this tenure serves nothing any more.
    pub fn has_lost_mount(&self) -> bool {
        let has_ended = self.mount.lock().as_ref().is_some_and(Mount::has_ended);
        has_ended || self.gate.is_fenced()
    }

    /// How far the last resync is, or was; all zero before the first.
    pub fn progress(&self) -> Progress {
        let shown = self.shown.lock().clone();
        shown.map(|source| source.progress()).unwrap_or_default()
    }

    /// Figures of the running session, or of the last one.
    pub fn stats(&self) -> ReplicationStats {
        ReplicationStats {
            cache: self.fs.cache(),
            ..self.replicator.stats()
        }
    }

    /// Takes the mount off and ends the session. A clean end first makes the changes since the last drain equal on both
    /// copies.
    ///
    /// # Errors
    /// `Busy`: a process did not leave, and was cut off. `Io`: the mount is dead, but the system kept it. `NotDrained`:
    /// if the secondary restarts, it may lack changes that it has acknowledged on receipt.
    pub fn stop(&self, how: Unmount) -> Result<(), StopError> {
        let mount = self.mount.lock().take();
        let unmounted = match mount {
            Some(mount) => self.unmount(mount, how),
            None => Ok(()),
        };
        self.copy.end_use(self.use_id);
        let patience = match how {
            Unmount::Clean => SETTLE_WITHIN,
            Unmount::Abort => THREAD_ABORTS_WITHIN,
        };
        self.sweeper.stop(patience);
        // An attempt to attach may be under way. Nothing would end a session that began after this.
        self.replicator.fence();
        // That attempt holds the lock while it waits for the resync before.
        let resync = self.resync.try_lock_for(patience);
        if let Some(resync) = resync.and_then(|mut resync| resync.take()) {
            join_within(resync.thread, patience);
        }
        unmounted
    }

    fn unmount(&self, mount: Mount, how: Unmount) -> Result<(), StopError> {
        match how {
            Unmount::Clean => self.copy.preserve_volumes(),
            Unmount::Abort => self.copy.abandon_volumes(),
        }
        match how {
            Unmount::Clean => match mount.stop(mount::MountEnd::Clean(USERS_LEAVE_WITHIN)) {
                Ok(()) => {
                    self.settle()?;
                    if !self.copy.journal.is_clean() {
                        self.checkpoint(CHECKPOINT_WITHIN);
                    }
                    self.copy.journal.save_fine_marks();
                    Ok(())
                }
                Err((error, mount)) => {
                    mount::write_back(&self.fs, self.copy.mount_point(), SETTLE_WITHIN);
                    // Nothing is acknowledged any more, and everything acknowledged before is shipped.
                    self.gate.fence();
                    let (settled, aborted) = (self.settle(), self.abort(*mount));
                    settled?;
                    aborted?;
                    Err(error.into())
                }
            },
            Unmount::Abort => Ok(self.abort(mount)?),
        }
    }

    /// Nothing may be acknowledged on the way down, and no thread of the mount may be left waiting.
    fn abort(&self, mount: Mount) -> Result<(), UnmountError> {
        self.fence();
        mount.forget_pages();
        mount
            .stop(mount::MountEnd::Abort)
            .map_err(|(error, _)| error)
    }
}

impl Drop for Primary {
    fn drop(&mut self) {
        if let Err(error) = self.stop(Unmount::Abort) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "could not unmount the directory"
            );
        }
    }
}

impl std::fmt::Debug for Primary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Primary")
            .field("module", &self.copy.module())
            .field("fs", &self.fs)
            .finish_non_exhaustive()
    }
}

impl Resync {
    /// Waits for the thread, which ends because its session is over.
    fn end(self) {
        if self.thread.join().is_err() {
            tracing::error!("the resync panicked");
        }
    }
}

fn session_events(events: &Arc<PrimaryEventSink>) -> crate::primary::replicator::EventSink {
    let events = Arc::clone(events);
    Box::new(move |event| match event {
        ReplicatorEvent::SessionLost { session, cause } => {
            events(PrimaryEvent::SessionLost { session, cause })
        }
        ReplicatorEvent::LinkQuiet { session } => events(PrimaryEvent::LinkQuiet { session }),
    })
}

fn disk_events(events: &Arc<PrimaryEventSink>, copy: &Arc<Copy>) -> crate::fs::OnFault {
    let (events, copy) = (Arc::clone(events), Arc::clone(copy));
    Box::new(move |DiskFault { operation, errno }| {
        copy.note_disk_failure(errno);
        let errno = errno.raw_os_error();
        events(PrimaryEvent::LocalDiskFailed { operation, errno });
    })
}

fn on_mount_lost(
    copy: &Arc<Copy>,
    use_id: UseId,
    gate: &Arc<Gate>,
    replicator: &Arc<Replicator<Answer>>,
    events: &Arc<PrimaryEventSink>,
) -> mount::OnLost {
    let (copy, gate, replicator, events) = (
        Arc::clone(copy),
        Arc::clone(gate),
        Arc::clone(replicator),
        Arc::clone(events),
    );
    Box::new(move || {
        gate.fence();
        copy.end_use(use_id);
        replicator.fence();
        events(PrimaryEvent::MountLost);
        copy.note_lost_mount();
    })
}
