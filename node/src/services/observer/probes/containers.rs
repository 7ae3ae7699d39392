//! Follows the containers of a module: records and judges them on its primary, and stops them on any other server.

mod evidence;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use protect::compose::Stack;
use protect::compose::guard::{ContainerGuard, Flag};
use protect::compose::lifecycle::StopStack;
use protect::compose::observation::{ObserveStack, StackState};
use protect::compose::verdict::Verdict;
use tokio::time::{Instant, timeout};

pub(super) use self::evidence::{ContainerCheck, EVERYTHING_REPLICATED};
use super::Subject;
use crate::modules::probe_table::StackEntry;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::Cgroup;
use crate::shell::task;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A health check or a pull changes no control group.
const INTERVAL: Duration = Duration::from_secs(10);
/// Also after a change, because an engine calls a container running or stopped only after its control group has changed.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
const FAILED_INTERVAL: Duration = Duration::from_secs(3);
const STANDBY_INTERVAL: Duration = Duration::from_secs(60);

/// Changes whenever a container of this server starts or stops.
fn running() -> BTreeSet<u64> {
    let all = Cgroup::of_containers().unwrap_or_default();
    all.iter()
        .filter_map(|it| Some(it.1.path().metadata().ok()?.ino()))
        .collect()
}

pub(super) async fn keep_observed(mut subject: Subject) {
    let (member, module) = (subject.member.clone(), subject.module.clone());
    let guard = ContainerGuard::new(member.paths.root(), module.as_str());
    let (mut report, mut seen, mut due_at) = (subject.next_report().await, None, Instant::now());
    loop {
        let Some(stack) = report
            .configuration
            .as_ref()
            .and_then(|it| Stack::of(module.as_str(), it))
        else {
            let is_system = report
                .configuration
                .as_ref()
                .is_some_and(|known| known.is_whole_server());
            member
                .probes
                .stacks
                .send_if_modified(|all| !is_system && all.remove(&module).is_some());
            report = subject.next_report().await;
            continue;
        };
        let is_primary = guard.has(Flag::Primary);
        let started_unix_ms = member
            .start_times
            .of(module.as_str())
            .filter(|_| is_primary && report.takes_clients());
        let round = *member.surveys_asked.borrow();
        let now = Some((
            is_primary,
            started_unix_ms,
            started_unix_ms.map(|_| round),
            blocking(running).await,
        ));
        if now != seen || Instant::now() >= due_at {
            let pause = match started_unix_ms {
                Some(started_unix_ms) => {
                    let may_repair = report.may_repair();
                    let look = ObserveStack { stack, may_repair };
                    let found = task::run_attached(member.paths.root(), look).await;
                    publish(&subject, found, started_unix_ms, round)
                }
                None if is_primary => STANDBY_INTERVAL,
                None => stop_strays(&subject, stack).await,
            };
            due_at = Instant::now() + if now == seen { pause } else { SHORT_INTERVAL };
            seen = now;
        }
        if let Ok(next) = timeout(POLL_INTERVAL, subject.next_report()).await {
            report = next;
        }
    }
}

/// Stores an observation for the probes and the agent. Returns the pause before the next one.
pub(super) fn publish(
    subject: &Subject,
    found: Result<StackState, String>,
    started_unix_ms: u64,
    round: u64,
) -> Duration {
    let (member, module) = (&subject.member, &subject.module);
    let (at, before) = (
        Instant::now(),
        member.probes.stack(module, Some(started_unix_ms)),
    );
    let (pause, failed_at) = match found.as_ref().map(|it| &it.verdict) {
        Ok(Verdict::Running(_)) => (INTERVAL, None),
        Ok(Verdict::Failed(..)) => (
            FAILED_INTERVAL,
            before.and_then(|it| it.failed_at).or(Some(at)),
        ),
        Ok(Verdict::Starting(_) | Verdict::Broken(_) | Verdict::Halted(_)) | Err(_) => {
            (FAILED_INTERVAL, None)
        }
    };
    let entry = StackEntry {
        started_unix_ms,
        round,
        at,
        failed_at,
        found,
    };
    member
        .probes
        .stacks
        .send_modify(|all| _ = all.insert(module.clone(), entry));
    pause
}

/// No engine can refuse a start, so one that an operator or a restart policy has caused is undone.
async fn stop_strays(subject: &Subject, stack: Stack) -> Duration {
    let (member, module) = (&subject.member, &subject.module);
    // The agent is stopping them.
    if ContainerGuard::new(member.paths.root(), module.as_str()).has(Flag::Started) {
        return SHORT_INTERVAL;
    }
    match task::run_attached(member.paths.root(), StopStack(stack)).await {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            tracing::warn!(%module, ?names, "stopped containers that may run only on the primary")
        }
        Err(why) => {
            tracing::warn!(%module, why, "could not stop the containers that may run only on the primary")
        }
    }
    STANDBY_INTERVAL
}
