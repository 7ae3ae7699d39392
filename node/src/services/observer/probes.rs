//! Gathers the evidence for the health of the modules on this server, also while nobody watches.
//!
//! Each mirror has a task that follows the report of its agent. [`primary`] probes the service with the help of [`standby`], and [`records`]
//! keeps the results that must outlast this server. Other modules have only the probes in [`farm`] and [`farm_files`]. No agent waits for any of this.

mod audit;
mod balancer;
mod changes;
mod containers;
mod farm;
mod farm_files;
pub(in crate::services) mod guest;
mod outside;
mod ports;
mod primary;
pub(in crate::services) mod records;
mod served;
pub(super) mod standby;
mod system;
mod triggers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Unknown};
use api::peer::v1::{ModuleProbes, ProbeResult, ServerSurvey, ServiceProbes};
use consensus::state::{ModuleName, Outline};
use module::{Probe, When};
use protect::coverage::Coverage;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::checked::AGE_MAX;
use crate::agent::Report;
use crate::core::troubles::probes::application;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::probe_table::Run;
use crate::services::module::control::drill;
use crate::shell::open_files::footprint::Scope;
use crate::shell::open_files::watcher;

/// How long a check waits for new probes.
const RENEW_MAX: Duration = Duration::from_secs(15);

/// One module on this server.
#[derive(Clone)]
pub(in crate::services) struct Subject {
    pub(in crate::services) daemon: Arc<Daemon>,
    pub(in crate::services) member: Arc<Member>,
    pub(in crate::services) module: ModuleName,
    reports: watch::Receiver<Option<Report>>,
    /// Before its installation, the same units may have run another instance here.
    known_since: Instant,
}

impl Subject {
    /// The next report that [`changes::forward`] selects. Cancel safe.
    pub(in crate::services) async fn next_report(&mut self) -> Report {
        while self.reports.changed().await.is_ok() {
            if let Some(report) = &*self.reports.borrow_and_update() {
                return report.clone();
            }
        }
        // The tasks of the module are being aborted.
        std::future::pending().await
    }
}

