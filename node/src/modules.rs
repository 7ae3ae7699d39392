//! What this server keeps about its modules beside their agents: packages, earlier configurations, and what modules share with each other.

pub(crate) mod covered;
pub mod exclusive_locks;
pub(crate) mod interventions;
pub(crate) mod package_updates;
pub mod packages;
pub(crate) mod probe_table;
pub(crate) mod slots;
pub mod start_times;
pub(crate) mod unfinished;
pub mod versions;
pub(crate) mod workload;
