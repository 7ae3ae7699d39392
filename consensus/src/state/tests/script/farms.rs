//! The lines of a script about farms.

use super::{Script, Words, module, secret};
use crate::state::command::{
    ConfirmRevoked, InstallFarm, ReconfigureFarm, SetDrained, SetPresence,
};
use crate::state::*;

impl Script {
    pub(super) fn set_up_farm(&mut self, words: &Words<'_>) {
        let (farm, servers) = (words.at(1), &words.plain[2..]);
        self.must(&format!("farm {farm} {}", servers.join(" ")));
        for server in servers {
            self.must(&format!("offer {farm} {server} taking"));
        }
        for server in servers {
            self.must(&format!("confirm {farm} {server}"));
        }
    }

    pub(super) fn farm_command(&self, words: &Words<'_>) -> Command {
        let name = module(words.at(1));
        let current = self.state.farm(&name).map_or(Epoch(0), |farm| farm.epoch);
        let epoch = words.number("epoch").map_or(current, Epoch);
        let settings = FarmSettings {
            package: PackageHash(secret("package")),
            addresses: vec![
                words
                    .options
                    .get("address")
                    .unwrap_or(&"10.0.1.100")
                    .parse()
                    .unwrap(),
            ],
            heart_timeout_ms: None,
        };
        let power = u32::try_from(words.number("power").unwrap_or(1)).unwrap();
        let powers = || {
            words.plain[2..]
                .iter()
                .map(|each| (self.id(each), vec![power]))
                .collect()
        };
        match words.at(0) {
            "farm" => Command::InstallFarm(InstallFarm {
                name,
                is_light: false,
                key: [7; 16],
                settings,
                powers: powers(),
            }),
            "refarm" => Command::ReconfigureFarm(ReconfigureFarm {
                name,
                epoch,
                settings,
                changes_layout: false,
                powers: powers(),
            }),
            "offer" => Command::SetPresence(SetPresence {
                module: name,
                epoch,
                server: self.id(words.at(2)),
                presence: match words.at(3) {
                    "taking" => Presence::Taking,
                    "finishing" => Presence::Finishing,
                    _absent => Presence::Absent,
                },
                mac: Some([2; 6]),
            }),
            "confirm" => Command::ConfirmRevoked(ConfirmRevoked {
                module: name,
                epoch,
                server: self.id(words.at(2)),
                stragglers: words
                    .number("stragglers")
                    .map(|bits| [bits; 16])
                    .into_iter()
                    .collect(),
            }),
            verb => Command::SetDrained(SetDrained {
                server: self.id(words.at(1)),
                is_drained: verb == "drain",
            }),
        }
    }

    pub(super) fn changes_of_farms(&self, before: &ClusterState) -> String {
        let farms = self.state.farms.records.values();
        let changed = farms.filter(|farm| before.farm(&farm.name) != Some(farm));
        changed.map(|farm| self.shown_farm(farm)).collect()
    }

    fn shown_farm(&self, farm: &FarmRecord) -> String {
        let stragglers = farm
            .servers
            .iter()
            .filter(|(_, each)| !each.stragglers.is_empty());
        format!(
            "{}: granted {}, next {}, waits for {}, old connections on {}\n",
            farm.name,
            self.names(farm.granted.keys().copied()),
            self.names(farm.next.keys().copied()),
            self.names(farm.unconfirmed.clone()),
            self.names(stragglers.map(|(id, _)| *id)),
        )
    }
}
