//! Raft's times, scaled so that an election fits into a lease of the profile. Shorter leases of modules do not count, because openraft
//! fixes these times at its start, when nothing is applied yet.

use openraft::{Config, ConfigError, SnapshotPolicy};

use super::trust::Trust;
use crate::liveness::Timing;

/// A LAN without a heartbeat for this many intervals counts as silent.
pub(crate) const SILENCE_HEARTBEATS: u32 = 3;
/// Bounds of Raft's heartbeat interval, which is a fifteenth of the lease: 100 ms at the default of 1.5 s.
const HEARTBEAT_MS: std::ops::RangeInclusive<u64> = 40..=300;
/// The entries between two snapshots, and the entries kept for members that lag a little.
const SNAPSHOT_ENTRIES: u64 = 500;
const KEPT_ENTRIES: u64 = 200;
/// No server accepts the snapshot of a restricted witness, so only its log can help one that has been away.
const KEPT_ENTRIES_IF_RESTRICTED: u64 = 5000;

/// The configuration of openraft for these times. A server that is rejoining calls no election.
///
/// # Errors
/// Never for times within their limits; openraft checks.
pub(crate) fn raft_config(
    timing: Timing,
    is_rejoining: bool,
    trust: Trust,
) -> Result<Config, ConfigError> {
    let heartbeat_interval =
        (timing.lease_ns / 1_000_000 / 15).clamp(*HEARTBEAT_MS.start(), *HEARTBEAT_MS.end());
    let config = Config {
        cluster_name: "sidekick".into(),
        heartbeat_interval,
        election_timeout_min: 4 * heartbeat_interval,
        election_timeout_max: 8 * heartbeat_interval,
        enable_pre_vote: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: if trust.is_restricted() {
            KEPT_ENTRIES_IF_RESTRICTED
        } else {
            KEPT_ENTRIES
        },
        install_snapshot_timeout: 10_000,
        // A server gives up its log after a fork (R21). Any other member that has lost entries does not answer (R12).
        allow_log_reversion: Some(true),
        // A leader that restarts may have lost entries that it had sent, and must not write others in their place.
        enable_leader_restore: Some(false),
        enable_elect: !is_rejoining,
        ..Config::default()
    };
    config.validate()
}
