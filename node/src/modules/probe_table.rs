//! The results of the probes on this server, shared between the tasks that make them and the reports and checkers that read them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use api::peer::v1::{ProbeResult, ServedRecord, ServiceProbes};
use bytes::Bytes;
use consensus::state::{ModuleName, PackageHash, ServerId};
use parking_lot::Mutex;
use protect::compose::observation::StackState;
use protect::compose::verdict::{FAILURE_GRACE, Verdict};
use protect::guest::observation::Observation;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::core::troubles::probes::balancer::Polls;

/// An interface counts as cut off only while the other server keeps confirming it.
const CUT_OFF_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct ProbeTable {
    /// Makes a survey due.
    pub(crate) settings_changed: tokio::sync::Notify,
    pub(crate) modules: watch::Sender<BTreeMap<ModuleName, ModuleEntry>>,
    /// The clients of each virtual IP for which this server is the standby, as in `ClientConnections`.
    pub(crate) connections: Mutex<BTreeMap<IpAddr, Bytes>>,
    /// The connection of the last successful probe by each standby, and its time.
    pub(crate) channels: Mutex<BTreeMap<ServerId, (Instant, tonic::transport::Channel)>>,
    /// The applications that have no port for their clients.
    pub(crate) portless: Mutex<BTreeMap<ModuleName, Portless>>,
    /// The farms with a source that this server serves.
    pub(crate) farms: Mutex<BTreeMap<ModuleName, api::peer::v1::FarmProbes>>,
    /// The requests for a survey to which each farm has responded.
    pub(crate) farm_rounds: watch::Sender<BTreeMap<ModuleName, u64>>,
    /// The guests that this server serves.
    pub(crate) guests: Mutex<BTreeMap<ModuleName, GuestEntry>>,
    /// The containers that this server serves, or last served.
    pub(crate) stacks: watch::Sender<BTreeMap<ModuleName, StackEntry>>,
    /// The requests for the health URL of each installed module.
    pub(crate) polls: Mutex<BTreeMap<ModuleName, Polls>>,
    /// The port of that URL, once it was requested.
    pub(crate) health_port: std::sync::OnceLock<u16>,
    /// By virtual IP: its interface, and when that was last found cut off.
    cut_off: Mutex<BTreeMap<IpAddr, (String, Instant)>>,
}

pub(crate) struct GuestEntry {
    /// The start of the application that was observed.
    pub(crate) started_unix_ms: u64,
    /// When libvirt's files last showed that `found` is current.
    pub(crate) confirmed_at: Instant,
    pub(crate) found: Result<Observation, String>,
}

#[derive(Clone)]
pub(crate) struct StackEntry {
    /// The start of the application that was observed.
    pub(crate) started_unix_ms: u64,
    /// The requests for a survey that it responds to.
    pub(crate) round: u64,
    pub(crate) at: Instant,
    /// Since when each observation has found a failure.
    pub(crate) failed_at: Option<Instant>,
    pub(crate) found: Result<StackState, String>,
}

impl StackEntry {
    /// Why the module must be restarted.
    pub(crate) fn failure(self) -> Option<String> {
        let Verdict::Failed(finding, true) = self.found.ok()?.verdict else {
            return None;
        };
        (self.at - self.failed_at? >= FAILURE_GRACE).then_some(finding.why)
    }
}

pub(crate) struct Portless {
    /// The start of the application that was probed.
    pub(crate) started_unix_ms: u64,
    /// Names the closed ports.
    pub(crate) listening: ProbeResult,
    /// Why it must be restarted. Its agent takes this.
    pub(crate) failure: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct ModuleEntry {
    pub(crate) service: Option<(Run, ServiceProbes)>,
    pub(crate) probed_at: Option<Instant>,
    pub(crate) served: ServedRecord,
    /// The open ports of each running service, as `service` found them.
    pub(crate) ports_of_units: BTreeMap<String, BTreeSet<u16>>,
    /// The requests for a survey that `service` responds to.
    pub(crate) round: u64,
}

/// What was probed. A result counts only while this stays the same.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) started_unix_ms: u64,
    pub(crate) package: PackageHash,
    pub(crate) standby: Option<ServerId>,
}

impl ProbeTable {
    /// Reads the last observation of a guest, if that is from this start of its module.
    pub(crate) fn with_guest<T>(
        &self,
        module: &ModuleName,
        started_unix_ms: Option<u64>,
        read: impl FnOnce(&Observation) -> T,
    ) -> Option<T> {
        self.guests
            .lock()
            .get(module)
            .filter(|it| Some(it.started_unix_ms) == started_unix_ms)?
            .found
            .as_ref()
            .ok()
            .map(read)
    }

    /// The same for containers.
    pub(crate) fn stack(
        &self,
        module: &ModuleName,
        started_unix_ms: Option<u64>,
    ) -> Option<StackEntry> {
        self.stacks
            .borrow()
            .get(module)
            .filter(|it| Some(it.started_unix_ms) == started_unix_ms)
            .cloned()
    }

    pub(crate) fn entry(&self, module: &ModuleName) -> ModuleEntry {
        self.modules
            .borrow()
            .get(module)
            .cloned()
            .unwrap_or_default()
    }

    /// Records the interface of `address` as cut off, or with `None` as connected.
    pub(crate) fn set_cut_off(&self, address: IpAddr, interface: Option<String>) {
        let mut all = self.cut_off.lock();
        all.retain(|ip, (_, at)| *ip != address && at.elapsed() < CUT_OFF_FOR);
        all.extend(interface.map(|name| (address, (name, Instant::now()))));
    }

    pub(crate) fn is_cut_off(&self, interface: &str) -> bool {
        self.cut_off
            .lock()
            .values()
            .any(|(name, at)| name == interface && at.elapsed() < CUT_OFF_FOR)
    }
}
