//! Probes a mirror that this server serves: after each start, at intervals, and on request.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{self, Confirmed, Failed, NotChecked, Pending, Unknown};
use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{
    LanContact, ProbeResult, ServiceProbes, StandbyProbeReply, StandbyProbeRequest,
};
use fs_mirror::tick::until_tick;
use module::Configuration;
use protect::connections::Ends;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::audit::{self, Auditor};
use super::containers::{ContainerCheck, EVERYTHING_REPLICATED};
use super::guest::{self, HostCheck};
use super::served::{self, Served};
use super::{
    Subject, application_result, balancer, outside, ports, run_of, scope_of, standby, triggers,
    unknown,
};
use crate::agent::Report;
use crate::core::mirror::plan::Running;
use crate::core::troubles::probes::application::needed_endpoints;
use crate::core::troubles::probes::balancer::{self as direct, blocked_only_on};
use crate::core::troubles::probes::network::{self, PORTS_MAX};
use crate::core::troubles::probes::port_loss::PortLoss;
use crate::modules::probe_table::{ModuleEntry, Run};
use crate::services::module::protection::{addresses_of, virtual_ips};
use crate::services::observer::dial;
use crate::shell::blocking::blocking;
use crate::shell::open_files::footprint::{Footprint, PLACES_MAX};

pub(super) const INTERVAL: Duration = Duration::from_secs(10);
pub(super) const CLOSED_INTERVAL: Duration = Duration::from_secs(3);
/// An application gets this time to open its ports, as it does from `<tcp>`.
pub(super) const START_GRACE: Duration = Duration::from_secs(10);
/// A new failure counts only if a second probe after this pause finds it too.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
/// One late response of the watcher changes nothing.
const WATCHED_AGE_MAX: Duration = Duration::from_secs(15);
const RETRY_MIN: Duration = Duration::from_millis(250);
/// Many modules share a TLS connection. An older one may lead over a LAN that has failed since.
const REUSE_WITHIN: Duration = Duration::from_millis(1500);
const TICK: Duration = Duration::from_secs(1);
const STANDBY_DEADLINE: Duration = Duration::from_secs(6);
/// The pause after a scan of the processes is this many times its duration for each module of the server, up to `SCAN_PAUSE_MAX`.
pub(super) const SCAN_PAUSE_FACTOR: u32 = 200;
pub(super) const SCAN_PAUSE_MAX: Duration = Duration::from_secs(50);

/// The probes of one start of the application.
struct Prober {
    run: Run,
    began: Instant,
    probe_at: Instant,
    scan_at: Instant,
    /// The last response of the watcher, and its time since `began`.
    watched: Option<(Duration, watcher::Activity)>,
    auditor: Auditor,
    host_check: HostCheck,
    containers: ContainerCheck,
    footprint: Footprint,
    /// Kept until the next start, because applications close their files in between.
    outside: BTreeSet<String>,
    /// The files that the application wrote outside the mirror while it ran on the present standby.
    on_standby: Vec<String>,
    /// What this server reached when the standby last missed a virtual IP.
    lans: HashMap<String, LanContact>,
    /// The addresses of its socket units.
    sockets: Vec<SocketAddr>,
    /// The ports on which clients can connect.
    ports: Vec<u32>,
    /// Those that a process has open. Only these are recorded, because the others stay open without the application.
    process_ports: Vec<u32>,
    /// Those on which it has served, on either server.
    known_ports: Vec<u32>,
    /// `last` without the results of `observe`.
    probed: ServiceProbes,
    last: ServiceProbes,
    /// What the checkers last said. A change makes the other probes due.
    application: Option<ProbeOutcome>,
}

