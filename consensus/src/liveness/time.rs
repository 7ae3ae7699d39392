//! Boot time, and the lengths that depend on the lease.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::state::{ClusterState, ServerId};

const MS: u64 = 1_000_000;

/// Nanoseconds of `CLOCK_BOOTTIME`: it runs while the machine sleeps, and nobody can set it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct BootTime(pub u64);

impl BootTime {
    /// This time and `ns` more.
    #[must_use]
    pub fn plus_ns(self, ns: u64) -> Self {
        Self(self.0.saturating_add(ns))
    }

    /// Nanoseconds since `earlier`; 0 when it is later.
    #[must_use]
    pub fn ns_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for BootTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{:03} s since boot",
            self.0 / (1000 * MS),
            self.0 / MS % 1000
        )
    }
}

/// The lengths that follow from the length of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Length of a lease, `L`.
    pub lease_ns: u64,
    /// Time between two heartbeats.
    pub heartbeat_ns: u64,
}

impl Timing {
    /// Shortest lease that a cluster can be configured with.
    pub const LEASE_MS_MIN: u64 = 200;
    /// Longest lease that a cluster can be configured with.
    pub const LEASE_MS_MAX: u64 = 60_000;
    /// The lease of a cluster whose configuration names none.
    pub const LEASE_MS_DEFAULT: u64 = 1500;
    /// The shortest lease that a module can ask for: that of the profile `fast`.
    pub const HEART_MS_MIN: u32 = 500;

    /// The lengths for a lease of `lease_ms`, limited to the allowed range.
    #[must_use]
    pub fn new(lease_ms: u64) -> Self {
        let lease_ns = lease_ms.clamp(Self::LEASE_MS_MIN, Self::LEASE_MS_MAX) * MS;
        // A long lease is for busy machines, so it takes fewer heartbeats. Two must fit into the shortest lease of a module, which the
        // voters may apply before this server does.
        let heartbeat_max = (lease_ns / 40).clamp(150 * MS, 250 * MS);
        Self {
            lease_ns,
            heartbeat_ns: (lease_ns / 6).min(heartbeat_max),
        }
    }

    /// The lengths for the lease of `server`; `self` is the profile. The lease is as short as the modules on the server ask for, never
    /// longer than the profile, and never shorter than [`Self::HEART_MS_MIN`]. This depends on the applied state alone. Members that have
    /// applied different entries need not agree: see [`super::Watcher`].
    #[must_use]
    pub fn of_server(self, state: &ClusterState, server: ServerId) -> Self {
        self.lowered_to(state.heart_timeout_ms(server))
    }

    /// The shortest lengths that `server` can have used since its present run began, whatever it had applied. For a server that is no
    /// member any more the state keeps nothing, so this assumes the shortest possible.
    #[must_use]
    pub fn shortest_of_server(self, state: &ClusterState, server: ServerId) -> Self {
        if state.members.contains_key(&server) {
            self.lowered_to(state.shortest_hearts.get(&server).copied())
        } else {
            self.lowered_to(Some(Self::HEART_MS_MIN))
        }
    }

    /// The lengths when a module asks for `heart_timeout_ms`, if any does.
    #[must_use]
    pub fn lowered_to(self, heart_timeout_ms: Option<u32>) -> Self {
        let Some(asked) = heart_timeout_ms else {
            return self;
        };
        let lowered = Self::new(asked.max(Self::HEART_MS_MIN).into());
        if lowered.lease_ns < self.lease_ns {
            lowered
        } else {
            self
        }
    }

    /// A member that was not heard for this long cannot hold a lease any more, even when its clock is 1 % slower: `L` * 1.01 + 0.3 s. The
    /// 0.3 s are there so that a living server does not lose its role because of one late heartbeat.
    #[must_use]
    pub fn declare_after_ns(&self) -> u64 {
        self.lease_ns + self.lease_ns / 100 + 300 * MS
    }

    /// A run that is heard but unknown to the cluster for this long counts as silent, because the service stays down until the start is
    /// committed.
    #[must_use]
    pub fn announce_after_ns(&self) -> u64 {
        3 * self.declare_after_ns()
    }

    /// Time between two checks for silent members. It is short compared with a lease, so that the checks do not delay a takeover.
    #[must_use]
    pub fn look_ns(&self) -> u64 {
        (self.lease_ns / 25).min(50 * MS)
    }

    /// The factor for the time limits of connections. A long lease is chosen for slow networks and busy machines, where it would be of no
    /// use if each connection were given up as quickly as on a LAN.
    #[must_use]
    pub fn patience(&self) -> u32 {
        match self.lease_ns / MS {
            ..6_000 => 1,
            6_000..9_000 => 2,
            9_000.. => 3,
        }
    }

    /// The factor for the time to connect. A busy member loses all its connections at once and computes their handshakes together. If
    /// those time out, the retries keep it too busy ever to reconnect.
    #[must_use]
    pub fn connect_factor(&self) -> u32 {
        self.patience().pow(2)
    }

    /// A connection on which no heartbeat is answered for this long is replaced, while the member can still be heard on the next one.
    #[must_use]
    pub fn link_silence_ns(&self) -> u64 {
        (self.lease_ns * 2 / 5).clamp(250 * MS, 600 * MS) * u64::from(self.patience())
    }

    /// The time limit for one connection, including TLS.
    #[must_use]
    pub fn connect_ns(&self) -> u64 {
        (self.lease_ns / 5).clamp(150 * MS, 300 * MS) * u64::from(self.connect_factor())
    }

    /// A voter whose own clock jumped by more than this between two checks was frozen, so unread heartbeats may be waiting. Shorter pauses
    /// cannot make a living member look silent.
    #[must_use]
    pub fn frozen_after_ns(&self) -> u64 {
        self.lease_ns / 2
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::new(Self::LEASE_MS_DEFAULT)
    }
}
