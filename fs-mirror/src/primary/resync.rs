//! Bringing a copy up to date while the application runs: the source's half, on the primary.
//!
//! `source` walks the tree, binds every object and compares block digests; its decisions are in the pure `core`. The
//! replication hands it what the secondary answers through [`ResyncListener`].

mod core;
pub mod source;

/// The unit of comparison, in bytes: every digest is of one block, the last block of a file may be shorter.
pub const BLOCK_BYTES: u64 = 128 * 1024;

use crate::stream::change::FileId;

/// The events of a session that the source of a resync needs. Called from the receiving thread: never blocks.
pub trait ResyncListener: Send + Sync + 'static {
    /// The secondary's block differs from the digest. Always called before the digest itself is acknowledged.
    fn need_block(&self, file: FileId, offset: u64, length: u32);

    /// The secondary has applied change number `seq` of the session (only needed for the numbers of `BlockDigest`,
    /// `Write` and `Barrier` that the source shipped; others are ignored).
    fn acknowledged(&self, seq: u64);

    /// The session is over; no other call follows.
    fn session_ended(&self);
}

/// The phase of a resync.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ResyncPhase {
    /// Listing the tree for the secondary: `bytes_total` still grows.
    #[default]
    Listing,
    /// Comparing blocks, and sending those that differ.
    Comparing,
    /// Waiting until the secondary has everything on its disk.
    Finishing,
    /// The copies are equal.
    Done,
}

/// How far a resync is. No number ever goes back.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The phase.
    pub phase: ResyncPhase,
    /// Names that were listed for the secondary.
    pub entries: u64,
    /// Bytes of all files found so far.
    pub bytes_total: u64,
    /// Bytes known to be equal: `bytes_done <= bytes_total`.
    pub bytes_done: u64,
    /// Bytes that differed and were sent.
    pub bytes_sent: u64,
}
