//! The checkers and failover rules of a module, for modules of every kind.
//!
//! [`runner`] runs the checkers and says which rule holds. The states of resources also come from [`built_in`] and, for those of the other
//! server, from [`remote`]. [`switch`] keeps the rules from acting.

pub(super) mod built_in;
mod handler;
mod programs;
pub(super) mod remote;
mod restarts;
pub(super) mod runner;
pub(super) mod switch;
