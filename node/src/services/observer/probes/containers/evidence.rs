//! The evidence about the containers that this server serves. Gathering that about the standby also copies new images to it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Pending, Unknown};
use api::peer::v1::{AdvisedResult, ContainerProbes, ProbeOutcome};
use protect::compose::Stack;
use protect::compose::observation::{AuditStack, FindNeeds, StackState};
use protect::compose::verdict::Verdict;
use protect::connections::of_container;
use protect::system::requirements::CheckSystemHost;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use watcher::Query;

use super::Subject;
use crate::agent::Report;
use crate::modules::probe_table::Run;
use crate::services::module::protection::containers::supply;
use crate::services::observer::checked::AGE_MAX;
use crate::services::rpc::task;
use crate::shell::open_files::watcher::activity;

const WHAT: &str = "could not check the containers";
pub(in super::super) const EVERYTHING_REPLICATED: &str =
    "all file systems of the system are replicated, except its shares";
const INTERVAL: Duration = Duration::from_secs(30);
/// A slow check is repeated after this many times its duration, up to `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// How long a requested check waits for the results.
const WAIT_MAX: Duration = Duration::from_secs(6);
const DETAIL_CHARACTERS_MAX: usize = 1000;

/// The checks of one start of the containers.
#[derive(Default)]
pub(in super::super) struct ContainerCheck {
    state: Option<StackState>,
    storage: Background,
    standby: Background,
}

/// What was checked. A result counts only while this stays the same.
type Key = (Run, BTreeSet<String>);

/// A check that may take longer than a probe.
#[derive(Default)]
struct Background {
    running: JoinSet<(Key, AdvisedResult, Instant)>,
    /// With the time at which the next check is due.
    last: Option<(Key, AdvisedResult, Instant)>,
}

fn result(outcome: ProbeOutcome, detail: &str, next: &str) -> AdvisedResult {
    let detail = String::from_iter(detail.chars().take(DETAIL_CHARACTERS_MAX));
    AdvisedResult {
        result: Some(outcome.with(detail)),
        next: next.to_owned(),
    }
}

impl Background {
    /// Starts `check` if it is due, or if somebody waits until `deadline`. `activity` describes one that has no current result.
    async fn renew(
        &mut self,
        key: Key,
        deadline: Option<Instant>,
        activity: &str,
        check: impl Future<Output = AdvisedResult> + Send + 'static,
    ) -> AdvisedResult {
        let (began, checked) = (Instant::now(), key.clone());
        self.collect(deadline.unwrap_or(began)).await;
        let is_current = self
            .last
            .as_ref()
            .is_some_and(|it| it.0 == key && began < it.2);
        if self.running.is_empty() && (deadline.is_some() || !is_current) {
            self.running.spawn(async move {
                (
                    checked,
                    check.await,
                    Instant::now() + (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX),
                )
            });
            self.collect(deadline.unwrap_or(began)).await;
        }
        match &self.last {
            Some((checked, result, due_at)) if *checked == key && due_at.elapsed() < INTERVAL => {
                result.clone()
            }
            _ => result(Pending, activity, ""),
        }
    }

    async fn collect(&mut self, deadline: Instant) {
        if let Ok(Some(done)) = timeout_at(deadline, self.running.join_next()).await {
            self.last = done.ok();
        }
    }
}

fn state_of(subject: &Subject, run: Run) -> Option<StackState> {
    subject
        .member
        .probes
        .stack(&subject.module, Some(run.started_unix_ms))?
        .found
        .ok()
}

impl ContainerCheck {
    /// The TCP ports that the containers publish. Their engine listens there, or only translates addresses.
    pub(in super::super) fn ports(subject: &Subject, run: Run) -> Vec<SocketAddr> {
        state_of(subject, run)
            .map(|it| it.ports)
            .unwrap_or_default()
    }

