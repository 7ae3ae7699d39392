//! Follows the guest of a module on its primary, and turns what is found into evidence.

use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Pending, Unknown};
use api::peer::v1::{GuestProbes, ProbeResult};
use api::v1::GuestView;
use consensus::state::{ModuleName, ServerId};
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use protect::guest::observation::{GuestSummary, ObserveGuest, fingerprint};
use protect::guest::requirements::Requirements;
use tokio::time::{Instant, timeout};

use super::{AGE_MAX, Subject, run_of};
use crate::agent::Report;
use crate::member::Member;
use crate::modules::probe_table::GuestEntry;
use crate::modules::workload::departure::check_host;
use crate::shell::blocking::blocking;
use crate::shell::task;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// An observation runs `virsh` a dozen times.
const UNCHANGED_MAX: Duration = Duration::from_secs(300);
/// Also while a finding can end without a change in libvirt.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const HOST_INTERVAL: Duration = Duration::from_secs(45);

pub(super) async fn keep_observed(mut subject: Subject) {
    let (member, module) = (subject.member.clone(), subject.module.clone());
    let guard = GuestGuard::new(member.paths.root(), module.as_str());
    let (mut report, mut seen, mut due_at) = (subject.next_report().await, None, Instant::now());
    loop {
        let guest = report
            .configuration
            .as_ref()
            .and_then(|it| Guest::of(module.as_str(), it));
        let Some((guest, run)) = guest.zip(run_of(&member, &module, &report)) else {
            member.probes.guests.lock().remove(&module);
            (report, seen) = (subject.next_report().await, None);
            continue;
        };
        let name = guest.name.clone();
        let now = Some((
            run.started_unix_ms,
            run.package,
            blocking(move || fingerprint(&name)).await,
        ));
        if !guard.has(Flag::Progress) && (now != seen || Instant::now() >= due_at) {
            let found = task::run_attached(member.paths.root(), ObserveGuest(guest)).await;
            let found = found.and_then(|it| {
                it.ok_or_else(|| {
                    format!("it is not started; if that lasts, run: skcli module restart {module}")
                })
            });
            (seen, due_at) = (
                now,
                Instant::now()
                    + if found.as_ref().is_ok_and(|it| it.interrupted.is_none()) {
                        UNCHANGED_MAX
                    } else {
                        RETRY_AFTER
                    },
            );
            member.probes.guests.lock().insert(
                module.clone(),
                GuestEntry {
                    started_unix_ms: run.started_unix_ms,
                    confirmed_at: Instant::now(),
                    found,
                },
            );
        } else if let Some(entry) = member.probes.guests.lock().get_mut(&module) {
            entry.confirmed_at = Instant::now();
        }
        if let Ok(next) = timeout(POLL_INTERVAL, subject.next_report()).await {
            report = next;
        }
    }
}

pub(super) fn evidence(
    member: &Member,
    module: &ModuleName,
    report: &Report,
) -> Option<GuestProbes> {
    report.configuration.as_ref()?.guest.as_ref()?;
    let (run, guests) = (run_of(member, module, report)?, member.probes.guests.lock());
    let unknown = |why: &str| {
        let result = Some(Unknown.with(format!("could not check the guest: {why}")));
        GuestProbes {
            running: result.clone(),
            storage: result,
            ..GuestProbes::default()
        }
    };
    let found = match guests
        .get(module)
        .filter(|it| it.started_unix_ms == run.started_unix_ms)
    {
        None => return Some(GuestProbes::default()),
        Some(entry) if entry.confirmed_at.elapsed() > AGE_MAX => {
            return Some(unknown("libvirt does not respond"));
        }
        Some(GuestEntry {
            found: Err(why), ..
        }) => return Some(unknown(why)),
        Some(GuestEntry {
            found: Ok(found), ..
        }) => found,
    };
    let next = |it: Option<&protect::Error>| {
        it.map(|it| it.next.clone())
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| format!("skcli module restart {module}"))
    };
    Some(GuestProbes {
        running: Some(match (&found.halt, &found.failure) {
            (Some(halt), _) => Failed.with(&halt.why),
            (None, Some(_)) => Failed.with("down"),
            (None, None) => NotChecked.with("the guest runs"),
        }),
        running_next: next(found.halt.as_ref()),
        storage: Some(match found.unprotected.as_slice() {
            [] => Confirmed.with("all storage of the guest is replicated"),
            all => Failed.with(Vec::from_iter(all.iter().map(|it| it.why.as_str())).join("; ")),
        }),
        storage_next: next(found.unprotected.first()),
        block_job: found.interrupted.as_ref().map(|it| Failed.with(&it.why)),
        block_job_next: next(found.interrupted.as_ref()),
    })
}

pub(in crate::services) fn view_of(summary: GuestSummary) -> GuestView {
    GuestView {
        name: summary.name,
        state: summary.state,
        processors: summary.processors,
        memory_bytes: summary.memory_bytes,
        move_percent: None,
    }
}

/// `None` unless this server serves a guest for `module`.
pub(in crate::services) fn view(member: &Member, module: &ModuleName) -> Option<GuestView> {
    let summary =
        member
            .probes
            .with_guest(module, member.start_times.of(module.as_str()), |it| {
                it.summary.clone()
            })?;
    let move_percent = GuestGuard::new(member.paths.root(), module.as_str())
        .get(Flag::Progress)
        .and_then(|it| it.parse().ok());
    Some(GuestView {
        move_percent,
        ..view_of(summary)
    })
}

/// Whether the scripts of the template `vm` have started a domain of libvirt.
pub(super) async fn is_transient(subject: &Subject, configuration: &module::Configuration) -> bool {
    let mark = subject
        .member
        .paths
        .scripts(&subject.module)
        .join("run/libvirt");
    configuration.guest.is_none()
        && configuration
            .watching
            .programs()
            .any(|it| it.0 == "check_machine")
        && blocking(move || mark.exists()).await
}

/// The last check of the standby.
#[derive(Default)]
pub(super) struct HostCheck(Option<(Instant, Requirements, ProbeResult)>);

impl HostCheck {
    pub(super) async fn renew(
        &mut self,
        subject: &Subject,
        configuration: &module::Configuration,
        standby: Option<ServerId>,
        is_urgent: bool,
    ) -> Option<ProbeResult> {
        let (settings, standby) = configuration.guest.as_ref().zip(standby)?;
        let (member, module) = (&subject.member, &subject.module);
        let Some(mut needs) =
            member
                .probes
                .with_guest(module, member.start_times.of(module.as_str()), |it| {
                    it.requirements.clone()
                })
        else {
            return Some(Pending.with("the guest has not been checked yet"));
        };
        // All guests of this server fail over together.
        let state = member.state();
        needs.memory_bytes = member
            .probes
            .guests
            .lock()
            .iter()
            .filter(|it| {
                state
                    .modules
                    .get(it.0)
                    .is_some_and(|it| it.servers.contains(&standby))
            })
            .flat_map(|it| &it.1.found)
            .map(|it| it.requirements.memory_bytes)
            .sum();
        if let Some((at, checked, result)) = &self.0
            && !is_urgent
            && at.elapsed() < HOST_INTERVAL
            && *checked == needs
            && result.outcome() == Confirmed
        {
            return Some(result.clone());
        }
        let result = match check_host(member, standby, module, settings, needs.clone()).await {
            Ok(lacks) if lacks.is_empty() => Confirmed.with("it has what the guest needs"),
            Ok(lacks) => Failed.with(lacks.join("; ")),
            Err(why) => Unknown.with(why),
        };
        self.0 = Some((Instant::now(), needs, result.clone()));
        Some(result)
    }
}
