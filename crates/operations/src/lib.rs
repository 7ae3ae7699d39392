//! Carries out `protect`, `unprotect` and the matching of a replacement server, for every kind of workload.
//!
//! An [`Operation`](node_core::cluster::operation::Operation) decides which step is next. The [`Runner`] stores it and performs that step,
//! and reaches the servers and the cluster only through a [`Site`]. So the tests run these very steps, and fail or interrupt each call.

mod runner;
mod site;
mod steps;
#[cfg(test)]
mod tests;
mod workload;

pub use runner::{Memory, Runner, UNFINISHED};
pub use site::{Call, Site};
pub use steps::{Preparation, Target, journal_of};
pub use workload::Workload;
