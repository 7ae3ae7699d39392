//! The committed record of a mirror module: its primary, its whole copies, and the wishes of operators.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::ids::{Epoch, EventId, ModuleName, PackageHash, ServerId};

/// Most modules of a cluster.
pub const MODULES_MAX: usize = 256;
/// Most replicated directories of one module.
pub const DIRECTORIES_MAX: usize = 320;
/// Most virtual addresses of one module.
pub const ADDRESSES_MAX: usize = 64;

/// Stands for a server that is gone for good, until another one gets its place. No member ever has this number.
pub const VACANT: ServerId = ServerId(0);

/// The operators' wish for a module on a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// The module runs there, as primary or as secondary.
    Started,
    /// The module is stopped there.
    Stopped,
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Wanted::Started => "started",
            Wanted::Stopped => "stopped",
        })
    }
}

/// When the secondary acknowledges a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckMode {
    /// After it has applied the change, and synced it where the application asked for that.
    Disk,
    /// As soon as it has the change in memory. That is faster, but a crash of the secondary loses the change (R16).
    Receipt,
}

impl fmt::Display for AckMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            AckMode::Disk => "disk",
            AckMode::Receipt => "receipt",
        })
    }
}

/// The committed state of one mirror module.
///
/// Invariant (R5): every acknowledged write is on every member of `in_sync`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRecord {
    /// Name of the module.
    pub name: ModuleName,
    /// The entry that installed the module. It distinguishes the module from an earlier one with the same name.
    pub installation: u64,
    /// The two servers that hold a copy; one place may be [`VACANT`].
    pub servers: [ServerId; 2],
    /// Grows with every change of `primary` or `in_sync`, and whenever earlier commands must not count any more.
    pub epoch: Epoch,
    /// The server that serves, or the only one that may.
    pub primary: Option<ServerId>,
    /// The servers whose copies have every acknowledged write. Empty only before the first start. When the primary has no session with one
    /// of them, it acknowledges nothing until it has dropped that one.
    pub in_sync: BTreeSet<ServerId>,
    /// Members of `in_sync` that may have their newest acknowledged writes in memory only. Their right to lead ends with the run of their
    /// daemon (R16). Always empty for a module that has only used [`AckMode::Disk`].
    pub received_only: BTreeSet<ServerId>,
    /// True while both copies of `in_sync` are equal to the byte. That begins with a `Switchover`, whose author has drained and unmounted.
    /// It ends with the next change of the record, or with `ServerStarted` of one of the servers. Meanwhile the new primary begins its
    /// session in sync. Otherwise a primary without a session must first propose `DropSecondary`. That always makes a new epoch, even when
    /// the other server is not in the set, because it ends an addition that may have been proposed (R6).
    pub identical: bool,
    /// Copies with acknowledged writes that the reference lacks since an operator's force, with the epoch of that force. A reintegration
    /// sets their files aside before it changes them. An entry ends when its copy is whole again.
    pub diverged: BTreeMap<ServerId, Epoch>,
    /// Servers whose directory was never brought up to date since the module's first start, or since they got their place. Their files are
    /// not a copy of this module. They cannot become the reference while the other server has a copy, not even by force.
    pub unfilled: BTreeSet<ServerId>,
    /// The operators' wish for each server.
    pub wanted: BTreeMap<ServerId, Wanted>,
    /// When the secondary acknowledges a change.
    pub ack: AckMode,
    /// The package with the configuration in force.
    pub package: PackageHash,
    /// The replicated directories: absolute, without `.` and `..`. Empty in a mirror without files.
    pub directories: Vec<String>,
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// The time after which the module wants a silent server to count as lost, in milliseconds. It lowers the leases of the module's
    /// servers (R7, see [`crate::liveness::Timing::of_server`]) and never raises them. Any number is allowed.
    pub heart_timeout_ms: Option<u32>,
    /// The event of the last role change.
    pub last_cause: EventId,
}

/// The role that the record gives to a server. It does not consider which servers are alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// The server leads. `alone`: no other copy is whole, so it needs neither a lease nor its peer (R6).
    Primary {
        /// The in-sync set is this server only.
        alone: bool,
    },
    /// The server follows, and may take over when `of` is declared down.
    InSyncSecondary {
        /// The primary.
        of: ServerId,
    },
    /// Its copy lacks acknowledged writes, and `of` must bring it up to date.
    Outdated {
        /// The primary.
        of: ServerId,
    },
    /// There is no primary.
    NoPrimary {
        /// This server's copy is whole, so it may propose to take over.
        may_lead: bool,
        /// The servers whose copies are whole; it waits for one of them.
        holders: BTreeSet<ServerId>,
    },
    /// The module has never been started, so an operator must choose the copy that leads.
    FirstStart,
    /// The module has no copy on this server.
    NotHere,
}

impl MirrorRecord {
    /// True when `server`, which has mounted the directories `served`, may change to those of this record without unmounting the
    /// others. No other copy may count, because it lacks the added ones.
    pub fn may_replace_served(&self, server: ServerId, served: &[String]) -> bool {
        self.primary == Some(server)
            && self.in_sync.iter().eq([&server])
            && super::directories::differ_in_separate_ones(served, &self.directories)
    }

    /// The role that this record gives to the server `me`.
    #[must_use]
    pub fn standing(&self, me: ServerId) -> Standing {
        if !self.servers.contains(&me) {
            return Standing::NotHere;
        }
        if self.in_sync.is_empty() {
            return Standing::FirstStart;
        }
        let holds = self.in_sync.contains(&me);
        match self.primary {
            Some(primary) if primary == me => Standing::Primary {
                alone: self.in_sync.len() == 1 && self.has_files(),
            },
            Some(of) if holds => Standing::InSyncSecondary { of },
            Some(of) => Standing::Outdated { of },
            None => Standing::NoPrimary {
                may_lead: holds,
                holders: self.in_sync.clone(),
            },
        }
    }

    /// False for a mirror that replicates nothing. Its `in_sync` says who may lead, and follows from the rest of the state.
    #[must_use]
    pub fn has_files(&self) -> bool {
        !self.directories.is_empty()
    }

    /// The servers that hold a copy.
    pub fn hosts(&self) -> impl Iterator<Item = ServerId> + use<> {
        self.servers.into_iter().filter(|server| *server != VACANT)
    }

    /// The other server of the pair; `None` when `server` does not belong to the pair, or is alone in it.
    #[must_use]
    pub fn peer_of(&self, server: ServerId) -> Option<ServerId> {
        let peer = match self.servers {
            [first, second] if first == server => second,
            [first, second] if second == server => first,
            [_, _] => VACANT,
        };
        (peer != VACANT).then_some(peer)
    }

    /// The last epoch of its primary in which the secondary `server` may acknowledge a change that it has only received. Its right to lead
    /// then ends with this run of its daemon (R16), and only a new epoch can change that. A later epoch may belong to a record that
    /// `server` has not applied.
    #[must_use]
    pub fn acknowledges_on_receipt(&self, server: ServerId) -> Option<Epoch> {
        let is_tied = self.primary != Some(server) && self.received_only.contains(&server);
        (is_tied && self.ack == AckMode::Receipt).then_some(self.epoch)
    }

    /// The operators' wish for the module on `server`.
    #[must_use]
    pub fn wanted_on(&self, server: ServerId) -> Wanted {
        self.wanted.get(&server).copied().unwrap_or(Wanted::Stopped)
    }
}
