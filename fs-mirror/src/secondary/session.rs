//! The secondary's side of replication: receives a session and applies it to the directory.
//!
//! Changes of names and of directories are applied by the receiving thread in the order of the wire. Changes of one
//! file are applied in that file's order: in the receiving thread when nothing else waits, so that a single writer pays
//! no hand-over, else by workers. Every change is acknowledged once it is applied, or once it is received where
//! [`OnReceipt`] allows that; acknowledgements share frames and system calls. A change that cannot be applied is
//! refused, and the session is over (R11).

pub(crate) mod apply;
pub(crate) mod journaling;
pub(crate) mod object;
mod pool;
mod probing;
mod receiver;
mod renaming;
mod subject;
pub(crate) mod tracker;
pub(crate) mod tree;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

pub use crate::copy::apply_error::ApplyError;

use self::apply::{Counters, Files};
use self::receiver::{Receiver, SessionState};
use self::tree::ObjectTree;
use crate::Copy;
use crate::Epoch;
use crate::copy::EpochError;
use crate::copy::apply_error::during;
use crate::copy::aside::Keeper;
use crate::fs::Fs;
use crate::fs::room::{ReserveKeeper, Room};
use crate::mount::fuse::Answer;
use crate::stream::link::{Link, LinkError};
use crate::stream::wire::{Hello, HelloReply, Message, RefusalReason, WireError};

/// A primary of whom nothing was heard for so long is gone; it pings every 150 ms.
pub const PRIMARY_SILENCE_MAX: Duration = Duration::from_secs(3);

/// How a session is applied.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// Threads beside the receiving one.
    pub workers: usize,
    /// The session starts with a resync, which needs a proof before it destroys anything (R24).
    pub is_resync: bool,
    /// The epoch of the force that left this copy behind. Content that only this copy has is then set aside before it
    /// is changed.
    pub diverged_since: Option<Epoch>,
    /// Which changes may be acknowledged before they are applied; may change while the session runs.
    pub on_receipt: Arc<OnReceipt>,
    /// The file system of the read-only mount, which is notified of removed files.
    pub readers: Weak<Fs<Answer>>,
}

impl Default for SessionOptions {
    fn default() -> SessionOptions {
        SessionOptions {
            workers: crate::TuningValues::default().workers,
            diverged_since: None,
            is_resync: false,
            on_receipt: Arc::default(),
            readers: Weak::new(),
        }
    }
}

/// The last epoch whose changes may be acknowledged on receipt (R16). None at first.
///
/// This server may not have applied the record of a later epoch yet, and that record need not tie the right to lead to
/// this run. So a frame of a later epoch is acknowledged only when it is applied.
#[derive(Debug, Default)]
pub struct OnReceipt {
    /// The first epoch that is not allowed.
    end: AtomicU64,
}

impl OnReceipt {
    /// The committed record of this epoch ties this server's right to lead to its run; `None`: the newest one does not.
    pub fn allow_through(&self, epoch: Option<Epoch>) {
        let end = epoch.map_or(0, |epoch| epoch.0.saturating_add(1));
        self.end.store(end, Ordering::Release);
    }

