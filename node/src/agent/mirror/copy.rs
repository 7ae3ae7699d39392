//! This server's copy of the replicated directories, in either role: whether it can be trusted, and what else touches it.
//!
//! [`health`] acts on the failures that [`disk_failure`], [`disk_watch`] and [`sync_errors`] report. [`cover`], [`open_files`] and
//! [`offline_changes`] guard against writes that bypass replication.

pub(super) mod cover;
pub(super) mod disk_failure;
mod disk_watch;
mod health;
pub(super) mod offline_changes;
pub(crate) mod open_files;
pub(super) mod path_changed;
pub(super) mod prestart;
pub(super) mod sync_errors;
