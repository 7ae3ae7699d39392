//! The testbed of Sidekick: laboratories of real servers on one machine, faults, oracles, scenarios, the demo and the benches.
//!
//! Laboratories and scenarios drive the finished programs (`sknode`, `skcli`) from outside, as an operator, an application and
//! a power cut would. They never reach into their memory, so their results hold for the shipped programs. `fuzz` calls the
//! decoders of messages from other members. [`power_cuts`] runs the mirror without a daemon.

pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod console;
pub mod demo;
pub mod file_operations;
pub mod fuzz;
pub mod guest;
pub mod lab;
pub mod ledger;
pub mod matrix;
pub mod mixed_access;
pub mod oracle;
pub mod posix;
pub mod power_cuts;
mod registry;
pub mod scenario;
pub mod topology;
mod trust;
pub mod wait;

use std::io::Write as _;
use std::process::ExitCode;

/// The exit status of a command that this machine cannot run.
const SKIPPED: u8 = 77;

/// Prints why this machine cannot run the command. That is neither a success nor a failure, because nothing was tested.
///
/// # Errors
/// Standard output is closed.
pub(crate) fn skipped(name: &str, why: &str, json: bool) -> anyhow::Result<ExitCode> {
    let mut out = std::io::stdout();
    writeln!(out, "skipped: {why}")?;
    if json {
        let object = serde_json::json!({ "name": name, "passed": null, "skipped": why });
        writeln!(out, "{object}")?;
    }
    Ok(ExitCode::from(SKIPPED))
}