    fn allows(&self, epoch: Epoch) -> bool {
        epoch.0 < self.end.load(Ordering::Acquire)
    }
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub enum EndCause {
    /// We ended it.
    #[error("the secondary closed the session")]
    Finished,
    /// The connection failed, or the primary broke the protocol.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// Nothing was heard of the primary.
    #[error("the primary sent nothing for {silent:?}")]
    Silent {
        /// For how long.
        silent: Duration,
    },
    /// A change could not be applied: this copy is not in sync any more, and may lack acknowledged changes.
    #[error("change {seq} could not be applied")]
    NotApplied {
        /// The change.
        seq: u64,
        /// Its file and attribute in words for operators, if it has any.
        subject: Option<String>,
        /// Why.
        #[source]
        error: ApplyError,
    },
    /// A new epoch could not be made durable.
    #[error("persist the epoch")]
    NotDurable(#[source] EpochError),
}

impl From<WireError> for EndCause {
    fn from(error: WireError) -> EndCause {
        EndCause::Link(error.into())
    }
}

/// Why a session did not begin. The primary was notified.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// A hung write may change this copy at any time, and the other copy would not follow.
    #[error("a write from this server's last time as primary still waits for the disk")]
    FormerWrite,
    /// A backup reads this copy.
    #[error("replication is paused for a backup")]
    Paused,
    /// This copy has followed a later primary.
    #[error("greeting of epoch {given}, this copy has seen {persisted}")]
    StaleEpoch {
        /// In the greeting.
        given: Epoch,
        /// Ours.
        persisted: Epoch,
    },
    /// A session that is as new runs.
    #[error("session {session} is running")]
    Busy {
        /// Its number.
        session: u64,
    },
    /// The epoch could not be made durable.
    #[error("persist the epoch")]
    NotDurable(#[source] EpochError),
    /// The session that the primary wants to go on with does not run.
    #[error("session {session} is not running")]
    NotRunning {
        /// Its number.
        session: u64,
    },
    /// The greeting names a directory that the module does not have here.
    #[error("the module has no directory number {0} on this server")]
    NoSuchDirectory(usize),
    /// No descriptor is left.
    #[error("open the copy")]
    Descriptor(#[source] io::Error),
    /// The directory cannot be read.
    #[error("open the copy")]
    Directory(#[source] ApplyError),
    /// The place for files that are set aside could not be made.
    #[error("create {place} for diverged files")]
    Aside {
        /// The directory.
        place: std::path::PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The connection failed.
    #[error("respond to the primary")]
    Link(#[from] LinkError),
    /// The system gives no thread.
    #[error("start a thread for the session")]
    Thread(#[source] io::Error),
}

/// The figures of a session so far.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct SessionFigures {
    /// Changes applied.
    pub changes: u64,
    /// Bytes of content written.
    pub bytes_written: u64,
    /// Blocks compared by digest.
    pub blocks_compared: u64,
    /// Those that differed and were asked for.
    pub blocks_different: u64,
}

/// A running session. Dropping it finishes it.
#[derive(Debug)]
pub struct ApplySession {
    id: u64,
    shared: Arc<SessionState>,
    counters: Arc<Counters>,
    threads: Vec<JoinHandle<()>>,
}

impl ApplySession {
    /// Checks and answers the greeting, and applies what follows to `copy`. `on_end` is called once, by a
    /// thread of the session, when nothing more will be applied.
    ///
    /// # Errors
    /// See [`AcceptError`]; the primary was notified when the connection allowed it.
    pub fn accept(
        copy: Arc<Copy>,
        mut link: Link,
        hello: &Hello,
        options: SessionOptions,
        on_end: Box<dyn FnOnce(EndCause) + Send>,
    ) -> Result<ApplySession, AcceptError> {
        let persisted = copy.epoch();
        if hello.epoch < persisted {
            link.refuse(RefusalReason::StaleEpoch { persisted })?;
            return Err(AcceptError::StaleEpoch {
                given: hello.epoch,
                persisted,
            });
        }
        if hello.epoch > persisted
            && let Err(error) = copy.persist_epoch(hello.epoch)
        {
            link.refuse(RefusalReason::NotDurable)?;
            return Err(AcceptError::NotDurable(error));
        }
        let root = copy
            .root()
            .try_clone_to_owned()
            .map_err(AcceptError::Descriptor)?;
        let keeper = match keeper_of(&copy, hello.epoch, options.diverged_since) {
            Ok(keeper) => keeper,
            Err(error) => {
                link.refuse(RefusalReason::NotDurable)?;
                return Err(error);
            }
        };
        let tree = ObjectTree::new(root, keeper, copy.clone(), options.readers.clone())
            .map_err(AcceptError::Directory)?;
        let room = Room::of(&copy, ReserveKeeper::Secondary).map_err(during("open the directory"));
        let room = room.map_err(AcceptError::Directory)?;
        link.send_message(hello.epoch, &Message::HelloReply(HelloReply::Accepted))?;

        let counters = Arc::new(Counters::default());
        let unmarked = options
            .diverged_since
            .map(|_| "this copy diverged in a forced promotion");
        let (sender, receiver) = link.split();
        let on_receipt = options.on_receipt.clone();
        let files = Files {
            copy: copy.clone(),
            open_files: tree.open_files.clone(),
            counters: counters.clone(),
            room,
            early_writeback: Default::default(),
            is_catching_up: false.into(),
        };
        let shared = Arc::new(SessionState::new(sender, hello.epoch, files, on_receipt));
        let mut session = ApplySession {
            id: hello.session,
            shared,
            counters,
            threads: Vec::new(),
        };
        let receiver = Receiver::new(session.shared.clone(), receiver, tree, copy, &options);
        let receiver = receiver.map_err(AcceptError::Thread)?;
        let pulse = session.shared.clone();
        session.spawn("mirror-receive", move || on_end(receiver.run(unmarked)))?;
        session.spawn("mirror-pulse", move || {
            pulse
                .outbox
                .run_pulse(&Message::Pong, crate::stream::PONG_AT_REST)
        })?;
        Ok(session)
    }

    /// Goes on over `link`, because the primary finds the link before silent. The primary has `received` bytes of ours.
    ///
    /// # Errors
    /// `Link`: the connection failed, and the session is over.
    pub fn resume(&self, mut link: Link, epoch: Epoch, received: u64) -> Result<(), AcceptError> {
        let reply = HelloReply::Resumed {
            received: self.shared.link.suspend(),
        };
        let resumed = link
            .send_message(epoch, &Message::HelloReply(reply))
            .and_then(|()| self.shared.link.resume(link, received));
        if resumed.is_err() {
            self.shared.link.close();
        }
        // The pulse thread sends the lost bytes again, so that a primary that dies at this moment does not delay a
        // takeover.
        self.shared.outbox.wake_pulse();
        Ok(resumed?)
    }

    fn spawn(
        &mut self,
        name: &str,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<(), AcceptError> {
        let thread = std::thread::Builder::new()
            .name(name.into())
            .spawn(run)
            .map_err(AcceptError::Thread)?;
        self.threads.push(thread);
        Ok(())
    }

    pub(crate) fn tracker(&self) -> Arc<tracker::Tracker> {
        Arc::clone(&self.shared.tracker)
    }

    /// False once a change could not be applied. It remains callable after the session has ended.
    pub(crate) fn integrity(&self) -> impl Fn() -> bool + use<> {
        let shared = Arc::clone(&self.shared);
        move || !shared.has_failed()
    }

    /// Number of the session.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// True when the session has ended by itself.
    pub fn is_over(&self) -> bool {
        self.shared.is_over()
    }

    /// Waits for a checkpoint, for so long at most.
    pub fn ask_for_checkpoint(&self, patience: Duration) {
        self.shared.ask_for_checkpoint(patience);
    }

    /// Ends it without waiting.
    pub fn close(&self) {
        self.shared.link.close();
    }

    /// Notes that this copy is whole, so that nothing is set aside any more.
    pub fn set_whole(&self) {
        if let Some(keeper) = &*self.shared.keeper.lock() {
            keeper.end();
        }
    }

    /// Ends the session. Everything that had arrived whole is applied when it returns, and nothing will be applied or
    /// acknowledged afterwards. Returns the figures of the session.
    pub fn finish(mut self) -> SessionFigures {
        self.end();
        self.applied()
    }

    /// The figures of the session so far.
    pub fn applied(&self) -> SessionFigures {
        let Counters {
            changes,
            bytes_written,
            blocks_compared,
            blocks_different,
        } = &*self.counters;
        SessionFigures {
            changes: changes.load(Ordering::Relaxed),
            bytes_written: bytes_written.load(Ordering::Relaxed),
            blocks_compared: blocks_compared.load(Ordering::Relaxed),
            blocks_different: blocks_different.load(Ordering::Relaxed),
        }
    }

    fn end(&mut self) {
        self.shared.is_finishing.store(true, Ordering::Release);
        if let Some(keeper) = &*self.shared.keeper.lock() {
            keeper.stop();
        }
        // Reading only: closing both ways would make the kernel answer late frames with a reset, which destroys what has
        // arrived before them and was not read yet.
        self.shared.link.close_reading();
        let me = std::thread::current().id();
        for thread in self
            .threads
            .drain(..)
            .filter(|thread| thread.thread().id() != me)
        {
            // One that panicked has left its message.
            let _ = thread.join();
        }
    }
}

fn keeper_of(
    copy: &Copy,
    epoch: Epoch,
    diverged_since: Option<Epoch>,
) -> Result<Option<Arc<Keeper>>, AcceptError> {
    let keeper = copy.keeper(epoch, diverged_since);
    keeper.map_err(|(place, source)| AcceptError::Aside { place, source })
}

impl Drop for ApplySession {
    fn drop(&mut self) {
        self.end();
    }
}
