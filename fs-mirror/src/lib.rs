//! A file system that applies every change on two servers before the application is answered.
//!
//! The folders follow a write on its way: [`mount`] takes the kernel's requests, [`fs`] applies them to the real directory, [`primary`]
//! ships them and decides when a request may be answered, [`stream`] carries them, [`secondary`] applies them to the other copy, and
//! [`copy`] knows what a copy is. This crate knows nothing of Raft: the node tells it the epoch, whether the peer is in the in-sync set, and
//! until when it may serve ([`Gate`]).

mod aligned;
mod alone;
mod async_reads;
mod cache_limit;
mod cached_pages;
pub mod copy;
mod early_writeback;
mod epoch;
pub mod fs;
pub mod gate;
mod group;
mod journal;
pub mod mount;
pub mod primary;
pub mod secondary;
pub mod stream;
#[cfg(test)]
pub(crate) mod testing;
mod thread_pool;
pub mod tick;
mod tuning;

pub use alone::Alone;
pub use copy::aside::{
    Amount, Aside, AsideFile, AsideSet, BELOW_STATE as ASIDE_BELOW_STATE, Reason, SavedTree,
    SetSummary, Unsaved,
};
pub use copy::{Copy, CopyConfig, DiskCall, EpochError, LocalFiles, OpenError};
pub use epoch::Epoch;
pub use gate::Gate;
pub use group::{
    AsideGroup, CopyGroup, CoverGroup, PrimaryGroup, RegroupError, SecondaryGroup, StreamName,
    is_state_of_directory, state_of_directory,
};
pub use primary::resync::{Progress, ResyncLimit, ResyncPhase};
pub use primary::{DrainError, Primary, PrimaryEvent, PrimaryOptions, StopError, Unmount};
pub use secondary::{Secondary, SecondaryEvent};
pub use store::serve_if_child as serve_if_journal_process;
pub use stream::link::Link;
pub use stream::wire::{Hello, HelloReply, RefusalReason, Start};
pub use tuning::{CacheMode, Tuning, TuningValues};
