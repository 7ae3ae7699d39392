//! This server's copy of the replicated directories, in either role: whether it can be trusted, and what else touches it.
//!
//! [`health`] acts on the failures that [`disk_failure`], [`disk_watch`] and [`sync_errors`] report, and [`sessions`] answers the primary.
//! [`directories`] guards against writes that bypass replication, with [`cover`], [`bypass`] and [`prestart`]; [`offline_changes`]
//! finds those that were made all the same.

pub(super) mod boot_start;
pub(super) mod bypass;
pub(super) mod cover;
pub(super) mod directories;
pub(super) mod disk_failure;
mod disk_watch;
pub(super) mod health;
pub(super) mod offline_changes;
pub(super) mod overlay;
pub(super) mod path_changed;
mod prestart;
pub(super) mod sessions;
mod sync_errors;
