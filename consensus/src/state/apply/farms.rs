//! Applies the commands of farm and light modules. Buckets move in the order revoke, confirm, grant (R15).

use std::collections::{BTreeMap, BTreeSet};

use super::super::ClusterState;
use super::super::command::{
    Accepted, ConfirmRevoked, InstallFarm, ReconfigureFarm, SetDrained, SetPresence, SetWanted,
};
use super::super::events::{EventKind, FarmEvent};
use super::super::farm::{
    Deal, FARM_GROUPS_MAX, FARM_SERVERS_MAX, FarmRecord, FarmServer, Presence, Share,
};
use super::super::ids::{Epoch, EventId, ModuleName, ServerId};
use super::super::mirror::Wanted;
use super::super::rejection::{Rejection, RunningConflict};
use super::EntryContext;

impl ClusterState {
    pub(super) fn install_farm(
        &mut self,
        entry: EntryContext<'_>,
        command: &InstallFarm,
    ) -> Result<Accepted, Rejection> {
        self.check_new_module(&command.name)?;
        self.check_addresses(&command.name, &command.settings.addresses)?;
        let mut farm = FarmRecord {
            name: command.name.clone(),
            installation: entry.index,
            is_light: command.is_light,
            key: command.key,
            settings: command.settings.clone(),
            layout: entry.index,
            epoch: self.epoch_floor,
            servers: BTreeMap::new(),
            granted: Deal::new(),
            next: Deal::new(),
            unconfirmed: BTreeSet::new(),
            last_cause: EventId::default(),
        };
        self.set_powers(&mut farm, &command.powers)?;
        self.farms.were_used = true;
        let installed = FarmEvent::Installed(self.named_all(farm.servers.keys().copied()));
        self.change_farm(entry, farm, Some(EventKind::Farm(installed)), None);
        Ok(Accepted::Done)
    }

    pub(super) fn reconfigure_farm(
        &mut self,
        entry: EntryContext<'_>,
        command: &ReconfigureFarm,
    ) -> Result<Accepted, Rejection> {
        let before = self.farm_at(&command.name, command.epoch)?;
        self.check_addresses(&command.name, &command.settings.addresses)?;
        let mut farm = before.clone();
        farm.settings = command.settings.clone();
        self.set_powers(&mut farm, &command.powers)?;
        if farm == *before {
            return Ok(Accepted::Unchanged);
        }
        if command.changes_layout || farm.settings.addresses != before.settings.addresses {
            check_stopped(before, RunningConflict::Layout)?;
            farm.layout = entry.index;
        }
        let added = farm
            .servers
            .keys()
            .find(|id| !before.servers.contains_key(id));
        let kind = match added {
            Some(server) => EventKind::Farm(FarmEvent::ServerAdded(self.named(*server))),
            None => EventKind::ModuleReconfigured {
                first_start_again: false,
            },
        };
        self.change_farm(entry, farm, Some(kind), None);
        Ok(Accepted::Done)
    }

    pub(super) fn uninstall_farm(
        &mut self,
        entry: EntryContext<'_>,
        farm: &FarmRecord,
    ) -> Result<Accepted, Rejection> {
        check_stopped(farm, RunningConflict::Clients)?;
        self.epoch_floor = self.epoch_floor.max(farm.epoch);
        self.farms.records.remove(&farm.name);
        self.record(
            entry,
            Some((&farm.name, farm.epoch)),
            EventKind::ModuleUninstalled,
            None,
        );
        Ok(Accepted::Done)
    }

