//! Decides what must run on this server now, and what to do next. Pure code: no clock, no I/O.
//!
//! * [`mirror`] decides the role of a server in a mirror module, and [`replication`] what its primary does about the secondary;
//! * [`farm`] decides about farm and light modules;
//! * [`app`] decides about the application of a module of any kind, and [`vip`] about its virtual addresses;
//! * [`placement`] says what each server would carry after the loss of another one;
//! * [`troubles`] says what people must know;
//! * [`cluster`] decides about ties, voters and upgrades;
//! * `access` checks changes to the users and notifications of the console.

#![allow(
    missing_docs,
    reason = "its only users are the daemon and the simulation"
)]
#![cfg_attr(
    not(test),
    forbid(clippy::disallowed_methods, clippy::disallowed_types)
)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "a test may read the clock")
)]

// `story` is also a module of the daemon's tests, and has one path to this crate in both.
#[cfg(test)]
extern crate self as node_core;

pub mod access;
pub mod app;
pub mod cluster;
pub mod farm;
pub mod mirror;
pub mod placement;
pub mod replication;
#[cfg(test)]
mod story;
pub mod troubles;
pub mod vip;
