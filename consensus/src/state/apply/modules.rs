//! Installs, changes, starts, stops and uninstalls modules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::super::ClusterState;
use super::super::command::{
    Accepted, ChangeDirectories, InstallModule, ReconfigureModule, SetWanted, UninstallModule,
};
use super::super::directories;
use super::super::events::EventKind;
use super::super::ids::{EventId, ModuleName, ServerId};
use super::super::mirror::{ADDRESSES_MAX, AckMode, MODULES_MAX, MirrorRecord, Wanted};
use super::super::rejection::{Rejection, RunningConflict};
use super::EntryContext;
use super::roles::leads_alone;

impl ClusterState {
    pub(super) fn install_module(
        &mut self,
        entry: EntryContext<'_>,
        command: &InstallModule,
    ) -> Result<Accepted, Rejection> {
        let &InstallModule {
            ref name,
            servers,
            package,
            ack,
            ref directories,
            ref addresses,
            heart_timeout_ms,
        } = command;
        self.check_new_module(name)?;
        let [first, second] = servers;
        let servers_named = [self.server(first)?.who(), self.server(second)?.who()];
        if first == second {
            return Err(Rejection::SameServerTwice {
                server: self.named(first),
            });
        }
        let directories = self.check_directories(name, servers, directories)?;
        self.check_addresses(name, addresses)?;
        let epoch = self.epoch_floor.next();
        let kind = EventKind::ModuleInstalled {
            servers: servers_named,
        };
        let last_cause = self.record(entry, Some((name, epoch)), kind, None);
        let record = MirrorRecord {
            name: name.clone(),
            installation: entry.index,
            servers,
            epoch,
            primary: None,
            in_sync: BTreeSet::new(),
            received_only: BTreeSet::new(),
            identical: false,
            diverged: BTreeMap::new(),
            unfilled: BTreeSet::new(),
            wanted: BTreeMap::from(servers.map(|server| (server, Wanted::Stopped))),
            ack,
            package,
            directories,
            addresses: addresses.to_vec(),
            heart_timeout_ms,
            last_cause,
        };
        self.modules.insert(name.clone(), record);
        Ok(Accepted::Done)
    }

    pub(super) fn check_new_module(&self, name: &ModuleName) -> Result<(), Rejection> {
        if self.outline(name).is_some() {
            return Err(Rejection::ModuleExists {
                module: name.clone(),
            });
        }
        if self.modules.len() + self.farms.records.len() >= MODULES_MAX {
            return Err(Rejection::ModulesFull);
        }
        Ok(())
    }

    /// The record with the configuration of `command`, and with the same roles.
    fn reconfigured(&self, command: &ReconfigureModule) -> Result<MirrorRecord, Rejection> {
        let name = &command.name;
        let record = self.module(name)?;
        // With files and without, the in-sync set means different things.
        if command.directories.is_empty() == record.has_files() {
            let given = command.directories.len();
            return Err(Rejection::DirectoryCount { given });
        }
        let directories = self.check_directories(name, record.servers, &command.directories)?;
        self.check_addresses(name, &command.addresses)?;
        Ok(MirrorRecord {
            package: command.package,
            addresses: command.addresses.clone(),
            heart_timeout_ms: command.heart_timeout_ms,
            ack: command.ack,
            directories,
            ..record.clone()
        })
    }

    pub(super) fn change_served_directories(
        &mut self,
        entry: EntryContext<'_>,
        command: &ChangeDirectories,
    ) -> Result<Accepted, Rejection> {
        let name = &command.configuration.name;
        let (record, mut changed) = (
            self.module(name)?,
            self.reconfigured(&command.configuration)?,
        );
        if changed == *record {
            return Ok(Accepted::Unchanged);
        }
        if !changed.may_replace_served(command.source, &record.directories) {
            return Err(Rejection::ModuleRunning {
                module: name.clone(),
                why: RunningConflict::Directories,
            });
        }
        // An addition of the peer that was proposed for the former directories is then refused.
        changed.epoch = record.epoch.next();
        let kind = EventKind::ModuleReconfigured {
            first_start_again: false,
        };
        self.record(entry, Some((name, changed.epoch)), kind, None);
        self.modules.insert(name.clone(), changed);
        Ok(Accepted::Done)
    }

