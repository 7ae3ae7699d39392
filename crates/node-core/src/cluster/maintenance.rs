//! The modules and servers that are in maintenance. Modules are identified by their installation.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::MaintenanceView;
use consensus::state::{ClusterState, ModuleName, ServerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A document of the cluster state in JSON.
pub trait JsonDocument: Default + PartialEq + Serialize + DeserializeOwned {
    const NAME: &str;

    fn of(state: &ClusterState) -> Self {
        let mut document: Self = state
            .documents
            .get(Self::NAME)
            .and_then(|it| serde_json::from_slice(&it.content).ok())
            .unwrap_or_default();
        document.follow(state);
        document
    }

    /// Adapts the stored content to the present state.
    fn follow(&mut self, _state: &ClusterState) {}

    /// Drops the entries of modules and servers that are gone.
    fn prune(&mut self, state: &ClusterState);
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Maintenance {
    pub modules: BTreeMap<u64, Window>,
    pub servers: BTreeMap<u64, ServerWindow>,
    /// Modules that a daemon has stopped to change their directories. If it dies, another one starts them.
    pub restarts: BTreeMap<u64, DaemonRun>,
    /// Package updates that have not reached the data.
    pub updates: Vec<PendingUpdate>,
    /// By server and module. They let a standby finish its update after the loss of the primary.
    pub conversions: BTreeMap<u64, BTreeMap<String, Conversions>>,
    pub operations: BTreeMap<ModuleName, super::operation::Operation>,
    /// By installation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub farm_sources: BTreeMap<u64, super::farm_source::FarmSource>,
    /// The last witness that joined with a restricted token. It may have left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restricted_witness: Option<ServerId>,
}

/// The member that is a restricted witness.
pub fn restricted_witness(state: &ClusterState) -> Option<ServerId> {
    let last = Maintenance::of(state).restricted_witness;
    last.filter(|it| state.members.contains_key(it))
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Window {
    pub author: String,
    pub reason: String,
    pub since_unix_ms: u64,
    pub until_unix_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerWindow {
    /// A replacement with this name inherits the maintenance, as it does the stopped modules. Empty before 0.4.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub window: Window,
    /// The modules that ran elsewhere but not on this server. They stay stopped afterwards.
    pub stopped: BTreeSet<u64>,
    pub was_drained: bool,
    /// Its modules may be started again.
    pub is_ending: bool,
}

/// One run of a daemon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DaemonRun {
    pub server: u64,
    pub incarnation: u64,
}

impl DaemonRun {
    pub fn is_over(self, state: &ClusterState) -> bool {
        state
            .members
            .get(&ServerId(self.server))
            .is_none_or(|it| it.is_down || it.incarnation.0 > self.incarnation)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingUpdate {
    pub module: String,
    /// The server that got it as the standby.
    pub server: u64,
    pub package: String,
    pub version: String,
    /// The version before it, which is the higher one after a downgrade.
    pub former_version: String,
    /// The other server has applied this version or a later one to the data.
    pub is_superseded: bool,
    /// The version that the other server knows the data to have.
    pub data_version: Option<String>,
    /// The server has been primary since.
    pub was_primary: bool,
}

/// What the package manager of one server has done to the data of a module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conversions {
    /// Set before dpkg starts, and cleared when `versions` has its result.
    pub is_incomplete: bool,
    /// By package.
    pub versions: BTreeMap<String, String>,
}

impl JsonDocument for Maintenance {
    const NAME: &str = "maintenance";

    fn follow(&mut self, state: &ClusterState) {
        let inherit = |(id, window): (u64, ServerWindow)| {
            let heir = state.members.values().find(|it| {
                state.removed.contains(&ServerId(id))
                    && it.id.0 > id
                    && it.name.as_str() == window.name
            });
            (heir.map_or(id, |it| it.id.0), window)
        };
        self.servers = std::mem::take(&mut self.servers)
            .into_iter()
            .map(inherit)
            .collect();
    }

    fn prune(&mut self, state: &ClusterState) {
        let installed = BTreeSet::from_iter(state.outlines().map(|it| it.installation));
        self.modules.retain(|it, _| installed.contains(it));
        self.updates
            .retain(|it| state.members.contains_key(&ServerId(it.server)));
        self.conversions
            .retain(|it, _| state.members.contains_key(&ServerId(*it)));
        self.operations
            .retain(|_, it| state.members.contains_key(&it.server));
        self.restarts.retain(|it, _| installed.contains(it));
        self.farm_sources.retain(|it, _| installed.contains(it));
        self.servers
            .retain(|it, _| state.members.contains_key(&ServerId(*it)));
    }
}

/// The maintenance of `module`, unless it has expired. That needs no quorum.
pub fn of_module(state: &ClusterState, module: &ModuleName, now_unix_ms: u64) -> Option<Window> {
    let mut all = Some(Maintenance::of(state).modules).filter(|it| !it.is_empty())?;
    all.remove(&state.outline(module)?.installation)
        .filter(|it| !it.has_expired(now_unix_ms))
}

/// True when no module may be started on `server`.
pub fn blocks(state: &ClusterState, server: ServerId) -> bool {
    Maintenance::of(state)
        .servers
        .get(&server.0)
        .is_some_and(|it| !it.is_ending)
}

/// True when the module or one of its servers is in maintenance.
pub fn affects(state: &ClusterState, module: &consensus::state::Outline) -> bool {
    let all = Maintenance::of(state);
    all.modules.contains_key(&module.installation)
        || module.hosts().any(|it| all.servers.contains_key(&it.0))
}

impl Window {
    pub fn has_expired(&self, now_unix_ms: u64) -> bool {
        self.until_unix_ms.is_some_and(|until| until <= now_unix_ms)
    }

    pub fn view(self) -> MaintenanceView {
        let Window {
            author,
            reason,
            since_unix_ms,
            until_unix_ms,
        } = self;
        MaintenanceView {
            author,
            reason,
            since_unix_ms,
            until_unix_ms,
        }
    }

    /// Who, when and why.
    pub fn summary(&self) -> String {
        let until = self
            .until_unix_ms
            .map(|it| format!(" until {}", utc(it)))
            .unwrap_or_default();
        let reason = if self.reason.is_empty() {
            String::new()
        } else {
            format!(": {}", self.reason)
        };
        format!(
            "set by {} at {}{until}{reason}",
            self.author,
            utc(self.since_unix_ms)
        )
    }
}

pub fn utc(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms)
        .ok()
        .and_then(chrono::DateTime::from_timestamp_millis);
    time.unwrap_or_default().format("%F %T UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_read() {
        let stored = r#"{"modules":{"7":{"author":"root","reason":"vacuum","since_unix_ms":1000,"until_unix_ms":61000}},
            "servers":{"2":{"window":{"author":"root"},"stopped":[9],"was_drained":true,"is_ending":false}},
            "restarts":{"9":{"server":1,"incarnation":3}},
            "conversions":{"1":{"db":{"is_incomplete":true,"versions":{"shop":"2"}}}},"later":1}"#;
        let read: Maintenance = serde_json::from_str(stored).unwrap();
        let window = &read.modules[&7];
        assert_eq!(
            window.summary(),
            "set by root at 1970-01-01 00:00:01 UTC until 1970-01-01 00:01:01 UTC: vacuum"
        );
        assert!(!window.has_expired(60_999) && window.has_expired(61_000));
        assert!(read.servers[&2].was_drained && read.servers[&2].stopped.contains(&9));
        assert_eq!(read.restarts[&9].incarnation, 3);
        assert_eq!(read.conversions[&1]["db"].versions["shop"], "2");
    }
}