    /// The names by which the watcher knows the containers.
    pub(in super::super) fn owners(subject: &Subject, run: Run) -> Vec<String> {
        let parts = state_of(subject, run)
            .into_iter()
            .flat_map(|state| state.parts);
        parts.map(|id| of_container(&id)).collect()
    }

    pub(in super::super) fn is_outdated(&self, subject: &Subject, run: Run) -> bool {
        self.state != state_of(subject, run)
    }

    /// Whether a result is still to be collected.
    pub(in super::super) fn is_running(&self) -> bool {
        !self.storage.running.is_empty() || !self.standby.running.is_empty()
    }

    /// `None` for a module without containers.
    pub(in super::super) async fn renew(
        &mut self,
        subject: &Subject,
        report: &Report,
        run: Run,
        is_urgent: bool,
    ) -> Option<ContainerProbes> {
        let configuration = report.configuration.as_ref()?;
        let deadline = is_urgent.then(|| Instant::now() + WAIT_MAX);
        if let Some(system) = &configuration.system {
            let probes = self
                .check_system(subject, system.address, run, deadline)
                .await;
            return Some(ContainerProbes {
                is_system: true,
                ..probes
            });
        }
        let stack = Stack::of(subject.module.as_str(), configuration)?;
        Some(self.check(subject, stack, run, deadline).await)
    }

    /// The last observation, or a new one if somebody waits until `deadline`. The error is the evidence if there is no current one.
    async fn observation(
        &mut self,
        subject: &Subject,
        manager: &str,
        run: Run,
        deadline: Option<Instant>,
    ) -> Result<StackState, Box<ContainerProbes>> {
        let (member, module) = (&subject.member, &subject.module);
        if let Some(deadline) = deadline {
            let (round, mut stacks) = (
                *member.surveys_asked.borrow(),
                member.probes.stacks.subscribe(),
            );
            drop(
                timeout_at(
                    deadline,
                    stacks.wait_for(|all| all.get(module).is_some_and(|it| it.round >= round)),
                )
                .await,
            );
        }
        let Some(entry) = member.probes.stack(module, Some(run.started_unix_ms)) else {
            return Err(Box::default());
        };
        self.state = entry.found.clone().ok();
        match entry.found {
            Ok(state) if entry.at.elapsed() <= AGE_MAX => Ok(state),
            found => {
                let why = found
                    .err()
                    .unwrap_or_else(|| format!("{manager} does not respond"));
                Err(Box::new(ContainerProbes {
                    running: Some(result(Unknown, &format!("{WHAT}: {why}"), "")),
                    ..ContainerProbes::default()
                }))
            }
        }
    }

    async fn check_system(
        &mut self,
        subject: &Subject,
        address: Ipv4Addr,
        run: Run,
        deadline: Option<Instant>,
    ) -> ContainerProbes {
        let state = match self.observation(subject, "the system", run, deadline).await {
            Ok(state) => state,
            Err(probes) => return *probes,
        };
        let running = match &state.verdict {
            Verdict::Broken(found) | Verdict::Failed(found, _) | Verdict::Halted(found) => {
                result(Failed, &found.why, &found.next)
            }
            Verdict::Starting(name) => result(Pending, &format!("{name} is starting"), ""),
            Verdict::Running(count) => result(
                Confirmed,
                &format!("{count} units of the system are active, with all their ports"),
                "",
            ),
        };
        let (member, check) = (
            subject.member.clone(),
            CheckSystemHost::new(address, state.parts.clone()),
        );
        let standby = self.standby.renew(
            (run, state.parts),
            deadline,
            "it is being checked",
            async move {
                let Some(standby) = run.standby else {
                    return result(NotChecked, "no standby is in sync", "");
                };
                match task::run(&member, standby, WHAT, check).await {
                    Ok(()) => result(Confirmed, "it can boot the system", ""),
                    Err(refusal) if refusal.is_unavailable() => result(Unknown, refusal.why(), ""),
                    Err(refusal) => result(Failed, refusal.why(), refusal.next_command()),
                }
            },
        );
        ContainerProbes {
            running: Some(running),
            storage: Some(result(Confirmed, EVERYTHING_REPLICATED, "")),
            standby: Some(standby.await),
            ..ContainerProbes::default()
        }
    }

