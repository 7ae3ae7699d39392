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

/// A port of another protocol is left alone for this long, because servers such as SSH penalize probes.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// A silent port costs 3 s.
const PORTS_TRIED_MAX: usize = 4;

/// The listeners of one module.
pub struct Listeners {
    root: PathBuf,
    units: Vec<String>,
    /// The ports that its checkers name.
    checked: Vec<u16>,
    /// When each port was last found not to speak the protocol of the checker for the first port.
    rejected: BTreeMap<(u16, u16), Instant>,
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
        self.rejected.retain(|_, at| at.elapsed() < RETRY_AFTER);
        candidates.retain(|address| !self.rejected.contains_key(&(port, address.port())));
        candidates.dedup_by_key(|address| address.port());
        for address in candidates.into_iter().take(PORTS_TRIED_MAX) {
            if profile::probe_protocol(reachable(address)).and_then(ProbeProtocol::named)
                == Some(protocol)
            {
                return Ok(vec![address]);
            }
            self.rejected.insert((port, address.port()), Instant::now());
        }
        Ok(Vec::new())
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

fn reachable(listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
        IpAddr::V4(_) | IpAddr::V6(_) => listener,
    }
}
