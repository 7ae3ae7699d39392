//! This server as secondary of a module: follows the primary's sessions, and shows the directory read-only.

mod backup;
pub(crate) mod compare;
pub mod session;
mod snapshot;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;

use crate::Alone;
use crate::Copy;
use crate::Epoch;
use crate::Gate;
use crate::copy::{OnFound, UseId};
use crate::fs::{Fs, MountAccess};
use crate::mount::fuse::Answer;
use crate::mount::{Mount, MountEnd, MountError, RetainedMount, THREADS_DEFAULT, UnmountError};
use crate::secondary::session::{
    AcceptError, ApplySession, EndCause, OnReceipt, SessionFigures, SessionOptions,
};
use crate::stream::link::Link;
use crate::stream::wire::{Hello, RefusalReason, Start};

pub use backup::{BackupSource, Frozen};

/// How long readers of the directory may take to leave before they are cut off.
const READERS_LEAVE_WITHIN: Duration = Duration::from_millis(200);

/// How long a planned stop waits for its checkpoint.
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(2);

/// Events that the node must handle.
#[derive(Debug)]
pub enum SecondaryEvent {
    /// Nothing more will be applied in this session. After `EndCause::NotApplied` this copy is not in sync any more: it
    /// may lack acknowledged changes. Sent before [`Secondary::stop`] returns.
    SessionEnded {
        /// The session.
        session: u64,
        /// Why.
        cause: EndCause,
    },
    /// The read-only mount met a failure of this server's disk.
    LocalDiskFailed {
        /// The system call.
        operation: &'static str,
        /// As in `errno(3)`.
        errno: i32,
    },
    /// Somebody else took the read-only mount off, or mounted something over it. Writes to the bare directory then
    /// change this copy alone.
    MountLost,
}

/// Called from a thread of the session; must not block, nor call back into [`Secondary`].
pub type SecondaryEventSink = Box<dyn Fn(SecondaryEvent) + Send + Sync>;

/// Why a server could not become secondary.
#[derive(Debug, thiserror::Error)]
pub enum SecondaryStartError {
    /// The real directory cannot be looked at.
    #[error("inspect the copy: {0}")]
    Directory(Errno),
    /// The directory cannot be mounted over.
    #[error("mount the directory read-only")]
    Mount(#[from] MountError),
    /// The system gives no thread.
    #[error("watch the mount")]
    Watch(#[source] std::io::Error),
}

/// A secondary that runs.
pub struct Secondary {
    copy: Arc<Copy>,
    use_id: UseId,
    events: Arc<SecondaryEventSink>,
    mount: Option<Mount>,
    readers: std::sync::Weak<Fs<Answer>>,
    is_mount_lost: Arc<AtomicBool>,
    on_receipt: Arc<OnReceipt>,
    running: Arc<Mutex<FollowingState>>,
}

#[derive(Default)]
struct FollowingState {
    session: Option<Followed>,
    /// Figures of the last session that ended.
    last: SessionFigures,
    /// No session begins while a backup holds this.
    pause: std::sync::Weak<()>,
}

/// A session, and the primary that opened it.
struct Followed {
    epoch: Epoch,
    primary: u64,
    session: ApplySession,
}

/// How far a secondary has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SecondaryProgress {
    /// The session that runs, if any.
    pub session: Option<u64>,
    /// The figures of that session, or of the last one.
    pub applied: SessionFigures,
}

impl Secondary {
    /// Mounts the directory read-only and waits for a primary.
    ///
    /// # Errors
    /// See [`SecondaryStartError`]; nothing is mounted then.
    pub fn start(
        copy: Arc<Copy>,
        events: SecondaryEventSink,
    ) -> Result<Secondary, SecondaryStartError> {
        let events = Arc::new(events);
        let on_fault = {
            let (events, copy) = (events.clone(), Arc::clone(&copy));
            Box::new(move |fault: crate::fs::DiskFault| {
                copy.note_disk_failure(fault.errno);
                let errno = fault.errno.raw_os_error();
                events(SecondaryEvent::LocalDiskFailed {
                    operation: fault.operation,
                    errno,
                });
            })
        };
        let gate = Arc::new(Gate::open_forever());
        let fs = Fs::new(
            &copy,
            MountAccess::ReadOnly,
            gate,
            Arc::new(Alone),
            on_fault,
        );
        let fs = Arc::new(fs.map_err(SecondaryStartError::Directory)?);
        let readers = Arc::downgrade(&fs);
        let mut mount =
            Mount::start(fs, copy.mount_point(), THREADS_DEFAULT)?.with_nested(&copy.inner)?;
        let use_id = copy.begin_use(false);
        let is_mount_lost = Arc::new(AtomicBool::new(false));
        let (lost, told) = (Arc::clone(&is_mount_lost), events.clone());
        let unguarded = Arc::clone(&copy);
        let watched = mount.watch(Box::new(move || {
            lost.store(true, Ordering::Release);
            unguarded.end_use(use_id);
            told(SecondaryEvent::MountLost);
            unguarded.note_lost_mount();
        }));
        if let Err(error) = watched {
            // Nobody has read anything yet.
            let _ = mount.stop(MountEnd::Abort);
            copy.end_use(use_id);
            return Err(SecondaryStartError::Watch(error));
        }
        Ok(Secondary {
            copy,
            use_id,
            events,
            mount: Some(mount),
            readers,
            is_mount_lost,
            on_receipt: Arc::default(),
            running: Arc::default(),
        })
    }

