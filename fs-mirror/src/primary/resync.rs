//! Bringing a copy up to date while the application runs: the source's half, on the primary.
//!
//! `source` walks the tree, binds every object and compares block digests; its decisions are in the pure `core`. On a
//! secondary that has run out of room, `clearing` goes first. The replication hands it what the secondary answers through [`ResyncListener`].

pub(super) mod clearing;
mod core;
pub mod source;
mod stopwatch;

use crate::stream::change::FileId;
use crate::stream::wire::{Message, WireError};

/// The events of a session that the source of a resync needs. Called from the receiving thread: never blocks.
pub trait ResyncListener: Send + Sync + 'static {
    /// The secondary's block differs from the digest. Always called before the digest itself is acknowledged.
    fn need_block(&self, file: FileId, offset: u64, length: u32);

    /// The secondary has applied change number `seq` of the session (only needed for the numbers of `BlockDigest`,
    /// `Write` and `Barrier` that the source shipped; others are ignored).
    fn acknowledged(&self, seq: u64);

    /// The secondary has sent a notice.
    ///
    /// # Errors
    /// It is not understood, or not expected.
    fn notified(&self, notice: &[u8]) -> Result<(), WireError> {
        Err(Message::Notice(notice).unexpected())
    }

    /// The session is over; no other call follows.
    fn session_ended(&self);
}

/// The phase of a resync.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ResyncPhase {
    /// Both servers look for changes by hand, and exchange their journals.
    #[default]
    Examining,
    /// Listing the tree for the secondary: `bytes_total` still grows.
    Listing,
    /// Comparing blocks, and sending those that differ.
    Comparing,
    /// Waiting until the secondary has everything on its disk.
    Finishing,
    /// The copies are equal.
    Done,
}

/// What a resync spends its time on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResyncLimit {
    /// Reading this copy.
    Reading,
    /// Waiting for the network or the secondary.
    Peer,
    /// Keeping to the bandwidth that the operator allows.
    Bandwidth,
}

/// How far a resync is. No number ever goes back.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The phase.
    pub phase: ResyncPhase,
    /// Only what the journals have marked is compared.
    pub is_from_journals: bool,
    /// Names that were listed for the secondary.
    pub entries: u64,
    /// Files with content to compare, found so far.
    pub files_total: u64,
    /// Those of them that are equal.
    pub files_done: u64,
    /// The time since the listing began.
    pub elapsed: std::time::Duration,
    /// The same for all directories together, by [`ResyncLimit`].
    pub spent: [std::time::Duration; 3],
    /// Bytes of all files found so far.
    pub bytes_total: u64,
    /// Bytes known to be equal: `bytes_done <= bytes_total`.
    pub bytes_done: u64,
    /// Bytes that differed and were sent.
    pub bytes_sent: u64,
}
