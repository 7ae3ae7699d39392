//! The committed record of a farm or light module: which servers serve, and with which weights.
//!
//! The record has no bucket table. Each server computes the same table from a [`Deal`]. This file relies on one property of that
//! computation: when a server leaves a deal, no other server loses a bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::ids::{Epoch, EventId, ModuleName, PackageHash, ServerId};
use super::mirror::Wanted;

/// Most servers of a farm.
pub const FARM_SERVERS_MAX: u8 = 16;
/// Most groups of a farm.
pub const FARM_GROUPS_MAX: usize = 8;

/// One bit for each bucket of a group.
pub type BucketBits = [u64; 16];

/// The servers among which the buckets are dealt.
pub type Deal = BTreeMap<ServerId, Share>;

/// All farm and light modules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Farms {
    /// The modules.
    pub records: BTreeMap<ModuleName, FarmRecord>,
    /// Servers that take no new clients of any farm.
    pub drained: BTreeSet<ServerId>,
    /// A farm was installed once. Nothing reads it, but it is part of the stored format.
    pub were_used: bool,
}

/// The claim of one server to buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// Its place in the farm, which decides which buckets it prefers.
    pub slot: u8,
    /// Its weight in each group.
    pub powers: Vec<u32>,
}

/// What a server offers to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The application does not run there.
    Absent,
    /// The application serves the connections that it has, and wants no new ones.
    Finishing,
    /// The application takes new clients.
    Taking,
}

/// One server of a farm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmServer {
    /// The share that it gets while it takes clients.
    pub share: Share,
    /// The operators' wish.
    pub wanted: Wanted,
    /// Its own last word, or `Absent` since it was lost.
    pub presence: Presence,
    /// The hardware address with which it served last.
    pub mac: Option<[u8; 6]>,
    /// For each group, the buckets of others in which it still has connections. Empty when there are none.
    pub stragglers: Vec<BucketBits>,
}

/// The part of a configuration that the cluster state needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmSettings {
    /// The package with the configuration.
    pub package: PackageHash,
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// As [`super::MirrorRecord::heart_timeout_ms`].
    pub heart_timeout_ms: Option<u32>,
}

/// The committed state of one farm or light module.
///
/// Invariant (R15): a server with a lease takes new clients only in buckets that `granted` deals to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmRecord {
    /// Name of the module.
    pub name: ModuleName,
    /// The entry that installed the module.
    pub installation: u64,
    /// A light module only runs and watches its application.
    pub is_light: bool,
    /// The key of the hash that puts clients into buckets.
    pub key: [u8; 16],
    /// The configuration in force.
    pub settings: FarmSettings,
    /// The entry since which addresses and rules are the same. A filter that was set up before it sorts packets differently.
    pub layout: u64,
    /// Grows with every change of a deal, of a presence or of the configuration.
    pub epoch: Epoch,
    /// Its servers.
    pub servers: BTreeMap<ServerId, FarmServer>,
    /// The deal in force.
    pub granted: Deal,
    /// The deal to come. A bucket that has another owner in it is revoked: nobody takes new clients there.
    pub next: Deal,
    /// Servers that may lose buckets to `next` and have not confirmed this epoch.
    pub unconfirmed: BTreeSet<ServerId>,
    /// The event of the last change.
    pub last_cause: EventId,
}

impl FarmRecord {
    /// The kind of module, as `mode` of its configuration names it.
    #[must_use]
    pub fn mode(&self) -> &'static str {
        if self.is_light { "light" } else { "farm" }
    }

    /// What `server` offers to clients.
    #[must_use]
    pub fn presence_of(&self, server: ServerId) -> Presence {
        let found = self.servers.get(&server);
        found.map_or(Presence::Absent, |each| each.presence)
    }

    /// True while `server` may have clients.
    #[must_use]
    pub fn is_served_by(&self, server: ServerId) -> bool {
        self.presence_of(server) != Presence::Absent || self.granted.contains_key(&server)
    }

    /// True unless the module is stopped everywhere.
    pub(super) fn is_running(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.any(|(id, each)| each.wanted == Wanted::Started || self.is_served_by(*id))
    }

    /// Begins a new epoch, which revokes the buckets that must move.
    pub(super) fn revoke(&mut self, drained: &BTreeSet<ServerId>) {
        self.epoch = self.epoch.next();
        let takers = self
            .servers
            .iter()
            .filter(|(id, each)| each.presence == Presence::Taking && !drained.contains(id));
        self.next = takers.map(|(id, each)| (*id, each.share.clone())).collect();
        let mut next = self.next.iter();
        let has_new_claim = next.any(|(id, share)| self.granted.get(id) != Some(share));
        let may_lose = |id: &ServerId| has_new_claim || !self.next.contains_key(id);
        self.unconfirmed = self.granted.keys().copied().filter(may_lose).collect();
        if self.settings.addresses.is_empty() {
            // Without an address no filter exists that could confirm.
            self.unconfirmed.clear();
        }
        self.grant_if_confirmed();
    }

    /// Grants the revoked buckets once every server that may lose one has confirmed.
    pub(super) fn grant_if_confirmed(&mut self) {
        if self.unconfirmed.is_empty() {
            self.granted.clone_from(&self.next);
        }
    }
}