pub(super) async fn keep_probed(mut subject: Subject) {
    let mut served = Served::load(subject.member.paths.module(&subject.module)).await;
    let mut requests = subject.member.surveys_asked.subscribe();
    let mut stacks = subject.member.probes.stacks.subscribe();
    let (mut prober, mut entry) = (None::<Prober>, ModuleEntry::default());
    let mut port_loss = PortLoss::default();
    let mut report = subject.next_report().await;
    loop {
        let round = *requests.borrow_and_update();
        let run = run_of(&subject.member, &subject.module, &report);
        let ended =
            prober.take_if(|it| Some(it.run.started_unix_ms) != run.map(|run| run.started_unix_ms));
        if ended.is_some() {
            port_loss.on_start();
        }
        // The health URL stays down across a restart, until a port is open.
        if !matches!(report.running, Running::Leading(_)) {
            port_loss = PortLoss::default();
            subject
                .member
                .probes
                .portless
                .lock()
                .remove(&subject.module);
        }
        if let Some(run) = run {
            let prober = prober.get_or_insert_with(|| Prober::new(run));
            if prober.run.package != run.package {
                prober.outside.clear();
            }
            let is_urgent = std::mem::replace(&mut prober.run, run) != run || round != entry.round;
            let outcome = application_result(&report).map(|it| it.outcome());
            let has_changed = std::mem::replace(&mut prober.application, outcome) != outcome
                || prober.containers.is_outdated(&subject, run);
            if is_urgent || has_changed || Instant::now() >= prober.probe_at {
                prober
                    .renew(&subject, &report, &mut served, is_urgent)
                    .await;
                prober.sample().publish(&subject, &report, &mut port_loss);
                entry.probed_at = Some(Instant::now());
                entry.ports_of_units = prober.footprint.ports_of_units.clone();
            }
        }
        entry.service = prober.as_ref().map(|it| (it.run, it.last.clone()));
        (entry.round, entry.served) = (round, served.record.clone());
        subject.member.probes.modules.send_if_modified(|all| {
            let before = all.insert(subject.module.clone(), entry.clone());
            let known = before.as_ref().map(|before| &before.served.partners);
            if !known.map_or(entry.served.partners.is_empty(), |known| {
                *known == entry.served.partners
            }) {
                subject.member.probes.settings_changed.notify_one();
            }
            before.is_none_or(|it| it.service != entry.service || it.round != entry.round)
        });
        if prober.is_some() || ended.is_some() {
            served.save_if_due(prober.is_some()).await;
        }
        let probe_at = prober.as_ref().map(|it| it.probe_at);
        tokio::select! {
            biased;
            next = subject.next_report() => report = next,
            _ = requests.changed() => {}
            _ = stacks.changed() => {}
            () = sleep_until(probe_at.unwrap_or_else(Instant::now)), if probe_at.is_some() => {}
        }
    }
}

fn has(probes: &ServiceProbes, outcome: ProbeOutcome) -> bool {
    let results = [&probes.clients, &probes.listening, &probes.standby_ports];
    results
        .into_iter()
        .flatten()
        .any(|it| it.outcome() == outcome)
}

fn has_served(report: &Report, found: &ServiceProbes) -> bool {
    // A firewall may block the standby alone, so its probes do not count here.
    let is_fine = |result: Option<&ProbeResult>| {
        result.is_some_and(|it| matches!(it.outcome(), Confirmed | NotChecked))
    };
    is_fine(application_result(report).as_ref())
        && is_fine(found.listening.as_ref())
        && !found.is_cut_off
        && found
            .containers
            .as_ref()
            .is_none_or(|it| is_fine(it.running.as_ref().and_then(|it| it.result.as_ref())))
}

impl Prober {
    fn new(run: Run) -> Prober {
        let now = Instant::now();
        Prober {
            run,
            began: now,
            probe_at: now,
            scan_at: now,
            watched: None,
            auditor: Auditor::default(),
            host_check: HostCheck::default(),
            containers: ContainerCheck::default(),
            footprint: Footprint::default(),
            outside: BTreeSet::new(),
            on_standby: Vec::new(),
            lans: HashMap::new(),
            sockets: Vec::new(),
            ports: Vec::new(),
            process_ports: Vec::new(),
            known_ports: Vec::new(),
            probed: ServiceProbes::default(),
            last: ServiceProbes::default(),
            application: None,
        }
    }

