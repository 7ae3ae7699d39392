//! Keeps the report of this member current, for its own picture and for those of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use api::console::v1::Hearing;
use api::peer::v1::{DiskReport, MemberReport, ModuleReport};
use consensus::state::{ClusterState, Outline};
use fs_mirror::tick::until_tick;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{disks, probes, saved_trees};
use crate::agent::Report;
use crate::core::troubles::Reported;
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::on_demand::{Publisher, Subscription};
use crate::services::cluster::tiebreaker::health;
use crate::services::module::status::state;
use crate::services::rpc::arguments::millis;

/// A watcher hears something this often, so that it can tell calm from loss.
pub(super) const BEAT: Duration = Duration::from_secs(2);
/// Silence wakes nobody, so it is looked for this often.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// The pause after a look, in which the changes of a burst gather.
pub(super) const GATHER: Duration = Duration::from_millis(20);
/// The first report waits this long for the figures of the disks.
const FIRST_DISKS_MAX: Duration = Duration::from_millis(200);

pub(super) fn subscribe(daemon: &Arc<Daemon>, member: &Arc<Member>) -> Subscription<Reported> {
    member.reported.subscribe(|publisher| {
        let (daemon, member) = (Arc::clone(daemon), Arc::clone(member));
        Box::pin(async move {
            let (measured, disks) = watch::channel(None);
            let own = Own {
                daemon: &daemon,
                member: &member,
                modules: Vec::new(),
                state: Arc::default(),
                contacts: Vec::new(),
                reported: Reported::default(),
            };
            tokio::join!(
                disks::keep_measured(&daemon, &member, measured),
                own.run(disks, publisher)
            );
        })
    })
}

/// True when the state that `member` has applied is current (R13).
pub(super) fn has_majority(member: &Member) -> bool {
    member.lease_remaining().is_some() && *member.start_is_applied().borrow()
}

struct Own<'a> {
    daemon: &'a Daemon,
    member: &'a Member,
    state: Arc<ClusterState>,
    /// The modules that `state` has here, with the reports of their agents.
    modules: Vec<(Outline, Option<watch::Receiver<Report>>)>,
    /// Whether each LAN and the majority were heard at the last look.
    contacts: Vec<bool>,
    reported: Reported,
}

