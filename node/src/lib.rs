//! The parts of the Sidekick daemon.
//!
//! `core` decides what must run here (pure), `agent` does it for one module, `shell` touches the machine, `security` holds keys, `listener`
//! serves the port, `services` answers requests, `daemon` connects them.

pub mod agent;
mod arbitration;
pub mod core;
pub mod daemon;
pub mod daemon_log;
pub mod history;
pub mod lease_watch;
pub mod leaving;
pub mod listener;
pub mod member;
pub mod on_demand;
pub mod packages;
pub mod paths;
mod recall;
pub mod renewal;
pub mod seats;
pub mod security;
pub mod services;
pub mod shell;
pub mod starts;
mod unfinished;
pub mod versions;
pub mod witness;
