//! Records in the cluster state what must outlast this server: differences between the copies, and interruptions of the service.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{ModuleTestResults, ProbeOutcome, TestResults};
use consensus::state::command::NoteOnModule;
use consensus::state::{Command, ModuleName, Note, ServerId};
use prost::Message as _;
use tokio::time::Instant;

use super::{Subject, current};
use crate::agent::{Report, Verifications};
use crate::core::cluster::replacement::is_unmatched;
use crate::core::mirror::plan::Running;
use crate::core::troubles::probes::interruption::{Interruptions, Service};
use crate::core::troubles::{TEST_RESULTS, test_results, test_results_of};
use crate::member::{Member, unix_ms};
use crate::services::observer::own::has_majority;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::newest_mirror;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the result is not recorded";
const INTERRUPTED: &str = "service_interrupted";
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// While the cluster takes no record, the oldest interruptions beyond this number are dropped.
const UNRECORDED_MAX: usize = 100;
/// A probe finds a failure after this time on average, so the outage is counted from that much earlier.
const DETECTION_MS: u64 = 10_000;

#[derive(Default)]
struct Unrecorded {
    differences: Option<u64>,
    outages: VecDeque<Range<u64>>,
    /// A replacement has served, so a later `follow="on"` must not hold it back.
    has_served: bool,
}

pub(super) async fn keep_recorded(mut subject: Subject) {
    let (mut interruptions, mut unrecorded) = (Interruptions::default(), Unrecorded::default());
    let (mut verifications, mut seen) = (None::<Arc<Verifications>>, None);
    let (mut retry_at, mut last) = (Instant::now(), Service::Elsewhere);
    loop {
        let report = subject.next_report().await;
        // Read those of the previous report, because a switchover may follow a verification immediately.
        let result =
            verifications.and_then(|it| Some((it.last()?.began_unix_ms, it.differences()?)));
        if result.is_some() && result != seen {
            (seen, unrecorded.differences) = (result, result.map(|(_, count)| count));
        }
        verifications = report
            .peer_commands
            .as_ref()
            .map(|it| Arc::clone(&it.verifications));
        // The previous state has lasted until now, because a change is reported immediately.
        let before = std::mem::replace(&mut last, service(&subject, &report));
        let ended = [before, last].map(|it| interruptions.observe(unix_ms(), it));
        unrecorded.outages.extend(ended.into_iter().flatten());
        if unrecorded.outages.len() > UNRECORDED_MAX {
            unrecorded.outages.pop_front();
        }
        // The first document would change the format of the cluster state.
        let may_record = report
            .configuration
            .as_ref()
            .is_some_and(|it| it.matching.follows)
            || !subject.member.state().documents.is_empty();
        unrecorded.has_served = may_record && matches!(last, Service::Up { .. });
        if Instant::now() >= retry_at
            && has_majority(&subject.member)
            && let Err(refusal) = unrecorded.flush(&subject.member, &subject.module).await
        {
            tracing::debug!(?refusal, "{WHAT}");
            retry_at = Instant::now() + RETRY_AFTER;
        }
    }
}

fn service(subject: &Subject, report: &Report) -> Service {
    if !matches!(report.running, Running::Leading(_)) {
        return Service::Elsewhere;
    }
    let probes = current(&subject.member, &subject.module, report);
    let is_portless = subject
        .member
        .probes
        .portless
        .lock()
        .contains_key(&subject.module);
    let is_unreachable = probes.service.is_some_and(|it| {
        it.is_cut_off
            || is_portless
                && it
                    .listening
                    .is_some_and(|it| it.outcome() == ProbeOutcome::Failed)
    });
    let started_ms = subject.member.start_times.of(subject.module.as_str());
    match started_ms.zip(probes.application.map(|it| it.outcome())) {
        Some((started_ms, outcome)) if is_unreachable || outcome == ProbeOutcome::Failed => {
            Service::Failed {
                since_ms: unix_ms().saturating_sub(DETECTION_MS).max(started_ms),
            }
        }
        Some((started_ms, outcome)) if outcome != ProbeOutcome::Pending => {
            Service::Up { started_ms }
        }
        _ if report.application_trouble.is_some() => Service::Failed {
            since_ms: unix_ms(),
        },
        _ => Service::Paused,
    }
}

