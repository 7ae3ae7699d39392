//! The application of a module, for modules of every kind: [`scripts`] starts and stops it, and [`supervisor`] starts it again when it dies.
//! [`crash_count`] keeps the count of its failures, and [`reboot`] follows `automatic_reboot`. [`open_files`] finds processes that use
//! its directories.

mod crash_count;
pub(super) mod open_files;
mod reboot;
pub(super) mod scripts;
pub(super) mod supervisor;
