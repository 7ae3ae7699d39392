//! The application of a module, for modules of every kind: [`scripts`] starts and stops it, and [`supervisor`] starts it again when it dies.
//! [`crash_count`] keeps the count of its failures, and [`reboot`] follows `automatic_reboot`.

mod crash_count;
mod reboot;
pub(super) mod scripts;
pub(super) mod supervisor;