    fn sample(&self) -> ports::Sample<'_> {
        let closed = self
            .probed
            .listening
            .as_ref()
            .filter(|it| matches!(it.outcome(), Failed | Pending));
        ports::Sample {
            started_unix_ms: self.run.started_unix_ms,
            running_for: self.began.elapsed(),
            footprint: &self.footprint,
            known: &self.known_ports,
            closed,
        }
    }

    async fn renew(
        &mut self,
        subject: &Subject,
        report: &Report,
        served: &mut Served,
        is_urgent: bool,
    ) {
        let known = served::ports(&served.record, self.run.package);
        let is_starting = self.began.elapsed() < START_GRACE;
        // An old list of processes would keep reporting the ports that were closed during a restart.
        let is_closed = self
            .probed
            .listening
            .as_ref()
            .is_some_and(|it| it.outcome() == Failed);
        let mut found = self
            .probe(
                subject,
                report,
                known,
                is_urgent || is_starting || is_closed,
            )
            .await;
        if is_starting {
            let results = [&mut found.clients, &mut found.listening]
                .into_iter()
                .flatten();
            results
                .filter(|it| it.outcome() == Failed)
                .for_each(|it| it.set_outcome(Pending));
        } else if found != self.probed
            && (has(&found, Failed) || has(&found, Unknown) || !found.blocked_on_standby.is_empty())
        {
            sleep(CONFIRM_AFTER).await;
            found = self.probe(subject, report, known, true).await;
        }
        let pause = match has(&found, Pending) || has(&found, Unknown) {
            true => (self.began.elapsed() / 8).clamp(RETRY_MIN, CONFIRM_AFTER),
            // The health URL waits for the port.
            false if is_closed => CLOSED_INTERVAL,
            // Soon after a start, the application may still open ports and files.
            false => self.began.elapsed().clamp(CONFIRM_AFTER, INTERVAL),
        };
        // On a common tick, so that the probes of many modules share their wakeups and their connection.
        self.probe_at = Instant::now()
            + if pause == INTERVAL {
                pause - TICK + until_tick(TICK)
            } else {
                pause
            };
        self.probed = found.clone();
        found.containers =
            Box::pin(self.containers.renew(subject, report, self.run, is_urgent)).await;
        if self.containers.is_running() {
            self.probe_at = self.probe_at.min(Instant::now() + TICK);
        }
        if has_served(report, &found) {
            let ports = if report.needs_restart {
                Vec::new()
            } else {
                self.process_ports.clone()
            };
            served.confirm(self.run.package, ports);
        }
        // The application may have been stopped during the probe.
        let still_serves = subject
            .reports
            .borrow()
            .as_ref()
            .is_some_and(|it| it.takes_clients());
        if let Some(lost) = found
            .listening
            .as_ref()
            .filter(|it| still_serves && !report.in_maintenance && it.outcome() == Failed)
        {
            served.record.lost_ports = Some(lost.detail.clone());
        }
        self.observe(subject, report, served, &mut found, is_urgent)
            .await;
        if let Some(configuration) = &report.configuration {
            found.is_guest_transient = guest::is_transient(subject, configuration).await;
            let host = self
                .host_check
                .renew(subject, configuration, self.run.standby, is_urgent);
            found.guest_host = host.await;
        }
        self.last = found;
    }

    async fn probe(
        &mut self,
        subject: &Subject,
        report: &Report,
        known: &[u32],
        is_urgent: bool,
    ) -> ServiceProbes {
        let Some(configuration) = &report.configuration else {
            return ServiceProbes::default();
        };
        if let Err(error) = self.scan(subject, report, is_urgent).await {
            return unknown(&format!(
                "the processes of the module cannot be listed: {error}"
            ));
        }
        if is_urgent {
            match triggers::listeners(&subject.member, configuration).await {
                Ok(sockets) => self.sockets = sockets,
                Err(error) => return unknown(&format!("its sockets cannot be listed: {error}")),
            }
        }
        let timer_runs_unix_ms = match triggers::last_runs(&subject.member, configuration).await {
            Ok(runs) => runs,
            Err(error) => {
                return unknown(&format!("the stamps of its timers cannot be read: {error}"));
            }
        };
        let addresses = configuration.addresses();
        let mut own = self.footprint.listeners.clone().unwrap_or_default();
        own.extend(ContainerCheck::ports(subject, self.run));
        self.process_ports = network::client_ports(&own, &addresses);
        own.extend(
            self.sockets
                .iter()
                .filter(|it| self.footprint.foreign.contains(it)),
        );
        self.ports = network::client_ports(&own, &addresses);
        let named = needed_endpoints(&report.checkers, &addresses, &self.ports);
        let request = StandbyProbeRequest {
            timer_runs_unix_ms,
            ..self.request(subject, configuration, &named, &own)
        };
        let has_ports = !request.listeners.is_empty();
        // Before the request, whose reply then proves that the standby was up.
        let of_standby =
            balancer::probe(&subject.member, self.run.standby, &request.direct_ports).await;
        let reply = self.ask_standby(subject, request).await;
        let (clients, standby_ports) = match &reply {
            Err(result) => (result.clone(), result.clone()),
            Ok(reply) => (
                match addresses.is_empty() {
                    true => direct::clients(
                        subject.member.name().as_str(),
                        &self.ports,
                        &reply.direct_ports,
                        &of_standby,
                    ),
                    false => network::clients(
                        &named,
                        reply,
                        &of_standby,
                        &balancer::first_lan(&subject.member),
                    ),
                },
                match reply.taken_ports.as_slice() {
                    [] if !reply.unknown.is_empty() => {
                        Unknown.with(format!("the standby {}", reply.unknown.join("; ")))
                    }
                    [] if has_ports => Confirmed
                        .with("it is ready, and the ports of the application are free there"),
                    [] => NotChecked.with("no port of the application is known"),
                    taken => Failed.with(network::port_list(taken)),
                },
            ),
        };
        if let Ok(reply) = &reply {
            self.on_standby.clone_from(&reply.written_outside);
        }
        let reply = reply.unwrap_or_default();
        // The named ports of a module with units are only those of its databases.
        let has_units = !configuration.units.is_empty() && !addresses.is_empty();
        let mut known = known.to_vec();
        known.extend(network::external_ports(&own).filter(|_| has_units));
        let listening = match (named.is_empty() || has_units) && self.footprint.listeners.is_some()
        {
            // The ports of containers come and go with them, and the state of each container is known.
            _ if configuration.has_managed_ports() && !has_units => {
                network::listening(&own, &addresses, &[], &[])
            }
            true => network::listening(&own, &addresses, &known, &reply.served_ports),
            false => NotChecked.with(""),
        };
        self.known_ports = [&known[..], &reply.served_ports].concat();
        let compared = standby::compare_lans(
            &subject.member,
            configuration,
            |ip| reply.unreachable.contains_key(ip),
            &reply.unreachable,
        );
        let is_cut_off;
        (self.lans, is_cut_off) = compared.await;
        ServiceProbes {
            clients: Some(clients),
            listening: Some(listening),
            standby_ports: Some(standby_ports),
            files: configuration
                .is_whole_server()
                .then(|| Confirmed.with(EVERYTHING_REPLICATED)),
            is_cut_off,
            blocked_on_standby: blocked_only_on(&of_standby, &reply.direct_ports),
            missing_plugins: reply.missing_plugins,
            running_units: reply.running_units,
            is_redis_in_memory: self.footprint.is_redis_in_memory,
            ..ServiceProbes::default()
        }
    }

    async fn scan(
        &mut self,
        subject: &Subject,
        report: &Report,
        is_urgent: bool,
    ) -> std::io::Result<()> {
        let began = Instant::now();
        if !is_urgent && began < self.scan_at {
            return Ok(());
        }
        let scope = scope_of(&subject.member, &subject.module, report);
        let since = if is_urgent { began } else { began - INTERVAL };
        self.footprint = blocking(move || scope.scan(since.into_std())).await?;
        let modules = subject.member.probes.modules.borrow().len().max(1) as u32;
        // On a common tick, so that many modules share one list of processes.
        let pause_max = until_tick(SCAN_PAUSE_MAX);
        self.scan_at = began + (began.elapsed() * SCAN_PAUSE_FACTOR * modules).min(pause_max);
        self.outside.append(&mut self.footprint.outside);
        while self.outside.len() > PLACES_MAX {
            self.outside.pop_last();
        }
        Ok(())
    }

    /// Adds the results that rest on the watcher.
    async fn observe(
        &mut self,
        subject: &Subject,
        report: &Report,
        served: &mut Served,
        found: &mut ServiceProbes,
        is_urgent: bool,
    ) {
        let Some(configuration) = report
            .configuration
            .as_ref()
            .filter(|_| found.files.is_none())
        else {
            return;
        };
        let scope = scope_of(&subject.member, &subject.module, report);
        let (coverage, written) = (scope.coverage.clone(), &mut served.record.written_outside);
        let mut running_for = self.began.elapsed();
        let (owners, scope) = blocking(move || (scope.owners(), scope)).await;
        let (units, within) = (
            owners.as_ref().cloned().unwrap_or_default(),
            subject.known_since.elapsed(),
        );
        let mut activity =
            async { outside::watch(scope, owners?, written, within, is_urgent).await }.await;
        if let Ok(activity) = &activity {
            let published = ContainerCheck::ports(subject, self.run);
            let ends = Ends {
                units: &[units, ContainerCheck::owners(subject, self.run)].concat(),
                published: &Vec::from_iter(published.iter().map(SocketAddr::port)),
                virtual_ips: &virtual_ips(&subject.member),
                server_ips: &addresses_of(&subject.member, subject.member.id()),
            };
            let mut partners = served.record.partners.drain().collect();
            ends.update(&mut partners, &activity.connections);
            served.record.partners.extend(partners);
            *written = activity
                .written
                .iter()
                .map(|it| it.display().to_string())
                .collect();
            self.watched = Some((running_for, activity.clone()));
        } else if let Some(last) = self
            .watched
            .clone()
            .filter(|it| running_for - it.0 < WATCHED_AGE_MAX)
        {
            (running_for, activity) = (last.0, Ok(last.1));
        }
        let evidence = outside::Evidence {
            coverage: &coverage,
            activity: &activity,
            open: &self.outside,
            on_standby: &self.on_standby,
            footprint: &self.footprint,
            running_for,
        };
        evidence.judge(found);
        let input = audit::Input {
            subject,
            coverage: &coverage,
            activity: activity.as_ref().ok(),
            is_blind: evidence.blindness().is_some(),
            run: self.run,
            has_units: !configuration.units.is_empty(),
            host_name: configuration.host_name_of_units(),
            is_healthy: has_served(report, found) && !report.in_maintenance,
            is_urgent,
        };
        found.settings = self.auditor.renew(input).await;
        if let Some(due_at) = self.auditor.due_at() {
            self.probe_at = self.probe_at.min(due_at);
        }
    }

    fn request(
        &self,
        subject: &Subject,
        configuration: &Configuration,
        named: &[SocketAddr],
        own: &[SocketAddr],
    ) -> StandbyProbeRequest {
        let addresses = configuration.addresses();
        let direct_ports = match addresses.is_empty() {
            true => balancer::ports(subject, configuration, &self.ports),
            // An engine opens the firewall for a container when it starts it.
            false if configuration.has_managed_ports() || self.footprint.has_containers => {
                Vec::new()
            }
            false => self.ports.clone(),
        };
        let is_named = |it: &&SocketAddr| named.iter().any(|named| named.port() == it.port());
        let own = Vec::from_iter(
            own.iter()
                .filter(|it| is_named(it) || self.ports.contains(&it.port().into())),
        );
        // A named port may belong to a process outside the module, such as Docker's proxy. Without files, that may run on both servers.
        let foreign = self
            .footprint
            .foreign
            .iter()
            .filter(|it| is_named(it) && !configuration.rfs.directories.is_empty());
        let listeners = own
            .iter()
            .copied()
            .chain(foreign)
            // A whole server has its own ports, whatever listens on its host.
            .filter(|it| network::serves(**it, &addresses) && !configuration.is_whole_server());
        let at = |ip: &IpAddr| Vec::from_iter(own.iter().map(|it| SocketAddr::new(*ip, it.port())));
        let mut endpoints = named.to_vec();
        // The named ports of a module with units are only those of its databases.
        if named.is_empty() || !configuration.units.is_empty() {
            let room = PORTS_MAX.saturating_sub(named.len());
            let all = BTreeSet::from_iter(addresses.iter().flat_map(at));
            endpoints.extend(all.into_iter().filter(|it| !named.contains(it)).take(room));
        }
        let texts = |all: BTreeSet<&SocketAddr>| {
            all.iter()
                .take(PORTS_MAX)
                .map(ToString::to_string)
                .collect()
        };
        StandbyProbeRequest {
            module: subject.module.to_string(),
            endpoints: texts(endpoints.iter().collect()),
            listeners: texts(listeners.collect()),
            lans: self.lans.clone(),
            direct_ports,
            plugins: Vec::from_iter(self.footprint.plugins.iter().cloned()),
            ..StandbyProbeRequest::default()
        }
    }

    /// The error is the result of everything that needs the standby.
    async fn ask_standby(
        &self,
        subject: &Subject,
        request: StandbyProbeRequest,
    ) -> Result<StandbyProbeReply, ProbeResult> {
        let standby = self
            .run
            .standby
            .ok_or_else(|| NotChecked.with("no standby is in sync"))?;
        let call = async {
            let channels = &subject.member.probes.channels;
            let recent = channels
                .lock()
                .get(&standby)
                .cloned()
                .filter(|(at, _)| at.elapsed() < REUSE_WITHIN);
            let channel = match recent {
                Some((_, channel)) => channel,
                None => dial(&subject.member, standby).await.ok()?,
            };
            let reply = ReporterClient::new(channel.clone())
                .probe_from_standby(request)
                .await;
            channels
                .lock()
                .extend(reply.is_ok().then(|| (standby, (Instant::now(), channel))));
            Some(reply)
        };
        let name = subject.member.name_of(standby);
        match timeout(STANDBY_DEADLINE, call).await {
            Ok(Some(Ok(reply))) => Ok(reply.into_inner()),
            _ => Err(Unknown.with(format!("{name} has not probed the service"))),
        }
    }
}