impl Own<'_> {
    async fn run(
        mut self,
        mut disks: watch::Receiver<Option<DiskReport>>,
        publisher: Publisher<Reported>,
    ) {
        let mut applied = self.member.consensus.watch();
        let mut surveys = self.member.survey.subscribe();
        let mut probed = self.member.probes.modules.subscribe();
        // The figures of a slow disk follow later.
        let _ = timeout(FIRST_DISKS_MAX, disks.changed()).await;
        let mut beat_at = Instant::now();
        loop {
            let revision = self.reported.revision;
            let state = Arc::clone(&applied.borrow_and_update().state);
            self.take_state(state);
            let has_new_probes = probed.borrow_and_update().has_changed();
            self.look_at_modules(has_new_probes);
            let measured = disks.borrow().clone();
            self.look_at_member(measured);
            let survey = Some(Arc::clone(&surveys.borrow_and_update()));
            self.reported.revision += u64::from(survey != self.reported.survey);
            self.reported.survey = survey;
            if self.reported.revision != revision || Instant::now() >= beat_at {
                beat_at = Instant::now() + BEAT - TICK;
                let now = Reported {
                    at_unix_ms: unix_ms(),
                    is_live: true,
                    clock_ahead_ms: Some(0),
                    ..self.reported.clone()
                };
                publisher.send_replace(Some(Arc::new(now)));
            }
            sleep(GATHER).await;
            let mut agents = FuturesUnordered::new();
            for (_, agent) in &self.modules {
                agents.extend(agent.clone().map(report_changed));
            }
            tokio::select! {
                Ok(()) = applied.changed() => {}
                Ok(()) = surveys.changed() => {}
                Ok(()) = probed.changed() => probed.mark_changed(),
                Some(()) = agents.next() => {}
                () = sleep(until_tick(TICK)) => {}
            }
        }
    }

    fn take_state(&mut self, state: Arc<ClusterState>) {
        if Arc::ptr_eq(&state, &self.state) {
            return;
        }
        let here = state
            .outlines()
            .filter(|record| record.is_on(self.member.id()));
        self.modules = here.map(|record| (record, None)).collect();
        let mut before = std::mem::take(&mut self.reported.modules);
        let kept = self
            .modules
            .iter()
            .filter_map(|(record, _)| before.remove_entry(record.name.as_str()));
        self.reported.modules = BTreeMap::from_iter(kept);
        self.state = state;
    }

    fn look_at_modules(&mut self, has_new_probes: bool) {
        for (record, agent) in &mut self.modules {
            // The evidence of an agent that hangs must expire.
            let is_fresh = agent
                .as_ref()
                .is_some_and(|it| it.borrow().at.elapsed() < super::checked::AGE_MAX);
            match agent.as_ref().map(watch::Receiver::has_changed) {
                Some(Ok(false)) if is_fresh && !has_new_probes => continue,
                Some(Ok(_)) => {}
                Some(Err(_)) | None => {
                    let report = self.daemon.agent(&record.name).map(|agent| agent.report());
                    *agent = report.filter(|report| report.has_changed().is_ok());
                }
            }
            let report = agent
                .as_mut()
                .map(|agent| agent.borrow_and_update().clone());
            let now = module_report(self.member, &self.state, record, report.unwrap_or_default());
            if self
                .reported
                .modules
                .get(record.name.as_str())
                .map(Arc::as_ref)
                != Some(&now)
            {
                self.reported
                    .modules
                    .insert(record.name.to_string(), Arc::new(now));
                self.reported.revision += 1;
            }
        }
    }

    fn look_at_member(&mut self, disks: Option<DiskReport>) {
        let hears = hearings(self.member);
        let is_heard = |lan: &Hearing| {
            lan.age_ms
                .is_some_and(|age| age <= self.member.identity.lease_ms)
        };
        let contacts: Vec<bool> = hears
            .iter()
            .map(is_heard)
            .chain([has_majority(self.member)])
            .collect();
        self.reported.revision += u64::from(contacts != self.contacts);
        self.contacts = contacts;
        let until = self
            .member
            .security
            .validity()
            .until
            .duration_since(UNIX_EPOCH);
        let tiebreaker = health::report(self.member);
        self.reported.revision += u64::from(tiebreaker != self.reported.member.tiebreaker);
        self.reported.member = MemberReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            certificate_until_unix_ms: until.ok().map(millis),
            hears,
            disks,
            tiebreaker,
        };
    }
}

/// The end of the agent is a change too.
async fn report_changed(mut report: watch::Receiver<Report>) {
    let _ = report.changed().await;
}

/// Heartbeats go to voters alone, and on the LANs that both members have.
fn hearings(member: &Member) -> Vec<Hearing> {
    let status = member.consensus.status();
    let lans = status
        .state
        .members
        .get(&member.id())
        .map_or(0, |me| me.addresses.len());
    let heard = status
        .heard
        .iter()
        .filter(|((other, lan), _)| *lan < lans && (status.votes || status.voters.contains(other)));
    heard
        .map(|((other, lan), age)| Hearing {
            member: status.state.name_of(*other),
            lan: *lan as u32 + 1,
            age_ms: age.map(millis),
        })
        .collect()
}

fn module_report(
    member: &Member,
    state: &ClusterState,
    record: &Outline,
    report: Report,
) -> ModuleReport {
    let shown = state::of_report(member, state, record, &report);
    // The agent of a mirror may not have seen the newest record yet.
    let epoch = report
        .epoch
        .filter(|_| report.trouble.is_none())
        .unwrap_or(record.epoch);
    let mirror = state.modules.get(&record.name);
    ModuleReport {
        epoch: epoch.0,
        probes: Some(probes::current(member, &record.name, &report)),
        saved: mirror.and_then(|it| saved_trees::saved(it, member.id(), &report)),
        unsaved: saved_trees::unsaved(&report),
        takes_clients: report.takes_clients(),
        is_given_up: report.is_given_up(),
        is_paused_for_backup: report.is_paused_for_backup,
        waits_for_schedule: shown.waits_for_schedule(),
        disk_failure: report.failures.disk,
        application_failure: report.application_trouble,
        shown: Some(steady(shown)),
    }
}

/// Leaves out what the picture does not show, and what changes with every look.
pub(super) fn steady(mut shown: api::v1::ServerModuleReply) -> api::v1::ServerModuleReply {
    (shown.report_age_ms, shown.verification, shown.verifying) = (0, None, None);
    shown.window = None;
    shown.rules.clear();
    for resource in &mut shown.resources {
        resource.looked_at_unix_ms = 0;
        resource.history.clear();
    }
    shown
}
