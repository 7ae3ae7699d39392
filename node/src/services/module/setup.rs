//! The verbs that say which modules there are, where, and with which configuration: `install`, `config`, `place` and `uninstall`.

pub(crate) mod config;
pub(super) mod difference;
pub(super) mod directories;
mod existing;
pub(super) mod install;
pub(crate) mod leases;
mod names;
pub(crate) mod place;
pub(crate) mod planned;
pub(crate) mod preflight;
pub(super) mod uninstall;
pub(super) mod units;