    /// `source` is that of a `ChangeDirectories`.
    pub(super) fn reconfigure_module(
        &mut self,
        entry: EntryContext<'_>,
        command: &ReconfigureModule,
        source: Option<ServerId>,
    ) -> Result<Accepted, Rejection> {
        let name = &command.name;
        let (record, mut changed) = (self.module(name)?, self.reconfigured(command)?);
        if changed == *record {
            return Ok(Accepted::Unchanged);
        }
        let has_moved = changed.directories != record.directories;
        if has_moved && is_running(record) {
            return Err(Rejection::ModuleRunning {
                module: name.clone(),
                why: RunningConflict::Directories,
            });
        }
        // Two whole copies of the old directories say nothing about the new ones. With one, it is clear which server leads.
        let first_start_again = has_moved && source.is_none() && changed.in_sync.len() > 1;
        if let Some(source) = source {
            self.check_of_module(record, source)?;
            let has_added = changed
                .directories
                .iter()
                .any(|it| !record.directories.contains(it));
            if has_added && changed.in_sync.len() > 1 {
                changed.in_sync = BTreeSet::from([source]);
                changed.received_only.clear();
                changed.identical = false;
                changed.epoch = record.epoch.next();
            }
        } else if has_moved {
            changed.diverged.clear();
            // One whole copy leads. The other server's new directories do not hold a copy of anything yet.
            let others = changed
                .hosts()
                .filter(|host| !changed.in_sync.contains(host));
            changed.unfilled = match changed.in_sync.len() {
                1 => others.collect(),
                _ => BTreeSet::new(),
            };
        }
        if first_start_again {
            changed.in_sync.clear();
            changed.epoch = record.epoch.next();
        }
        // From now on the other copy may have the newest writes in memory only. Not so when the primary itself took over with writes that
        // it had only received: it acknowledges nothing with the other copy, which must count if the primary starts anew (R16).
        if let (Some(primary), AckMode::Receipt) = (changed.primary, changed.ack)
            && !changed.received_only.contains(&primary)
        {
            let others = changed.in_sync.iter().filter(|server| **server != primary);
            changed.received_only.extend(others.copied());
        }
        let (epoch, changes_roles) = (changed.epoch, changed.epoch != record.epoch);
        let event = self.record(
            entry,
            Some((name, epoch)),
            EventKind::ModuleReconfigured { first_start_again },
            None,
        );
        if changes_roles {
            changed.last_cause = event;
        }
        self.modules.insert(name.clone(), changed);
        Ok(Accepted::Done)
    }

    pub(super) fn uninstall_module(
        &mut self,
        entry: EntryContext<'_>,
        command: &UninstallModule,
    ) -> Result<Accepted, Rejection> {
        let UninstallModule { name } = command;
        if let Some(farm) = self.farm(name).cloned() {
            return self.uninstall_farm(entry, &farm);
        }
        let record = self.module(name)?;
        if is_running(record) {
            return Err(Rejection::ModuleRunning {
                module: name.clone(),
                why: RunningConflict::Uninstall,
            });
        }
        let epoch = record.epoch;
        self.epoch_floor = self.epoch_floor.max(epoch);
        self.modules.remove(name);
        self.record(
            entry,
            Some((name, epoch)),
            EventKind::ModuleUninstalled,
            None,
        );
        Ok(Accepted::Done)
    }