    /// Begins a session with the primary that greeted, or goes on with one over another link. An older session that
    /// runs is finished first. `diverged_since`: the epoch of the force that left this copy behind, if one did; content
    /// that only this copy has is set aside then.
    ///
    /// # Errors
    /// See [`AcceptError`]; the primary was notified.
    pub fn accept(
        &self,
        link: Link,
        hello: &Hello,
        diverged_since: Option<Epoch>,
    ) -> Result<(), AcceptError> {
        let mut running = self.running.lock();
        let persisted = self.copy.epoch();
        if hello.epoch < persisted {
            // A primary of the past must not even end the session that runs.
            link.refuse(RefusalReason::StaleEpoch { persisted })?;
            return Err(AcceptError::StaleEpoch {
                given: hello.epoch,
                persisted,
            });
        }
        if let Start::Resume { received } = hello.start {
            return running.resume(link, hello, received);
        }
        if running.pause.strong_count() > 0 {
            link.refuse(RefusalReason::NotSecondary)?;
            return Err(AcceptError::Paused);
        }
        if let Some(session) = running.newer_than(hello) {
            link.refuse(RefusalReason::Busy { session })?;
            return Err(AcceptError::Busy { session });
        }
        if self.copy.journal.standing_still().is_none() {
            link.refuse(RefusalReason::NotSecondary)?;
            return Err(AcceptError::FormerWrite);
        }
        running.finish();
        // Whoever has opened files for a promotion may have read them while this copy was behind (R25).
        self.mount
            .iter()
            .for_each(|it| it.fs().set_expects_promotion(false));
        // The threads of the session before have ended, so they report no more failures of the disk.
        if hello.start == Start::Compare {
            self.copy.begin_rewriting();
        }
        let (events, id) = (self.events.clone(), hello.session);
        self.copy
            .unmarked
            .on_found(self.closing(id), hello.start == Start::Compare);
        let on_end =
            Box::new(move |cause| events(SecondaryEvent::SessionEnded { session: id, cause }));
        let options = SessionOptions {
            is_resync: hello.start == Start::Compare,
            diverged_since,
            on_receipt: self.on_receipt.clone(),
            readers: self.readers.clone(),
            workers: self.copy.tuning().get().workers,
        };
        let session = ApplySession::accept(self.copy.clone(), link, hello, options, on_end)?;
        tracing::info!(
            module = self.copy.module(),
            session = id,
            epoch = hello.epoch.0,
            "following the primary"
        );
        running.session = Some(Followed {
            epoch: hello.epoch,
            primary: hello.from,
            session,
        });
        Ok(())
    }

    /// Closes session `id` from a thread of its own, because whoever has the lock may be waiting for the thread that found the change.
    fn closing(&self, id: u64) -> OnFound {
        let running = Arc::downgrade(&self.running);
        let close = move || {
            if let Some(running) = running.upgrade()
                && let Some(followed) = &running.lock().session
                && followed.session.id() == id
            {
                tracing::warn!(
                    "this copy was changed while it was not mounted: it does not count until it has been compared"
                );
                followed.session.close();
            }
        };
        OnFound(Box::new(move || drop(std::thread::spawn(close))))
    }

    /// Closes the session, because this copy must not count. Nothing is applied or acknowledged until another session
    /// begins.
    pub fn end_session(&self) {
        if let Some(followed) = &self.running.lock().session {
            followed.session.close();
        }
    }

    /// Ends a session that is older than the one that greets, and waits until nothing of it is applied any more.
    pub(crate) fn finish_before(&self, hello: &Hello) {
        let mut running = self.running.lock();
        if hello.epoch >= self.copy.epoch() && running.newer_than(hello).is_none() {
            running.finish();
        }
    }

    /// True when somebody else has ended the read-only mount: this copy has to be compared before it counts again.
    pub fn has_lost_mount(&self) -> bool {
        let has_ended = self.mount.as_ref().is_some_and(Mount::has_ended);
        has_ended || self.is_mount_lost.load(Ordering::Acquire)
    }

    /// Notes that this copy is whole, so that nothing is set aside any more. Does nothing when the session is over:
    /// somebody may have asked since then to set aside what this copy has.
    pub fn set_whole(&self) {
        let running = self.running.lock();
        if let Some(followed) = &running.session
            && !followed.session.is_over()
        {
            followed.session.set_whole();
            self.copy.set_equal();
        }
    }

