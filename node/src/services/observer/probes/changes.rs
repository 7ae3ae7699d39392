//! Selects the reports of an agent that the tasks of its module evaluate. Evaluating all of them would be costly with many modules.

use std::time::Duration;

use consensus::state::Epoch;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Subject, run_of};
use crate::agent::Report;
use crate::core::mirror::plan::Running;
use crate::modules::probe_table::Run;

const UNCHANGED_MAX: Duration = Duration::from_secs(5);
const AGENT_RETRY: Duration = Duration::from_millis(100);

/// The parts of a report to which the tasks react immediately.
#[derive(Clone, Copy, PartialEq)]
struct Summary {
    running: Running,
    epoch: Option<Epoch>,
    run: Option<Run>,
    takes_clients: bool,
    has_failed: bool,
    in_maintenance: bool,
    resource_changes: Option<u64>,
    differences: Option<u64>,
}

impl Summary {
    fn of(subject: &Subject, report: &Report) -> Summary {
        Summary {
            running: report.running,
            epoch: report.epoch,
            run: run_of(&subject.member, &subject.module, report),
            takes_clients: report.takes_clients(),
            has_failed: report.application_trouble.is_some(),
            in_maintenance: report.in_maintenance,
            resource_changes: report.resources.as_ref().map(|it| *it.changed().borrow()),
            differences: report
                .peer_commands
                .as_ref()
                .and_then(|it| it.verifications.differences()),
        }
    }
}

/// Forwards each report with another [`Summary`], and any after `UNCHANGED_MAX`.
pub(super) async fn forward(subject: Subject, changes: watch::Sender<Option<Report>>) {
    let mut seen = None::<(Summary, Instant)>;
    loop {
        sleep(AGENT_RETRY).await;
        let Some(mut reports) = subject.daemon.agent(&subject.module).map(|it| it.report()) else {
            continue;
        };
        while reports.changed().await.is_ok() {
            let report = reports.borrow_and_update();
            let now = Summary::of(&subject, &report);
            if seen.is_none_or(|(seen, at)| seen != now || at.elapsed() >= UNCHANGED_MAX) {
                seen = Some((now, Instant::now()));
                changes.send_replace(Some(report.clone()));
            }
        }
    }
}
