//! Watches the ports of a farm or light module on this server.

use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Failed, Pending};
use api::peer::v1::ServiceProbes;
use consensus::state::ModuleName;
use tokio::time::{Instant, timeout_at};

use super::primary::{CLOSED_INTERVAL, INTERVAL, SCAN_PAUSE_FACTOR, SCAN_PAUSE_MAX, START_GRACE};
use super::{Subject, ports, scope_of};
use crate::agent::Report;
use crate::core::troubles::probes::network;
use crate::core::troubles::probes::port_loss::PortLoss;
use crate::member::Member;
use crate::shell::blocking::blocking;

/// The health URL of a restarted application waits for the next probe.
const STARTING_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Prober {
    /// The start of the application, and when it was noticed.
    run: Option<(u64, Instant)>,
    /// The ports that it last had open, with the present configuration.
    known: Vec<u32>,
    loss: PortLoss,
}

pub(super) async fn keep_probed(mut subject: Subject) {
    let (mut prober, mut report) = (Prober::default(), subject.next_report().await);
    loop {
        let next_at = Instant::now() + prober.probe(&subject, &report).await;
        while let Ok(next) = timeout_at(next_at, subject.next_report()).await {
            let last = std::mem::replace(&mut report, next);
            if last.package != report.package {
                prober.known.clear();
            }
            if last.takes_clients() != report.takes_clients() {
                break;
            }
        }
    }
}

impl Prober {
    /// Returns the pause before the next probe.
    async fn probe(&mut self, subject: &Subject, report: &Report) -> Duration {
        let started = subject.member.start_times.of(subject.module.as_str());
        let Some(started_unix_ms) = started.filter(|_| report.takes_clients()) else {
            return INTERVAL;
        };
        if self.run.take_if(|it| it.0 != started_unix_ms).is_some() {
            self.loss.on_start();
        }
        let now = Instant::now();
        let running_for = now - self.run.get_or_insert((started_unix_ms, now)).1;
        let scope = scope_of(&subject.member, &subject.module, report);
        let Ok(footprint) =
            blocking(move || scope.scan((now - STARTING_INTERVAL).into_std())).await
        else {
            return INTERVAL;
        };
        let Some(listeners) = &footprint.listeners else {
            return SCAN_PAUSE_MAX;
        };
        let open = Vec::from_iter(network::external_ports(listeners));
        let mut closed = open
            .is_empty()
            .then(|| network::listening(listeners, &[], &self.known, &[]))
            .filter(|it| it.outcome() == Failed);
        if let Some(result) = closed.as_mut().filter(|_| running_for < START_GRACE) {
            result.set_outcome(Pending);
        }
        if !open.is_empty() {
            self.known = open;
        }
        let sample = ports::Sample {
            started_unix_ms,
            running_for,
            footprint: &footprint,
            known: &self.known,
            closed: closed.as_ref(),
        };
        sample.publish(subject, report, &mut self.loss);
        match closed {
            _ if running_for < START_GRACE => STARTING_INTERVAL,
            Some(_) => CLOSED_INTERVAL,
            None => (now.elapsed() * SCAN_PAUSE_FACTOR).clamp(INTERVAL, SCAN_PAUSE_MAX),
        }
    }
}

/// `None` unless `module` is a farm or light module that has lost its ports here.
pub(super) fn evidence(
    member: &Member,
    module: &ModuleName,
    report: &Report,
) -> Option<ServiceProbes> {
    report.farm.as_ref()?;
    Some(ServiceProbes {
        listening: Some(member.probes.portless.lock().get(module)?.listening.clone()),
        ..ServiceProbes::default()
    })
}