pub(super) async fn keep_probed(daemon: Arc<Daemon>) {
    // The plan of `protect` uses what the services have done since now.
    if systemd::Systemd::of(daemon.paths.root()).is_booted() {
        tokio::spawn(watcher::start());
    }
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    // Dropping a set aborts its tasks.
    let mut tasks = BTreeMap::<(ModuleName, u64), JoinSet<()>>::new();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        balancer::follow_modules(&member, &state);
        let here = state
            .outlines()
            .filter(|it| it.hosts().any(|it| it == member.id()));
        let mut before = std::mem::take(&mut tasks);
        for record in here {
            let key = (record.name.clone(), record.installation);
            let running = before.remove(&key).unwrap_or_else(|| {
                let (changes, reports) = watch::channel(None);
                let subject = Subject {
                    daemon: Arc::clone(&daemon),
                    member: Arc::clone(&member),
                    module: record.name.clone(),
                    reports,
                    known_since: Instant::now(),
                };
                let mut running = JoinSet::new();
                running.spawn(changes::forward(subject.clone(), changes));
                if !state.modules.contains_key(&record.name) {
                    running.spawn(farm_files::keep_following(subject.clone()));
                    running.spawn(farm::keep_probed(subject));
                    return running;
                }
                running.spawn(watcher::start());
                running.spawn(primary::keep_probed(subject.clone()));
                running.spawn(guest::keep_observed(subject.clone()));
                running.spawn(containers::keep_observed(subject.clone()));
                running.spawn(system::keep_observed(subject.clone()));
                running.spawn(drill::keep_scheduled(subject.clone()));
                running.spawn(records::keep_recorded(subject));
                running
            });
            tasks.insert(key, running);
        }
        for ((module, _), mut ended) in before {
            ended.shutdown().await;
            member.probes.guests.lock().remove(&module);
            member
                .probes
                .stacks
                .send_modify(|all| _ = all.remove(&module));
            member.probes.farms.lock().remove(&module);
            member
                .probes
                .farm_rounds
                .send_modify(|all| _ = all.remove(&module));
            member.probes.portless.lock().remove(&module);
            member
                .probes
                .modules
                .send_modify(|all| _ = all.remove(&module));
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// Adds the evidence of all modules to a requested survey, once the probes have run for the same request.
pub(super) async fn added_to(
    survey: Arc<ServerSurvey>,
    daemon: &Daemon,
    member: &Member,
) -> ServerSurvey {
    let mut table = member.probes.modules.subscribe();
    let renewed = table.wait_for(|all| {
        all.values()
            .all(|it| it.service.is_none() || it.round >= survey.round)
    });
    let mut farms = member.probes.farm_rounds.subscribe();
    let renewed = async {
        drop(renewed.await);
        drop(
            farms
                .wait_for(|all| all.values().all(|it| *it >= survey.round))
                .await,
        );
    };
    // A late result counts by its age.
    let _ = timeout(RENEW_MAX, renewed).await;
    let of = |record: Outline| {
        let report = daemon.agent(&record.name)?.report().borrow().clone();
        let mut probes = current(member, &record.name, &report);
        let is_late = member
            .probes
            .farm_rounds
            .borrow()
            .get(&record.name)
            .is_some_and(|it| *it < survey.round);
        if let Some(result) = probes
            .farm
            .as_mut()
            .and_then(|it| it.rollout.as_mut())
            .filter(|it| is_late && it.outcome() == Confirmed)
        {
            *result = Unknown.with("its servers are still being compared");
        }
        Some((record.name.to_string(), probes))
    };
    ServerSurvey {
        probes: member.state().outlines().filter_map(of).collect(),
        ..Arc::unwrap_or_clone(survey)
    }
}

/// The evidence of one module at this moment.
pub(super) fn current(member: &Member, module: &ModuleName, report: &Report) -> ModuleProbes {
    let entry = member.probes.entry(module);
    let run = run_of(member, module, report);
    let service = entry.service.filter(|(probed, _)| Some(*probed) == run);
    let is_fresh = entry.probed_at.is_some_and(|at| at.elapsed() <= AGE_MAX);
    let has_files = report
        .configuration
        .as_ref()
        .is_some_and(|it| !it.rfs.directories.is_empty());
    ModuleProbes {
        application: of_all_parts(member, module, report, run),
        service: match service {
            Some((_, probes)) if is_fresh => Some(probes),
            Some(_) => Some(unknown("the probes do not finish")),
            None => farm::evidence(member, module, report),
        },
        disk: report.disk_probe.as_ref().map(|probe| match probe {
            _ if !has_files => NotChecked.with("nothing is replicated"),
            (_, Some(error)) => Failed.with(error),
            (at, None) if at.elapsed() > AGE_MAX => {
                Unknown.with("a test write on the standby does not finish")
            }
            (_, None) => Confirmed.with("it can write and sync on its data disk"),
        }),
        guest: guest::evidence(member, module, report),
        farm: member.probes.farms.lock().get(module).cloned(),
        is_polled: balancer::is_polled(member, module),
        is_secondary_slow: report.is_peer_slow,
        has_stop_failed: report.has_stop_failed,
        failed_scripts: report.failed_scripts.describe(),
        differences: report
            .peer_commands
            .as_ref()
            .and_then(|it| it.verifications.differences()),
        served_unix_ms: Some(entry.served.at_unix_ms / 60_000 * 60_000).filter(|at| *at > 0),
        lost_ports: entry.served.lost_ports,
        follows_settings: report
            .configuration
            .as_ref()
            .is_some_and(|it| it.matching.follows),
        is_failover_off: report.service.as_ref().is_some_and(|it| !it.failover),
    }
}

/// An engine confirms only the containers that have a health check, and a port only the service that has it open.
fn of_all_parts(
    member: &Member,
    module: &ModuleName,
    report: &Report,
    run: Option<Run>,
) -> Option<ProbeResult> {
    let result = application_result(report)?;
    let entry = member
        .probes
        .stack(module, run.map(|run| run.started_unix_ms));
    let state = entry.and_then(|entry| entry.found.ok());
    let mut unchecked = state.map_or(Vec::new(), |state| state.unchecked);
    let (configuration, entry) = (report.configuration.as_ref()?, member.probes.entry(module));
    let ports_of_units = match entry.service.is_some_and(|(probed, _)| Some(probed) == run) {
        true => entry.ports_of_units,
        // Until the first scan, no port counts for any service.
        false => (configuration.units.names.iter())
            .filter(|name| name.ends_with(".service"))
            .map(|name| (name.clone(), Default::default()))
            .collect(),
    };
    unchecked.extend(report.resources.as_ref()?.inspect(|all| {
        application::unprobed_units(configuration, &report.checkers, all, &ports_of_units)
    }));
    Some(application::with_parts(
        result,
        &report.checkers,
        &unchecked,
    ))
}

fn application_result(report: &Report) -> Option<ProbeResult> {
    let configuration = report
        .configuration
        .as_ref()
        .filter(|_| report.takes_clients())?;
    if report.at.elapsed() > AGE_MAX {
        return Some(Unknown.with("the daemon has stopped supervising the application"));
    }
    let resources = report.resources.as_ref()?;
    let result =
        resources.inspect(|all| application::evaluate(configuration, &report.checkers, all));
    Some(match (result.outcome(), configuration.managed_health()) {
        (NotChecked, Some(detail)) => Confirmed.with(detail),
        _ => result,
    })
}

fn unknown(why: &str) -> ServiceProbes {
    let result = Some(Unknown.with(why));
    ServiceProbes {
        clients: result.clone(),
        listening: result.clone(),
        files: result.clone(),
        standby_ports: result,
        ..ServiceProbes::default()
    }
}

/// `None` unless this server serves the mirror.
fn run_of(member: &Member, module: &ModuleName, report: &Report) -> Option<Run> {
    let state = member.state();
    let record = state
        .modules
        .get(module)
        .filter(|_| report.takes_clients())?;
    Some(Run {
        started_unix_ms: member.start_times.of(module.as_str())?,
        package: report.package?,
        standby: record
            .peer_of(member.id())
            .filter(|it| record.in_sync.contains(it)),
    })
}

/// A unit that runs on the standby belongs to the module only if it is meant to run there.
fn scope_of(member: &Member, module: &ModuleName, report: &Report) -> Scope {
    let units = report.checkers.iter().filter_map(|it| match &it.probe {
        Probe::Unit { name } if (it.when == When::Prim) == report.takes_clients() => {
            Some(name.clone())
        }
        _ => None,
    });
    Scope {
        module: module.to_string(),
        root: member.paths.root().to_owned(),
        units: units.collect(),
        has_own_mounts: report
            .configuration
            .as_ref()
            .is_some_and(|known| known.has_own_mounts()),
        coverage: report
            .configuration
            .as_deref()
            .map(Coverage::of)
            .unwrap_or_default(),
        mirrored: report
            .configuration
            .iter()
            .flat_map(|it| it.rfs.directories.clone())
            .collect(),
        local: report
            .configuration
            .iter()
            .flat_map(|it| it.matching.ignored.clone())
            .chain([member.paths.state()])
            .collect(),
    }
}
