//! What a primary tells its node: events, and why a step failed.

use std::io;
use std::time::Duration;

use crate::copy::EpochError;
use crate::copy::errno::is_disk_failure;
use crate::fs::Errno;
use crate::mount::{MountError, UnmountError};
use crate::primary::replicator::{LossCause, StaleRecord, WaitError};

/// Events that the node must handle.
#[derive(Debug)]
pub enum PrimaryEvent {
    /// A session is over. While the record names the peer, waiting requests go on waiting.
    SessionLost {
        /// The session.
        session: u64,
        /// Why.
        cause: LossCause,
    },
    /// Nothing is heard over the link. Another link may work ([`Primary::resume`](super::Primary::resume)).
    LinkQuiet {
        /// The session.
        session: u64,
    },
    /// The secondary has everything, on its disk, and every change since.
    Resynced {
        /// The session.
        session: u64,
        /// Bytes compared.
        bytes_total: u64,
        /// Bytes that differed and were sent.
        bytes_sent: u64,
        /// How long it took.
        took: Duration,
    },
    /// This server's own disk failed: it must hand over (R11).
    LocalDiskFailed {
        /// The system call.
        operation: &'static str,
        /// As in `errno(3)`.
        errno: i32,
    },
    /// Somebody else took the mount off, or mounted something over it. Nothing is served any more. The application must
    /// end, because its writes to the bare directory are not replicated.
    MountLost,
}

/// Called from any thread, with no lock held; must not block, nor call back into [`Primary`](super::Primary).
pub type PrimaryEventSink = Box<dyn Fn(PrimaryEvent) + Send + Sync>;

/// Why a server could not become primary.
#[derive(Debug, thiserror::Error)]
pub enum PrimaryStartError {
    /// A hung write may change this copy at any time, and the other copy would not follow.
    #[error("a write from this server's last time as primary still waits for the disk")]
    FormerWrite,
    /// The epoch is old, or cannot be made durable.
    #[error("persist the epoch")]
    Epoch(#[from] EpochError),
    /// The real directory cannot be looked at.
    #[error("inspect the copy: {0}")]
    Directory(Errno),
    /// The system gives no thread.
    #[error("start a thread")]
    Thread(#[source] io::Error),
    /// The directory cannot be mounted over.
    #[error("mount the directory read-write")]
    Mount(#[from] MountError),
}

/// Why a record was not taken.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The epoch is old, or cannot be made durable.
    #[error("persist the epoch")]
    Epoch(#[from] EpochError),
    /// A newer record is in force.
    #[error(transparent)]
    Stale(#[from] StaleRecord),
}

impl RecordError {
    /// True when the disk of the epoch failed, as against one that is full.
    pub fn is_disk_failure(&self) -> bool {
        match self {
            RecordError::Epoch(EpochError::Io(crate::copy::SealedError::Io { source, .. })) => {
                Errno::from_io_error(source).is_some_and(is_disk_failure)
            }
            RecordError::Epoch(
                EpochError::Stale { .. } | EpochError::Damaged(_) | EpochError::Io(_),
            )
            | RecordError::Stale(_) => false,
        }
    }
}

/// Why the copies may not be equal, or not durable.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    /// The local disk failed.
    #[error("sync the directory: {0}")]
    Sync(Errno),
    /// The secondary has not acknowledged everything.
    #[error("wait for the secondary")]
    Secondary(#[from] WaitError),
}

/// Why a primary did not end as it should.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// The mount did not come off cleanly.
    #[error("unmount the directory")]
    Unmount(#[from] UnmountError),
    /// The secondary may not have applied the last changes, although they were acknowledged.
    #[error("sync the last changes to both copies")]
    NotDrained(#[from] DrainError),
}
