//! What a server has and does only while it is the primary of a mirror module.
//!
//! [`role`] owns all of it for one tenure. [`lease_gate`] and [`freezer`] stop the service when the right to serve ends, and [`peer_sync`]
//! keeps the secondary in sync.

mod freezer;
mod lan_failover;
mod lease_gate;
pub(crate) mod peer_commands;
mod peer_sync;
pub(super) mod pending_add;
pub(super) mod role;
pub(super) mod tuning;
pub(crate) mod verify;