    /// Notes the wish alone. The server itself gives its buckets away before it stops.
    pub(super) fn set_wanted_of_farm(
        &mut self,
        entry: EntryContext<'_>,
        mut farm: FarmRecord,
        command: &SetWanted,
    ) -> Result<Accepted, Rejection> {
        let &SetWanted { server, wanted, .. } = command;
        let there = self.farm_server(&mut farm, server)?;
        if std::mem::replace(&mut there.wanted, wanted) == wanted {
            return Ok(Accepted::Unchanged);
        }
        let server = self.named(server);
        let kind = EventKind::WantedChanged { server, wanted };
        self.record(entry, Some((&farm.name, farm.epoch)), kind, None);
        self.farms.records.insert(farm.name.clone(), farm);
        Ok(Accepted::Done)
    }

    /// Even a server that says `Absent` must confirm the new epoch, because its proposal may arrive after it has begun to serve again.
    pub(super) fn set_presence(
        &mut self,
        entry: EntryContext<'_>,
        command: &SetPresence,
    ) -> Result<Accepted, Rejection> {
        let mut farm = self.farm_at(&command.module, command.epoch)?.clone();
        let there = self.farm_server(&mut farm, command.server)?;
        let server = self.named(command.server);
        if self.is_down(command.server) {
            let module = command.module.clone();
            return Err(Rejection::CountsAsDown { module, server });
        }
        there.presence = command.presence;
        there.mac = command.mac.or(there.mac);
        if command.presence == Presence::Absent {
            there.stragglers.clear();
        }
        let changed = FarmEvent::PresenceChanged(server, command.presence);
        self.change_farm(entry, farm, Some(EventKind::Farm(changed)), None);
        Ok(Accepted::Done)
    }

    pub(super) fn confirm_revoked(
        &mut self,
        command: &ConfirmRevoked,
    ) -> Result<Accepted, Rejection> {
        let mut farm = self.farm_at(&command.module, command.epoch)?.clone();
        if command.stragglers.len() > FARM_GROUPS_MAX {
            return Err(Rejection::FarmSize);
        }
        let there = self.farm_server(&mut farm, command.server)?;
        if there.presence != Presence::Absent {
            there.stragglers.clone_from(&command.stragglers);
        }
        farm.unconfirmed.remove(&command.server);
        farm.grant_if_confirmed();
        self.farms.records.insert(farm.name.clone(), farm);
        Ok(Accepted::Done)
    }

    pub(super) fn set_drained(
        &mut self,
        entry: EntryContext<'_>,
        command: &SetDrained,
    ) -> Result<Accepted, Rejection> {
        let &SetDrained { server, is_drained } = command;
        let who = self.server(server)?.who();
        if self.farms.drained.contains(&server) == is_drained {
            return Ok(Accepted::Unchanged);
        }
        let mut farms = self.farms_of(server);
        farms.retain(|farm| !farm.is_light);
        let event = if !is_drained {
            self.farms.drained.remove(&server);
            FarmEvent::Undrained(who)
        } else if farms.is_empty() {
            return Err(Rejection::NoFarm { server: who });
        } else {
            self.farms.drained.insert(server);
            FarmEvent::Drained(who)
        };
        for farm in farms {
            self.change_farm(entry, farm, Some(EventKind::Farm(event.clone())), None);
        }
        Ok(Accepted::Done)
    }

    /// Gives the buckets of `server` away without its word, because its filter is closed: its lease has run out, or its next daemon has
    /// removed the filter. The new epoch also refuses proposals of the server that are still on their way.
    pub(super) fn lose_farm_server(
        &mut self,
        entry: EntryContext<'_>,
        server: ServerId,
        cause: EventId,
    ) {
        for mut farm in self.farms_of(server) {
            let lost = EventKind::Farm(FarmEvent::ServerLost(self.named(server)));
            let kind = farm.is_served_by(server).then_some(lost);
            farm.granted.remove(&server);
            if let Some(there) = farm.servers.get_mut(&server) {
                there.presence = Presence::Absent;
                there.stragglers.clear();
            }
            self.change_farm(entry, farm, kind, Some(cause));
        }
    }

