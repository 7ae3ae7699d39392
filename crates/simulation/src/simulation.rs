//! The whole control plane in virtual time: two servers and a witness, in some runs two servers
//! more that only vote, their clocks, disks and links, on one thread, from one seed. Or a [`Pair`]: two servers and a tie-breaker.
//!
//! The product's own code makes all decisions: `consensus::state` applies entries, `consensus::liveness` grants leases and
//! declares members, `node_core` decides about roles, rights and the peer, and `fs_mirror`'s core decides which write may be
//! answered. Around it stand small models: a Raft, a stream, a disk that forgets what was not synced, an application that
//! counts every acknowledged write.
//!
//! A run has two phases. In the first, faults drawn from the seed happen. In the second they end, except in some runs for one
//! that a cluster must tolerate. The service must then come back without an operator, with both copies in sync. Checked at
//! every moment: P1, P2, P4, P10 of the test programme, and that all members make the same states of the same entries; at the
//! end P5 and P7. The same seed gives the same run, byte for byte.

mod agent;
mod arbiter;
mod arrival;
pub mod batch;
mod clock;
pub mod command_line;
mod copy;
mod daemon;
mod desk;
mod ending;
mod faults;
mod firewall;
mod gate;
mod genesis;
mod intake;
mod keeping;
mod member;
mod message;
mod network;
mod operator;
mod oracle;
mod outcome;
mod outside;
mod pair;
mod place;
mod precedence;
mod proposals;
mod raft;
mod random;
#[cfg(test)]
mod recovery;
mod relay;
mod rules;
mod split;
mod tenure;
mod trace;
mod twin;
mod voters;
mod world;

#[cfg(test)]
mod tests;

pub(crate) use genesis::mirrored_pair;
pub use oracle::Broken;
pub use outcome::Outcome;
pub use pair::Pair;
pub(crate) use pair::set_tiebreaker;

use crate::planted::Bug;

/// How a seed is run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// A planted bug.
    pub bug: Option<Bug>,
    /// Two servers without a witness.
    pub pair: Option<Pair>,
    /// Keep every line of the trace.
    pub keeps_trace: bool,
}

/// Runs one seed.
///
/// # Errors
/// The first cluster cannot be made, which is a mistake of the simulation.
pub fn simulate(seed: u64, options: Options) -> anyhow::Result<Outcome> {
    Ok(world::World::new(seed, options)?.run(seed))
}