    /// The record of this epoch ties this server's right to lead to its run: changes of a primary at this epoch or an earlier one are
    /// acknowledged on receipt, also in the session that runs. `None`: all are acknowledged when they are applied, from now on.
    pub fn acknowledge_on_receipt(&self, through: Option<Epoch>) {
        self.on_receipt.allow_through(through);
    }

    /// Prepares a planned stop: after a checkpoint, coming back costs only what is changed from now on.
    pub fn take_leave(&self) {
        let has_checkpoint = !self.copy.journal.checkpoints().is_empty();
        if let Some(followed) = &self.running.lock().session
            && self.copy.tuning().get().keeps_journal
            && (has_checkpoint || self.copy.was_equal())
        {
            followed.session.ask_for_checkpoint(CHECKPOINT_WITHIN);
        }
    }

    /// True while a backup keeps sessions from beginning.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.running.lock().pause.strong_count() > 0
    }

    /// Makes the directory appear writable without changing the copy, or undoes that.
    pub fn set_overlay(&self, is_wanted: bool) -> std::io::Result<()> {
        match is_wanted {
            true => crate::mount::overlay::mount(&self.copy),
            false => crate::mount::detach_overlay(self.copy.outermost()),
        }
    }

    pub(crate) fn is_nested(&self) -> bool {
        self.copy.is_nested()
    }

    /// The session and its figures so far.
    pub fn progress(&self) -> SecondaryProgress {
        let running = self.running.lock();
        match &running.session {
            Some(Followed { session, .. }) => SecondaryProgress {
                session: (!session.is_over()).then(|| session.id()),
                applied: session.applied(),
            },
            None => SecondaryProgress {
                session: None,
                applied: running.last,
            },
        }
    }

    /// Lets files be opened for writing until the next session, so that they can stay open during a promotion.
    pub(crate) fn expect_promotion(&self) -> std::io::Result<()> {
        self.mount.iter().try_for_each(Mount::expect_promotion)
    }

    /// As [`Secondary::stop`], but keeps a mount that can be promoted in place.
    pub(crate) fn retain_mount(mut self) -> Option<RetainedMount> {
        self.running.lock().finish();
        // The kernel negotiates `writeback` only when it mounts.
        let is_usable = !self.has_lost_mount()
            && !self.is_nested()
            && self.copy.tuning().get().cache != crate::CacheMode::WriteBack;
        let mount = self
            .mount
            .take_if(|it| is_usable && it.prepare_promotion())?;
        self.copy.end_use(self.use_id);
        Some(mount.retain())
    }

    /// Ends the session, applies what had arrived whole, and unmounts. Afterwards the copy may become primary, and nothing
    /// of the old session will touch it or be acknowledged.
    ///
    /// # Errors
    /// The mount could not be taken off; the session is over all the same.
    pub fn stop(mut self) -> Result<(), UnmountError> {
        self.end()
    }

    fn end(&mut self) -> Result<(), UnmountError> {
        self.running.lock().finish();
        let Some(mount) = self.mount.take() else {
            return Ok(());
        };
        // Nothing is applied any more, and the mount is about to go.
        self.copy.end_use(self.use_id);
        // After a failure the mount is aborted.
        let _ = self.set_overlay(false);
        self.copy.preserve_volumes();
        unmount(mount)
    }
}

impl Drop for Secondary {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "could not remove the read-only mount"
            );
        }
    }
}

impl FollowingState {
    /// The session that runs, when it is not older than the one that greets.
    fn newer_than(&self, hello: &Hello) -> Option<u64> {
        let Followed { epoch, session, .. } = self.session.as_ref()?;
        let is_newer = (*epoch, session.id()) >= (hello.epoch, hello.session);
        (is_newer && !session.is_over()).then(|| session.id())
    }

    fn resume(&self, link: Link, hello: &Hello, received: u64) -> Result<(), AcceptError> {
        let is_meant = |followed: &&Followed| {
            let Followed {
                primary, session, ..
            } = followed;
            (*primary, session.id()) == (hello.from, hello.session) && !session.is_over()
        };
        match self.session.as_ref().filter(is_meant) {
            Some(followed) => followed.session.resume(link, hello.epoch, received),
            None => {
                link.refuse(RefusalReason::UnknownSession)?;
                Err(AcceptError::NotRunning {
                    session: hello.session,
                })
            }
        }
    }

    fn finish(&mut self) {
        if let Some(followed) = self.session.take() {
            self.last = followed.session.finish();
        }
    }
}

/// Readers must never delay a promotion: a reader that does not leave is cut off.
fn unmount(mount: Mount) -> Result<(), UnmountError> {
    match mount.stop(MountEnd::Clean(READERS_LEAVE_WITHIN)) {
        Ok(()) => Ok(()),
        Err((_, mount)) => mount.stop(MountEnd::Abort).map_err(|(error, _)| error),
    }
}
