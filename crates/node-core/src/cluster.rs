//! Decisions about the members of a cluster.
//!
//! * [`activity`] says what this server has done without its peer;
//! * `backups` and `maintenance` record planned work;
//! * [`tiebreaker`] says how ties are broken;
//! * [`upgrade`] says what each member does next in a rolling upgrade;
//! * [`voter_change`] says what an open change of the voters needs.

pub mod activity;
pub mod backups;
pub mod farm_source;
pub mod forecast;
pub mod maintenance;
pub mod operation;
pub mod owners;
pub mod replacement;
pub mod tiebreaker;
pub mod upgrade;
pub mod voter_change;
