//! Leases and declarations (R7), without clock, socket or task: the time is an argument, and actions are a result.
//!
//! A server has a [`LeaseHolder`]: its right to serve lasts while a majority of the voters has answered a heartbeat that it sent less than
//! `L` ago. A voter has a [`Watcher`]: it answers heartbeats, and declares a member that it has not heard for longer than any lease it
//! granted can last. Both sides count with `CLOCK_BOOTTIME` of their own machine. Only the rates of the clocks matter, with a margin of 1
//! %. Each server of a pair has a [`VoteKeeper`], which takes and returns the third vote (R20).

mod clones;
mod heartbeat;
mod keeper;
mod lease;
mod settling;
mod stance;
mod time;
mod watcher;

#[cfg(test)]
mod tests;

pub use clones::{CloneCheck, CloneVerdict, RunTime, Sighting};
pub use heartbeat::{Heartbeat, HeartbeatVerdict, NoGrant};
pub use keeper::{Answer, Ask, KeeperAction, LogFacts, TakeRecord, VoteKeeper};
pub use lease::LeaseHolder;
pub use stance::{Claim, Lineage, Relation, Stance, VoteNote};
pub use time::{BootTime, Timing};
pub use watcher::{REPROPOSE_NS, Watcher, WatcherAction};