    async fn check(
        &mut self,
        subject: &Subject,
        stack: Stack,
        run: Run,
        deadline: Option<Instant>,
    ) -> ContainerProbes {
        let (member, module) = (subject.member.clone(), &subject.module);
        let state = match self
            .observation(subject, stack.settings.engine.name(), run, deadline)
            .await
        {
            Ok(state) => state,
            Err(probes) => return *probes,
        };
        let (running, key) = (running(&state, &stack), (run, state.parts));
        let redis_remedy = state.redis_remedy;
        let (auditor, audit) = (member.clone(), stack.clone());
        let owners = ContainerCheck::owners(subject, run);
        let storage = self.storage.renew(
            key.clone(),
            deadline,
            "the volumes of its containers are being checked",
            async move {
                // The probe of the files reports a watcher that does not respond.
                let seen = activity(Query {
                    owners,
                    ..Query::default()
                })
                .await
                .unwrap_or_default();
                let audit = AuditStack {
                    stack: audit,
                    written: &seen.written | &seen.fresh,
                };
                match task::run(&auditor, auditor.id(), WHAT, audit).await {
                    Ok(None) => result(Confirmed, "all data of its containers is replicated", ""),
                    Ok(Some(found)) => result(Failed, &found.why, &found.next),
                    Err(refusal) => result(Unknown, &format!("{WHAT}: {}", refusal.why()), ""),
                }
            },
        );
        // The images need not wait for the end of a resync.
        let peer = member
            .state()
            .modules
            .get(module)
            .and_then(|it| it.peer_of(member.id()));
        let standby = self.standby.renew(
            key,
            deadline,
            "its images are being copied to the standby",
            async move {
                let supplied = match (
                    task::run(&member, member.id(), WHAT, FindNeeds(stack.clone())).await,
                    peer,
                ) {
                    (Err(refusal), _) => {
                        return result(Unknown, &format!("{WHAT}: {}", refusal.why()), "");
                    }
                    (Ok(_), None) => return result(NotChecked, "it has no standby", ""),
                    (Ok(needs), Some(peer)) => {
                        Box::pin(supply(&member, peer, WHAT, stack, needs)).await
                    }
                };
                match supplied {
                    Ok(()) => result(Confirmed, "it has the images of the containers", ""),
                    Err(refusal) if refusal.is_unavailable() => result(Unknown, refusal.why(), ""),
                    Err(refusal) => result(Failed, refusal.why(), refusal.next_command()),
                }
            },
        );
        let (storage, standby) = tokio::join!(storage, standby);
        ContainerProbes {
            running: Some(running),
            storage: Some(storage),
            standby: Some(standby),
            is_system: false,
            redis_remedy,
        }
    }
}

fn running(state: &StackState, stack: &Stack) -> AdvisedResult {
    match &state.verdict {
        Verdict::Broken(it) | Verdict::Failed(it, _) | Verdict::Halted(it) => {
            result(Failed, &it.why, &it.next)
        }
        Verdict::Starting(name) => result(
            Pending,
            &format!("{name} has not passed its health check yet"),
            "",
        ),
        Verdict::Running(_) if !state.substitutes.is_empty() => result(
            Failed,
            &format!(
                "a failover came before the copy of a new image, so the one before runs in {}",
                state.substitutes.join(", ")
            ),
            &format!(
                "{} compose up -d --force-recreate    # after pulling or building it again",
                stack.settings.engine.name()
            ),
        ),
        // The result for the application says whether all of them are checked.
        Verdict::Running(_) => result(NotChecked, "the containers run", ""),
    }
}
