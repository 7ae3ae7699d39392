//! The parts of the Sidekick daemon.
//!
//! `core` decides what must run here (pure), `agent` does it for one module, `shell` touches the machine, `security` holds keys, `listener`
//! serves the port, `services` answers requests, `daemon` connects them. `membership` keeps this server in its cluster,
//! `modules` holds what it keeps about modules beside their agents, and `history` what has happened.

pub mod agent;
pub mod core;
pub mod daemon;
pub mod history;
pub mod listener;
pub mod member;
pub mod membership;
pub mod modules;
pub mod on_demand;
pub mod paths;
pub mod security;
pub mod services;
pub mod shell;
