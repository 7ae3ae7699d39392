//! Decides about the application of a module of any kind.
//!
//! * [`script_order`] says which scripts run when a role changes, and [`restart_limit`] whether a dead application is started again;
//! * [`recovery`] paces the restarts of an application that keeps failing;
//! * [`given_up`] keeps a module down that was given up on this server;
//! * `intervention` tells a package update or a manual restart from a failure;
//! * [`checker_change`] says when the checkers of a new configuration take effect.

pub mod checker_change;
pub mod given_up;
pub mod intervention;
pub mod recovery;
pub mod restart_limit;
pub mod script_order;
