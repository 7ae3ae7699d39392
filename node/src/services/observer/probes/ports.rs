//! Tells the health URL and the agent about an application that has lost all its ports.

use std::time::Duration;

use api::alerts::Kind;
use api::peer::v1::ProbeResult;

use super::Subject;
use crate::agent::Report;
use crate::core::troubles::acceptances;
use crate::core::troubles::probes::port_loss::{PortLoss, Ports};
use crate::modules::probe_table::Portless;
use crate::shell::open_files::footprint::Footprint;

/// The result of one probe.
pub(super) struct Sample<'a> {
    pub(super) started_unix_ms: u64,
    pub(super) running_for: Duration,
    pub(super) footprint: &'a Footprint,
    /// The ports on which it has served, on either server.
    pub(super) known: &'a [u32],
    /// The result that has missed a port.
    pub(super) closed: Option<&'a ProbeResult>,
}

impl Sample<'_> {
    pub(super) fn publish(&self, subject: &Subject, report: &Report, loss: &mut PortLoss) {
        // Without `retry`, a mistake would stop the module permanently.
        let configured = report.configuration.as_ref().map(|it| &it.service);
        let service = report.service.as_ref().or(configured);
        let is_enabled = !report.are_checkers_off
            && report
                .configuration
                .as_ref()
                .is_some_and(|known| !known.has_managed_ports())
            && service.is_some_and(|it| it.retries);
        let ports = if is_enabled {
            self.ports(subject)
        } else {
            Ports::Irrelevant
        };
        let is_excused = report.in_maintenance || report.is_peer_slow;
        let has_failed = loss.observe(
            self.running_for,
            if is_excused { Ports::Irrelevant } else { ports },
        );
        let mut all = subject.member.probes.portless.lock();
        match ports {
            Ports::Closed(_) => {
                let listening = self.closed.cloned().unwrap_or_default();
                all.insert(
                    subject.module.clone(),
                    Portless {
                        started_unix_ms: self.started_unix_ms,
                        failure: has_failed.then(|| listening.detail.clone()),
                        listening,
                    },
                )
            }
            Ports::Open | Ports::Irrelevant => all.remove(&subject.module),
        };
    }

    fn ports(&self, subject: &Subject) -> Ports {
        let Footprint {
            listeners,
            foreign,
            has_processes,
            work,
            ..
        } = self.footprint;
        let id = Kind::PortClosed.id(&format!("{}:{}", subject.module, subject.member.name()));
        // systemd may listen for it, or an operator has bound it to loopback.
        let is_bound = listeners
            .iter()
            .flatten()
            .chain(foreign)
            .any(|it| self.known.contains(&it.port().into()));
        if listeners.iter().flatten().any(|it| !it.ip().is_loopback()) {
            Ports::Open
        } else if self.closed.is_none()
            || is_bound
            || acceptances(&subject.member.state())
                .iter()
                .any(|it| it.id == id)
        {
            Ports::Irrelevant
        } else {
            Ports::Closed(has_processes.then_some(*work))
        }
    }
}