    /// Notes that operators want the module started or stopped on a server. A stopped primary steps down by itself once it has stopped. The
    /// roles of a stopped secondary change here, so that no writer waits for it.
    pub(super) fn set_wanted(
        &mut self,
        entry: EntryContext<'_>,
        command: &SetWanted,
    ) -> Result<Accepted, Rejection> {
        let &SetWanted {
            ref module,
            server,
            wanted,
        } = command;
        if let Some(farm) = self.farm(module).cloned() {
            return self.set_wanted_of_farm(entry, farm, command);
        }
        let record = self.module(module)?;
        self.check_of_module(record, server)?;
        if record.wanted_on(server) == wanted {
            return Ok(Accepted::Unchanged);
        }
        let epoch = record.epoch;
        if let Some(record) = self.modules.get_mut(module) {
            record.wanted.insert(server, wanted);
        }
        let kind = EventKind::WantedChanged {
            server: self.named(server),
            wanted,
        };
        let cause = self.record(entry, Some((module, epoch)), kind, None);
        match wanted {
            Wanted::Started => self.reconsider(entry, module, cause),
            Wanted::Stopped => self.on_stopped(entry, module, server, cause),
        }
        Ok(Accepted::Done)
    }

    fn on_stopped(
        &mut self,
        entry: EntryContext<'_>,
        module: &ModuleName,
        server: ServerId,
        cause: EventId,
    ) {
        let Some(record) = self.modules.get(module) else {
            return;
        };
        let Some(primary) = record.primary.filter(|primary| *primary != server) else {
            return;
        };
        if !record.in_sync.contains(&server) {
            // End an open addition of this server, because it would make the right of the only whole copy depend on a lease (R6).
            return self.end_proposals(module);
        }
        if !self.may_lose_secondary(record, primary, server) {
            return;
        }
        let kind = EventKind::SecondaryStopped {
            primary: self.named(primary),
            server: self.named(server),
        };
        self.change_roles(entry, module, leads_alone(primary, kind, Some(cause)));
    }

    /// Checks the directories. They may overlap only where the modules share no server.
    pub(super) fn check_directories(
        &self,
        name: &ModuleName,
        servers: [ServerId; 2],
        given: &[String],
    ) -> Result<Vec<String>, Rejection> {
        if given.is_empty() {
            return Ok(Vec::new());
        }
        let given = directories::checked(given)?;
        let shares = |other: &&MirrorRecord| {
            other.name != *name && other.hosts().any(|host| servers.contains(&host))
        };
        for other in self.modules.values().filter(shares) {
            for theirs in &other.directories {
                if let Some(directory) =
                    given.iter().find(|ours| directories::overlap(ours, theirs))
                {
                    return Err(Rejection::DirectoryOverlaps {
                        directory: directory.clone(),
                        other: Some(other.name.clone()),
                        other_directory: theirs.clone(),
                    });
                }
            }
        }
        Ok(given)
    }

    pub(super) fn check_addresses(
        &self,
        name: &ModuleName,
        given: &[IpAddr],
    ) -> Result<(), Rejection> {
        if given.len() > ADDRESSES_MAX {
            return Err(Rejection::AddressesMany { given: given.len() });
        }
        for (position, address) in given.iter().enumerate() {
            if let Some(by) = self.owner_of(name, &given[..position], *address) {
                return Err(Rejection::AddressTaken {
                    address: *address,
                    by,
                });
            }
        }
        Ok(())
    }

    fn owner_of(&self, name: &ModuleName, earlier: &[IpAddr], address: IpAddr) -> Option<String> {
        if earlier.contains(&address) {
            return Some("this module already, it was given twice".to_owned());
        }
        let others = self.outlines().filter(|other| other.name != *name);
        let module = others
            .filter(|other| other.addresses.contains(&address))
            .map(|m| format!("module {}", m.name));
        let members = self
            .members
            .values()
            .filter(|m| m.addresses.iter().any(|a| a.ip() == address));
        module
            .chain(members.map(|m| format!("{} {}", m.kind, m.name)))
            .next()
    }
}

fn is_running(record: &MirrorRecord) -> bool {
    record.primary.is_some()
        || record
            .wanted
            .values()
            .any(|wanted| *wanted == Wanted::Started)
}
