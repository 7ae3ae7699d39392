//! Looks inside the system container of a module while this server serves it.

use std::time::Duration;

use protect::compose::verdict::Verdict;
use protect::system::System;
use protect::system::observation::{Memory, ObserveSystem};
use tokio::time::{Instant, sleep};

use super::{Subject, containers, run_of};
use crate::shell::task;

/// Until its services are up, each look may start one.
const STARTING_INTERVAL: Duration = Duration::from_secs(1);
const STARTING_FOR: Duration = Duration::from_secs(30);

pub(super) async fn keep_observed(mut subject: Subject) {
    let (member, module) = (subject.member.clone(), subject.module.clone());
    let mut requests = member.surveys_asked.subscribe();
    let (mut report, mut last) = (subject.next_report().await, None::<(u64, Memory)>);
    let mut began = Instant::now();
    loop {
        let system = report
            .configuration
            .as_ref()
            .and_then(|known| System::of(module.as_str(), known));
        let Some((system, run)) = system.zip(run_of(&member, &module, &report)) else {
            report = subject.next_report().await;
            continue;
        };
        if last
            .as_ref()
            .is_none_or(|(started, _)| *started != run.started_unix_ms)
        {
            (last, began) = (
                Some((run.started_unix_ms, Memory::default())),
                Instant::now(),
            );
        }
        let round = *requests.borrow_and_update();
        let look = ObserveSystem {
            system,
            memory: last
                .as_ref()
                .map(|(_, memory)| memory.clone())
                .unwrap_or_default(),
            may_repair: report.may_repair(),
        };
        let found = task::run_attached(member.paths.root(), look).await.map(|observed| {
            if !observed.restarted.is_empty() {
                tracing::info!(%module, units = ?observed.restarted, "starting units of the system that do not run");
            }
            last = Some((run.started_unix_ms, observed.memory));
            observed.state
        });
        let is_running =
            matches!(&found, Ok(state) if matches!(state.verdict, Verdict::Running(_)));
        let pause = containers::publish(&subject, found, run.started_unix_ms, round);
        let pause = sleep(if !is_running && began.elapsed() < STARTING_FOR {
            STARTING_INTERVAL
        } else {
            pause
        });
        tokio::pin!(pause);
        loop {
            tokio::select! {
                biased;
                next = subject.next_report() => report = next,
                _ = requests.changed() => break,
                () = &mut pause => break,
            }
            if run_of(&member, &module, &report) != Some(run) {
                break;
            }
        }
    }
}
