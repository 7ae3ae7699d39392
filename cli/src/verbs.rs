//! One function per verb. It makes the call, prints the reply and returns the exit code.

pub(crate) mod cluster;
mod configuration;
mod errd;
pub(crate) mod farm;
mod import;
mod local;
pub(crate) mod module;
mod new;
mod state;
mod watching;
