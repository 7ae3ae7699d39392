//! Finds the ports of a system that hang. The calling thread must be in its network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::health::{GRACE, Seen};
use crate::databases::{self, Database};
use crate::processes::{self, Process};
use crate::{listeners, profile};

const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// A server may listen long before it responds, and some penalize frequent probes.
const FIRST_PROBES_MAX: u32 = 4;
const PROBES_MAX: usize = 64;

/// What is known about the ports since the boot.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ports {
    probes: BTreeMap<u16, Probe>,
    /// For each port, one client that waits to be accepted, and since when. This shows a hang in any protocol.
    waiting: BTreeMap<u16, (SocketAddr, Duration)>,
    /// The ports that no boot would open, each with the time at which it was first seen.
    strays: BTreeMap<u16, Duration>,
}

/// The requests to one TCP port.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Probe {
    count: u32,
    at: Duration,
    has_responded: bool,
    silent_since: Option<Duration>,
}

impl Ports {
    /// `all` are the processes of the system.
    pub(super) fn look(&mut self, all: &[Process], now: Duration) {
        let clients = processes::unaccepted();
        self.waiting
            .retain(|port, (client, _)| clients.contains(&(*port, *client)));
        for (port, client) in clients {
            self.waiting.entry(port).or_insert((client, now));
        }
        self.probe(all, now);
    }

    /// Adds what is known about the ports of `seen`.
    pub(super) fn complete(&self, seen: &mut Seen, now: Duration) {
        for port in seen.ports.keys() {
            if let Some(probe) = self.probes.get(port).filter(|probe| probe.has_responded) {
                seen.silences
                    .insert(*port, now - probe.silent_since.unwrap_or(now));
            }
            // The monitor of Podman only reserves a port, so it never accepts a client that came before the rules of the firewall.
            if seen.monitor.is_none()
                && self
                    .waiting
                    .get(port)
                    .is_some_and(|(_, since)| now - *since >= GRACE)
            {
                seen.stalled.insert(*port);
            }
        }
    }

    /// Returns the first of the `strays` that is no passing one.
    pub(super) fn lasting_stray(
        &mut self,
        strays: impl Iterator<Item = u16>,
        now: Duration,
    ) -> Option<u16> {
        self.strays = strays
            .map(|port| (port, *self.strays.get(&port).unwrap_or(&now)))
            .collect();
        let lasting = self.strays.iter().find(|(_, since)| now - **since >= GRACE);
        lasting.map(|(port, _)| *port)
    }

    /// The service of `port` gets a new chance.
    pub(super) fn on_restart(&mut self, port: u16) {
        self.probes
            .entry(port)
            .and_modify(|probe| probe.silent_since = None);
    }

    /// Sends a request to each port that is due.
    fn probe(&mut self, all: &[Process], now: Duration) {
        let mut open = BTreeMap::new();
        // A database may share its socket with another process, and comes last so that it gets its own request.
        for database in [None].into_iter().chain(databases::KNOWN.iter().map(Some)) {
            let protocol = |known: Option<&Database>| known.map(|known| known.protocol);
            let own = all
                .iter()
                .filter(|process| protocol(databases::of(process)) == protocol(database));
            for (bound, _) in processes::listeners(own)
                .into_iter()
                .filter(|(_, is_tcp)| *is_tcp)
            {
                open.insert(bound.port(), (listeners::reachable(bound), database));
            }
        }
        // MySQL blocks any other address from which logins are abandoned.
        open.retain(|_, (address, database)| database.is_none() || address.ip().is_loopback());
        let probes = &mut self.probes;
        probes.retain(|port, probe| open.contains_key(port) || probe.has_responded);
        open.keys()
            .take(PROBES_MAX)
            .for_each(|port| _ = probes.entry(*port).or_default());
        std::thread::scope(|scope| {
            for (port, probe) in probes.iter_mut() {
                let is_due = probe.count == 0
                    || now - probe.at >= PROBE_INTERVAL
                        && (probe.has_responded || probe.count < FIRST_PROBES_MAX);
                let Some(&(address, database)) = open.get(port).filter(|_| is_due) else {
                    continue;
                };
                scope.spawn(move || {
                    (probe.count, probe.at) = (probe.count.saturating_add(1), now);
                    let is_silent = || match database {
                        Some(database) => database.is_silent(address),
                        None => profile::is_silent(address),
                    };
                    if probe.has_responded {
                        probe.silent_since = is_silent().then(|| probe.silent_since.unwrap_or(now));
                    } else if database.is_some() {
                        probe.has_responded = !is_silent();
                    } else {
                        probe.has_responded = profile::probe_protocol(address).is_some();
                    }
                });
            }
        });
    }
}