    pub(super) fn check_serves_no_farm(&self, server: ServerId) -> Result<(), Rejection> {
        let mut farms = self.farms.records.values();
        match farms.find(|farm| farm.is_served_by(server)) {
            Some(farm) => Err(Rejection::ServesFarm {
                module: farm.name.clone(),
                server: self.named(server),
            }),
            None => Ok(()),
        }
    }

    /// Takes a former member, which serves nothing, out of all farms. Its `successor` gets its places and weights.
    pub(super) fn vacate_farms(
        &mut self,
        entry: EntryContext<'_>,
        server: ServerId,
        successor: Option<ServerId>,
    ) {
        self.farms.drained.remove(&server);
        for mut farm in self.farms_of(server) {
            let place = farm.servers.remove(&server);
            farm.servers.extend(successor.zip(place));
            let added = successor.map(|id| FarmEvent::ServerAdded(self.named(id)));
            self.change_farm(entry, farm, added.map(EventKind::Farm), None);
        }
    }

    /// The one door through which the epoch of a farm grows (R1).
    fn change_farm(
        &mut self,
        entry: EntryContext<'_>,
        mut farm: FarmRecord,
        kind: Option<EventKind>,
        cause: Option<EventId>,
    ) {
        farm.revoke(&self.farms.drained);
        if let Some(kind) = kind {
            farm.last_cause = self.record(entry, Some((&farm.name, farm.epoch)), kind, cause);
        }
        self.farms.records.insert(farm.name.clone(), farm);
    }

    fn set_powers(
        &self,
        farm: &mut FarmRecord,
        powers: &BTreeMap<ServerId, Vec<u32>>,
    ) -> Result<(), Rejection> {
        if powers.is_empty() || powers.values().any(|each| each.len() > FARM_GROUPS_MAX) {
            return Err(Rejection::FarmSize);
        }
        for (server, powers) in powers {
            self.server(*server)?;
            match farm.servers.get_mut(server) {
                Some(known) => known.share.powers.clone_from(powers),
                None => add_server(farm, *server, powers.clone())?,
            }
        }
        Ok(())
    }

    fn farms_of(&self, server: ServerId) -> Vec<FarmRecord> {
        let farms = self.farms.records.values();
        farms
            .filter(|farm| farm.servers.contains_key(&server))
            .cloned()
            .collect()
    }

    fn farm_at(&self, name: &ModuleName, given: Epoch) -> Result<&FarmRecord, Rejection> {
        let module = name.clone();
        match self.farm(name) {
            Some(farm) if farm.epoch == given => Ok(farm),
            Some(farm) => Err(Rejection::StaleEpoch {
                module,
                given,
                current: farm.epoch,
            }),
            None => Err(Rejection::UnknownModule { module }),
        }
    }

    fn farm_server<'a>(
        &self,
        farm: &'a mut FarmRecord,
        server: ServerId,
    ) -> Result<&'a mut FarmServer, Rejection> {
        farm.servers
            .get_mut(&server)
            .ok_or_else(|| Rejection::NotOfFarm {
                module: farm.name.clone(),
                server: self.named(server),
            })
    }
}

fn add_server(farm: &mut FarmRecord, server: ServerId, powers: Vec<u32>) -> Result<(), Rejection> {
    let is_free = |slot: &u8| farm.servers.values().all(|each| each.share.slot != *slot);
    let slot = (0..FARM_SERVERS_MAX)
        .find(is_free)
        .ok_or(Rejection::FarmSize)?;
    let added = FarmServer {
        share: Share { slot, powers },
        wanted: Wanted::Stopped,
        presence: Presence::Absent,
        mac: None,
        stragglers: Vec::new(),
    };
    farm.servers.insert(server, added);
    Ok(())
}

fn check_stopped(farm: &FarmRecord, why: RunningConflict) -> Result<(), Rejection> {
    if farm.is_running() {
        let module = farm.name.clone();
        return Err(Rejection::ModuleRunning { module, why });
    }
    Ok(())
}
