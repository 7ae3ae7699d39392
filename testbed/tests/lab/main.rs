//! The lab on itself, and short scenarios: real namespaces, real processes. One crate, one link.
//!
//! Every wait has a deadline.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[macro_use]
mod scenarios;

mod applications;
mod apply;
mod booted;
mod campaigns;
mod console;
mod daemon;
mod defaults;
mod faults;
mod health;
mod life;
mod long;
mod no_loss;
mod paths;
mod resync;
mod steps;
mod watcher;
