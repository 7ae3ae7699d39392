//! The facts that modules of every kind have on record.

use std::net::IpAddr;

use super::ClusterState;
use super::farm::FarmRecord;
use super::ids::{Epoch, EventId, ModuleName, PackageHash, ServerId};
use super::mirror::{MirrorRecord, Wanted};

/// A mirror, farm or light module, for code that treats them alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// Name of the module.
    pub name: ModuleName,
    /// The entry that installed it.
    pub installation: u64,
    /// The epoch of its record.
    pub epoch: Epoch,
    /// The package with the configuration in force.
    pub package: PackageHash,
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// The servers on which the record has the application: the primary of a mirror, or those that serve a farm.
    pub active: Vec<ServerId>,
    /// The event of the last change.
    pub last_cause: EventId,
    wanted: Vec<(ServerId, Wanted)>,
}

impl Outline {
    /// The servers of the module.
    pub fn hosts(&self) -> impl Iterator<Item = ServerId> {
        self.wanted.iter().map(|(server, _)| *server)
    }

    /// True when the module is installed on `server`.
    #[must_use]
    pub fn is_on(&self, server: ServerId) -> bool {
        self.hosts().any(|host| host == server)
    }

    /// The operators' wish for the module on `server`.
    #[must_use]
    pub fn wanted_on(&self, server: ServerId) -> Wanted {
        let found = self.wanted.iter().find(|(host, _)| *host == server);
        found.map_or(Wanted::Stopped, |(_, wanted)| *wanted)
    }
}

impl MirrorRecord {
    /// The facts that every module has.
    #[must_use]
    pub fn outline(&self) -> Outline {
        Outline {
            name: self.name.clone(),
            installation: self.installation,
            epoch: self.epoch,
            package: self.package,
            addresses: self.addresses.clone(),
            active: self.primary.into_iter().collect(),
            last_cause: self.last_cause,
            wanted: self.hosts().map(|id| (id, self.wanted_on(id))).collect(),
        }
    }
}

impl FarmRecord {
    /// The facts that every module has.
    #[must_use]
    pub fn outline(&self) -> Outline {
        let hosts = self.servers.keys().copied();
        Outline {
            name: self.name.clone(),
            installation: self.installation,
            epoch: self.epoch,
            package: self.settings.package,
            addresses: self.settings.addresses.clone(),
            active: hosts.filter(|id| self.is_served_by(*id)).collect(),
            last_cause: self.last_cause,
            wanted: self
                .servers
                .iter()
                .map(|(id, each)| (*id, each.wanted))
                .collect(),
        }
    }
}

impl ClusterState {
    /// The farm or light module of this name.
    #[must_use]
    pub fn farm(&self, module: &ModuleName) -> Option<&FarmRecord> {
        self.farms.records.get(module)
    }

    /// The module of this name, whatever its kind.
    #[must_use]
    pub fn outline(&self, module: &ModuleName) -> Option<Outline> {
        let mirror = self.modules.get(module).map(MirrorRecord::outline);
        mirror.or_else(|| self.farm(module).map(FarmRecord::outline))
    }

    /// All modules, mirrors first.
    pub fn outlines(&self) -> impl Iterator<Item = Outline> {
        let mirrors = self.modules.values().map(MirrorRecord::outline);
        mirrors.chain(self.farms.records.values().map(FarmRecord::outline))
    }
}