impl Unrecorded {
    async fn flush(&mut self, member: &Arc<Member>, module: &ModuleName) -> Result<(), Refusal> {
        let author = || member.author();
        if let Some(count) = self.differences {
            let edit = |results: &mut ModuleTestResults| {
                results.differences = count;
                results.verified_by = if count > 0 {
                    member.name().to_string()
                } else {
                    String::new()
                };
            };
            record(member, module, &author(), &edit, None).await?;
            self.differences = None;
        }
        while let Some(outage) = self.outages.front() {
            let (server, seconds) = (
                member.name(),
                outage.end.saturating_sub(outage.start).div_ceil(1000),
            );
            let [from, until, seconds] =
                [outage.start, outage.end, seconds].map(|it| it.to_string());
            let fields = [
                ("server", server.as_str()),
                ("from_unix_ms", &from),
                ("until_unix_ms", &until),
                ("seconds", &seconds),
            ];
            let text = format!("the service was interrupted on {server} for {seconds} s");
            record(
                member,
                module,
                &author(),
                &|_| {},
                Some(Note::new(INTERRUPTED, &fields, text)),
            )
            .await?;
            self.outages.pop_front();
        }
        let state = member.state();
        if self.has_served
            && state
                .modules
                .get(module)
                .is_some_and(|it| is_unmatched(&state, it, member.id()))
        {
            record_matched(member, module, &author(), member.id()).await?;
        }
        Ok(())
    }
}

pub(in crate::services) async fn record_matched(
    member: &Arc<Member>,
    module: &ModuleName,
    author: &str,
    server: ServerId,
) -> Result<(), Refusal> {
    let state = member.state();
    let edit = |results: &mut ModuleTestResults| {
        results
            .matched
            .retain(|it| *it != server.0 && state.members.contains_key(&ServerId(*it)));
        results.matched.push(server.0);
    };
    record(member, module, author, &edit, None).await
}

/// Edits the test results of `module`, and adds `note` to its history.
pub(in crate::services) async fn record(
    member: &Arc<Member>,
    module: &ModuleName,
    author: &str,
    edit: &(dyn Fn(&mut ModuleTestResults) + Sync),
    note: Option<Note>,
) -> Result<(), Refusal> {
    // All modules share the document, and in each conflict another one has succeeded.
    const CONFLICTS_MAX: usize = 100;
    for _ in 0..CONFLICTS_MAX {
        match record_once(member, module, author, edit, note.clone()).await {
            Err(refusal) if refusal.has_kind("stale_document") => {}
            outcome => return outcome,
        }
    }
    record_once(member, module, author, edit, note).await
}

async fn record_once(
    member: &Arc<Member>,
    module: &ModuleName,
    author: &str,
    edit: &(dyn Fn(&mut ModuleTestResults) + Sync),
    note: Option<Note>,
) -> Result<(), Refusal> {
    let (state, mirror) = newest_mirror(member, WHAT, module.as_str()).await?;
    let before = test_results_of(&state, mirror.installation);
    let mut results = before.clone();
    edit(&mut results);
    let evidence = match &note {
        Some(note) if note.kind == INTERRUPTED => {
            "the application was restarted, had failed, or was unreachable for its clients"
        }
        Some(_) | None => "",
    };
    let mut change = VerbChange::new(member, WHAT, author, false)
        .because(evidence)
        .awaited();
    // Only a state with a document takes notes.
    if results != before || note.is_some() && state.documents.is_empty() {
        let mut modules = test_results(&state);
        modules.retain(|it| {
            state
                .modules
                .values()
                .any(|other| other.installation == it.installation && other.name != *module)
        });
        modules.push(results);
        let write = state.replacing(TEST_RESULTS, TestResults { modules }.encode_to_vec(), None);
        change.make(Command::WriteDocument(write)).await?;
    }
    if let Some(note) = note {
        change
            .make(Command::NoteOnModule(NoteOnModule {
                module: module.clone(),
                note,
            }))
            .await?;
    }
    Ok(())
}
