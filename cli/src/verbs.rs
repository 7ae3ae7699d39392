//! One function per verb. It makes the call, prints the reply and returns the exit code.

pub(crate) mod apply;
mod asking;
pub(crate) mod cluster;
pub(crate) mod completions;
mod configuration;
pub(crate) mod console;
pub(crate) mod context;
mod errd;
mod exec;
pub(crate) mod farm;
mod import;
mod local;
pub(crate) mod maintenance;
pub(crate) mod module;
mod new;
pub(crate) mod protect;
mod state;
mod stats;
pub(crate) mod status;
pub(crate) mod support;
mod switchover;
mod tiebreaker;
mod upgrade;
mod watching;
