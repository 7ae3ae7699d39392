//! Finds where the units of a module listen now, for a checker whose port is closed. It follows no path of the application, so the
//! daemon calls it directly.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use module::{Configuration, Probe, ProbeProtocol};

use crate::processes::{self, Process};
use crate::systemd::{Systemd, is_among};
use crate::{Result, databases, profile};

/// The longest pause between two probes of a port that has not spoken the protocol.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A silent port costs 3 s.
const PORTS_TRIED_MAX: usize = 4;

/// The listeners of one module.
pub struct Listeners {
    root: PathBuf,
    units: Vec<String>,
    /// The ports that its checkers name.
    checked: Vec<u16>,
    /// For the port of a checker, each other port that has not spoken its protocol.
    rejected: BTreeMap<(u16, u16), Rejected>,
}

/// The first and the last of consecutive probes in which a port has not spoken a protocol.
struct Rejected {
    first: Instant,
    last: Instant,
}

impl Rejected {
    /// The pauses grow, because a server may listen long before it responds, while servers such as SSH penalize frequent probes.
    fn is_due(&self, now: Instant) -> bool {
        now - self.last >= (self.last - self.first).min(PAUSE_MAX)
    }
}

impl Listeners {
    /// Those of the module with this configuration.
    pub fn of(root: &Path, configuration: &Configuration) -> Listeners {
        let checkers = configuration.watching.checkers.iter();
        let checked = checkers.filter_map(|checker| match checker.probe {
            Probe::Tcp { port, .. } => Some(port),
            _ => None,
        });
        Listeners {
            root: root.to_owned(),
            units: configuration.units.names.clone(),
            checked: checked.collect(),
            rejected: BTreeMap::new(),
        }
    }

    /// The addresses that may take the place of `port` in a checker with `protocol`. The best one comes first.
    ///
    /// # Errors
    /// systemd does not respond.
    pub fn find(&mut self, protocol: Option<ProbeProtocol>, port: u16) -> Result<Vec<SocketAddr>> {
        if self.units.is_empty() {
            return Ok(Vec::new());
        }
        let units = Systemd::of(&self.root).with_related(&self.units)?;
        let mut own = processes::all();
        own.retain(|process| is_among(&process.unit, &units));
        let Some(protocol) = protocol else {
            let mut all = self.unchecked(own.iter(), port);
            all.retain(|address| {
                !address.ip().is_loopback() && module::is_fixed_port(address.port())
            });
            return Ok(all);
        };
        // A database responds to any request, so only the name of its program shows its protocol.
        let spoken_by = |process: &Process| ProbeProtocol::named(databases::of(process)?.protocol);
        if !matches!(protocol, ProbeProtocol::Http | ProbeProtocol::Generic) {
            let servers = own
                .iter()
                .filter(|process| spoken_by(process) == Some(protocol));
            return Ok(self.unchecked(servers, port));
        }
        let others = own.iter().filter(|process| spoken_by(process).is_none());
        let mut candidates = self.unchecked(others, port);
        candidates.dedup_by_key(|address| address.port());
        let speaks = |address| {
            profile::probe_protocol(reachable(address)).and_then(ProbeProtocol::named)
                == Some(protocol)
        };
        let found = self.first_speaking(port, &candidates, Instant::now(), speaks);
        Ok(Vec::from_iter(found))
    }

    /// The first of `candidates` that is due for a probe and `speaks` the protocol of the checker for `port`.
    fn first_speaking(
        &mut self,
        port: u16,
        candidates: &[SocketAddr],
        now: Instant,
        speaks: impl Fn(SocketAddr) -> bool,
    ) -> Option<SocketAddr> {
        let is_open = |other| candidates.iter().any(|address| address.port() == other);
        self.rejected
            .retain(|(checked, other), _| *checked != port || is_open(*other));
        let due = Vec::from_iter(candidates.iter().copied().filter(|address| {
            let rejected = self.rejected.get(&(port, address.port()));
            rejected.is_none_or(|rejected| rejected.is_due(now))
        }));
        for address in due.into_iter().take(PORTS_TRIED_MAX) {
            let key = (port, address.port());
            let earlier = self.rejected.remove(&key);
            if speaks(address) {
                return Some(address);
            }
            let first = earlier.map_or(now, |rejected| rejected.first);
            self.rejected.insert(key, Rejected { first, last: now });
        }
        None
    }

    /// The TCP listeners of `processes` that no checker but the one for `port` names. Those for other machines come first.
    fn unchecked<'a>(
        &self,
        processes: impl Iterator<Item = &'a Process>,
        port: u16,
    ) -> Vec<SocketAddr> {
        let listeners = processes::all_listeners(processes).into_iter();
        let mut all =
            Vec::from_iter(listeners.filter_map(|(address, is_tcp)| is_tcp.then_some(address)));
        all.retain(|address| address.port() == port || !self.checked.contains(&address.port()));
        all.sort_by_key(|address| {
            (
                address.port() != port,
                address.ip().is_loopback(),
                !module::is_fixed_port(address.port()),
                address.port(),
                address.is_ipv6(),
            )
        });
        all
    }
}

pub(crate) fn reachable(listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V4(_) | IpAddr::V6(_) => listener,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Searches every 30 s for an hour. Returns the second and the port of each probe.
    fn probes(ports: &[u16], speaks: impl Fn(u64, u16) -> bool) -> Vec<(u64, u16)> {
        let mut listeners = Listeners {
            root: PathBuf::new(),
            units: Vec::new(),
            checked: vec![80],
            rejected: BTreeMap::new(),
        };
        let address = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
        let candidates = Vec::from_iter(ports.iter().map(address));
        let (start, probes) = (Instant::now(), RefCell::new(Vec::new()));
        (0..3600).step_by(30).find_map(|second| {
            let now = start + Duration::from_secs(second);
            listeners.first_speaking(80, &candidates, now, |address| {
                probes.borrow_mut().push((second, address.port()));
                speaks(second, address.port())
            })
        });
        probes.into_inner()
    }

    #[test]
    fn regression_a_server_that_listens_before_it_responds_is_found_soon() {
        let probes = probes(&[8081], |second, _| second >= 45);
        assert_eq!(probes.last(), Some(&(60, 8081)));
    }

    #[test]
    fn a_port_of_another_protocol_is_probed_less_and_less_often() {
        let probes = probes(&[22], |_, _| false);
        let seconds = Vec::from_iter(probes.iter().map(|(second, _)| *second));
        let expected = [0, 30, 60, 120, 240, 480, 960, 1560, 2160, 2760, 3360];
        assert_eq!(seconds, expected);
    }

    #[test]
    fn ports_of_other_protocols_do_not_hide_a_later_one() {
        let probes = probes(&[21, 22, 23, 25, 8081], |_, port| port == 8081);
        assert_eq!(probes.last(), Some(&(90, 8081)));
    }
}
