//! Changes the machine for the daemon: addresses, announcements, processes.
//!
//! Nothing here decides. Each part does one thing when it is called and returns a typed result. Each can also clean up after a daemon that
//! crashed.

#![allow(missing_docs, reason = "its only user is the daemon")]

pub mod addresses;
pub mod announce;
pub mod blocking;
pub mod cgroup;
pub mod heap;
pub mod open_files;
pub mod process;
pub mod resolver;
pub mod scripts;
mod spawn;
pub mod task;
pub mod usage;
pub mod watchdog;

#[cfg(test)]
mod test_network;
