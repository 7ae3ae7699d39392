//! A module is healthy only while there is fresh evidence for each [`Condition`] (`docs/guide/monitoring.md`).
//!
//! A failed probe raises an alert, and every alert about a condition fails it, whichever file has raised it. So alerts and evidence agree.

mod containers;
mod farm;
mod guest;

use std::collections::BTreeMap;

use api::alerts::{Kind, fill};
use api::console::v1::EvidenceView;
use api::health::{Condition, State};
use api::peer::v1::{ModuleProbes, ProbeOutcome, ProbeResult, ServiceProbes, SettingsAudit};
use consensus::state::{MemberKind, MirrorRecord, Outline, ServerId, THIRD_VOTER, Wanted};
use module::REDIS_REMEDY;

use super::probes::network::port_list;
use super::readiness::{acceptances, listed, offer_acceptance};
use super::test_results::test_results_of;
use super::{Course, Finding, Findings, HealthInput, Sign};
use crate::cluster::replacement::is_unmatched;

struct Assessment<'a> {
    input: &'a HealthInput<'a>,
    record: &'a Outline,
    found: &'a mut Findings,
    conditions: BTreeMap<Condition, (State, String)>,
}

/// Call it after all other alerts are raised.
pub(super) fn judge(input: &HealthInput<'_>, record: &Outline, found: &mut Findings) {
    let sign = found.modules[&record.name];
    let mut module = Assessment {
        input,
        record,
        found,
        conditions: BTreeMap::new(),
    };
    let mirror = input.state.modules.get(&record.name);
    if let Some(mirror) = mirror {
        module.test_results(mirror);
        module.failed_stops();
    }
    if sign == Sign::Off {
        return;
    }
    module.application();
    if let Some(mirror) = mirror {
        module.service(mirror);
        module.standby(mirror);
        module.replacements(mirror);
        module.quorum(mirror);
    } else {
        module.farm_ports();
        module.farm_files();
    }
    module.failed_scripts();
    module.checkers();
    module.polls();
    module.add_alerts();
    module.conclude(sign);
}

impl<'a> Assessment<'a> {
    fn set(&mut self, condition: Condition, state: State, detail: &str) {
        let known = self.conditions.get(&condition);
        if known.is_none_or(|(known, _)| state > *known) {
            self.conditions
                .insert(condition, (state, detail.to_owned()));
        }
    }

    fn probes(&self, server: ServerId) -> Option<&'a ModuleProbes> {
        self.input
            .report(&self.record.name, server)?
            .probes
            .as_ref()
    }

    fn serves(&self, server: ServerId) -> bool {
        self.record.active.contains(&server)
            && self
                .input
                .report(&self.record.name, server)
                .is_some_and(|it| it.takes_clients && it.application_failure.is_none())
    }

    /// Adds a result. A failure raises `kind` about `subject`.
    fn add(&mut self, result: Option<&ProbeResult>, kind: Kind, subject: ServerId) {
        let Some(condition) = kind.condition() else {
            return;
        };
        let Some(result) = result else {
            return self.set(
                condition,
                State::Pending,
                "the first probe has not finished",
            );
        };
        let state = match result.outcome() {
            ProbeOutcome::Failed => {
                return self.raise(kind, Some(subject), &[("detail", &result.detail)]);
            }
            ProbeOutcome::Confirmed => State::Confirmed,
            ProbeOutcome::NotChecked => State::NotChecked,
            ProbeOutcome::Pending => State::Pending,
            ProbeOutcome::Unknown => State::Unknown,
        };
        self.set(condition, state, &result.detail);
    }

    fn raise(&mut self, kind: Kind, server: Option<ServerId>, fields: &[(&str, &str)]) {
        let (state, module) = (self.input.state, self.record.name.as_str());
        let member = server.map(|it| state.name_of(it)).unwrap_or_default();
        let rule = kind.rule();
        let subject = if rule.is_per_server {
            format!("{module}:{member}")
        } else {
            module.to_owned()
        };
        let fields = [&[("module", module), ("member", &member)], fields].concat();
        let mut next = fill(rule.next, &fields);
        if kind == Kind::StopFailed
            && server.is_some_and(|it| self.record.wanted_on(it) == Wanted::Started)
        {
            next = format!("skcli module stop {module} --server {member} --wait 60 && {next}");
        }
        if kind == Kind::PortClosed && !state.modules.contains_key(&self.record.name) {
            next = format!("skcli module restart {module}    # on {member}");
        }
        let mut finding =
            Finding::new(kind, &subject, &fields, &next).after(rule.delay_s * 1000, None);
        match kind {
            Kind::Unresponsive if self.record.hosts().any(|it| self.responds(it)) => {
                finding.sign = Sign::AtRisk
            }
            Kind::CopiesDiffer => finding.sign = Sign::AtRisk,
            Kind::EvidenceMissing => {
                (finding.sign, finding.course) = (Sign::Unknown, Course::Planned)
            }
            Kind::Unresponsive | Kind::CutOff | Kind::StandbyUnwritable => {}
            _ => offer_acceptance(state, &acceptances(state), &mut finding.trouble),
        }
        self.found.troubles.push(finding);
    }

    fn responds(&self, server: ServerId) -> bool {
        let result = self.probes(server).and_then(|it| it.application.as_ref());
        self.serves(server) && result.is_none_or(|it| it.outcome() != ProbeOutcome::Failed)
    }

    fn application(&mut self) {
        let serving = Vec::from_iter(self.record.hosts().filter(|it| self.serves(*it)));
        if serving.is_empty() {
            self.set(
                Condition::Application,
                State::Unknown,
                "no server reports that it serves",
            );
        }
        for server in serving {
            let result = self.probes(server).and_then(|it| it.application.as_ref());
            self.add(result, Kind::Unresponsive, server);
        }
    }

    /// A server of a farm or light module has a result only while all its ports are closed.
    fn farm_ports(&mut self) {
        for server in Vec::from_iter(self.record.hosts().filter(|it| self.serves(*it))) {
            if let Some(service) = self.probes(server).and_then(|it| it.service.as_ref()) {
                self.add(service.listening.as_ref(), Kind::PortClosed, server);
            }
        }
    }

    fn service(&mut self, mirror: &MirrorRecord) {
        let Some(primary) = mirror.primary.filter(|it| self.serves(*it)) else {
            for condition in [Condition::Clients, Condition::Data] {
                self.set(
                    condition,
                    State::Unknown,
                    "no server reports that it serves",
                );
            }
            return;
        };
        let service = self
            .probes(primary)
            .and_then(|it| it.service.clone())
            .unwrap_or_default();
        if service.is_cut_off {
            self.raise(Kind::CutOff, Some(primary), &[]);
        } else if self.responds(primary) {
            self.add(service.clients.as_ref(), Kind::ClientsBlocked, primary);
            self.add(service.listening.as_ref(), Kind::PortClosed, primary);
        } else {
            self.set(
                Condition::Clients,
                State::Unknown,
                "the application does not respond",
            );
        }
        self.coverage(primary, &service);
        self.guest(mirror, primary, &service);
        if let Some(probes) = &service.containers {
            self.containers(mirror, primary, probes);
        }
        if let Some(audit) = &service.settings {
            self.settings(primary, audit, &service.additions);
        }
        self.memory(primary, &service);
        if let Some(standby) = mirror
            .peer_of(primary)
            .filter(|it| mirror.in_sync.contains(it))
        {
            self.add(service.standby_ports.as_ref(), Kind::PortTaken, standby);
            if !service.blocked_on_standby.is_empty() {
                self.raise(
                    Kind::StandbyBlocked,
                    Some(standby),
                    &[("detail", &port_list(&service.blocked_on_standby))],
                );
            }
            let missing = service
                .settings
                .iter()
                .flat_map(|it| &it.uninstalled)
                .filter(|it| !service.missing_plugins.contains(it))
                .chain(&service.missing_plugins)
                .cloned();
            if let Some(names) = listed(missing.chain(self.missing_locales(primary, standby))) {
                self.raise(Kind::DependencyMissing, Some(standby), &[("names", &names)]);
            }
            let units = module::shell_words(&service.running_units);
            if let Some(names) = listed(service.running_units) {
                let fields = [("names", names.as_str()), ("units", &units)];
                self.raise(Kind::UnitRunning, Some(standby), &fields);
            }
            if self.probes(primary).is_some_and(|it| it.is_secondary_slow) {
                self.raise(Kind::ReplicationSlow, Some(standby), &[]);
            }
        }
    }

    fn memory(&mut self, primary: ServerId, service: &ServiceProbes) {
        let of_container = service
            .containers
            .as_ref()
            .and_then(|probes| probes.redis_remedy.as_deref());
        let redis = of_container.or(service.is_redis_in_memory.then_some(REDIS_REMEDY));
        let redis = redis.map(|remedy| ("Redis has no append-only file", remedy));
        let other = service.settings.as_ref().and_then(|it| it.unsaved.as_ref());
        let other =
            other.and_then(|it| Some((it.result.as_ref()?.detail.as_str(), it.next.as_str())));
        let (details, commands): (Vec<_>, Vec<_>) = redis.into_iter().chain(other).unzip();
        if !details.is_empty() {
            let (detail, command, module) = (
                details.join("; "),
                commands.join("; "),
                self.record.name.as_str(),
            );
            let (command, then) = match service
                .containers
                .as_ref()
                .is_some_and(|probes| probes.is_system)
            {
                true => (
                    module::shell_words(&[
                        "skcli", "module", "exec", module, "--", "sh", "-c", &command,
                    ]),
                    String::new(),
                ),
                // A server that starts with that option ignores its snapshot, so the running one must have written the file.
                false if of_container.is_some() && service.is_redis_in_memory => (
                    command,
                    ", with -a or -p if it needs them; it must print OK. The status then has the second step".to_owned(),
                ),
                false if of_container.is_some() => (
                    "vi compose.yaml".to_owned(),
                    ": add --appendonly yes to its command, and run compose up -d once `redis-cli info` shows aof_rewrite_in_progress:0".to_owned(),
                ),
                false => (command, format!("; then: skcli module match {module}")),
            };
            self.raise(
                Kind::DataInMemory,
                Some(primary),
                &[("detail", &detail), ("command", &command), ("then", &then)],
            );
        }
    }

    fn coverage(&mut self, primary: ServerId, service: &ServiceProbes) {
        let (module, before) = (&self.record.name, self.found.troubles.len());
        self.add(service.files.as_ref(), Kind::DataOutside, primary);
        if let Some(raised) = self
            .found
            .troubles
            .get_mut(before)
            .filter(|_| !service.additions.is_empty())
        {
            let switchover = match service.are_files_on_standby {
                true => format!("skcli module switchover {module} --wait 300 && "),
                false => String::new(),
            };
            raised.trouble.next_command = format!(
                "{switchover}skcli module add {module} {}    # or with --local, if a failover may lose it",
                service.additions.join(" ")
            );
        }
    }

    /// `data_outside` has already named the options in `advised`.
    fn settings(&mut self, primary: ServerId, audit: &SettingsAudit, advised: &[String]) {
        if let Some(result) = &audit.incomplete {
            self.add(Some(result), Kind::PathsUnprotected, primary);
        }
        if let Some(names) =
            listed(audit.unprotected.clone()).filter(|_| audit.additions != advised)
        {
            self.raise(
                Kind::PathsUnprotected,
                Some(primary),
                &[("names", &names), ("options", &audit.additions.join(" "))],
            );
        }
        if let Some(names) = listed(audit.differing_logins.clone()) {
            self.raise(Kind::LoginsDiffer, Some(primary), &[("names", &names)]);
        }
        if let Some(names) = listed(audit.unnamed_units.clone()) {
            self.raise(Kind::HostNameLost, Some(primary), &[("names", &names)]);
        }
        if let Some(held) = &audit.held {
            let detail = held.result.as_ref().map_or("", |result| &result.detail);
            let fields = [("detail", detail), ("command", &held.next)];
            self.raise(Kind::SettingsHeld, Some(primary), &fields);
            // Its usual command would be refused.
            for found in &mut self.found.troubles {
                if found.kind == Kind::SettingsDiffer
                    && found.trouble.module == self.record.name.as_str()
                {
                    found.trouble.next_command.clone_from(&held.next);
                }
            }
        }
        if let Some(hosts) = &audit.hosts {
            let detail = hosts.result.as_ref().map_or("", |result| &result.detail);
            let fields = [("detail", detail), ("command", &hosts.next)];
            self.raise(Kind::HostsDiffer, Some(primary), &fields);
        }
        if let Some(saved) = &audit.reverted {
            self.raise(Kind::SettingsReverted, Some(primary), &[("names", saved)]);
        }
    }

    fn missing_locales(&self, primary: ServerId, standby: ServerId) -> Vec<String> {
        let of = |server| {
            let survey = self.input.live(server)?.survey.as_ref()?;
            let survey = survey.modules.get(self.record.name.as_str());
            survey.filter(|it| !it.locales.is_empty())
        };
        let Some((ours, theirs)) = of(primary).zip(of(standby)) else {
            return Vec::new();
        };
        let missing = ours
            .used_locales
            .iter()
            .filter(|it| !theirs.locales.contains(it));
        missing.map(|it| format!("locale {it}")).collect()
    }

    fn standby(&mut self, mirror: &MirrorRecord) {
        let standby = mirror.primary.and_then(|it| mirror.peer_of(it));
        let report = standby.and_then(|it| self.input.report(&mirror.name, it));
        let is_scheduled = report.is_some_and(|it| it.waits_for_schedule);
        let (state, detail) = match mirror.in_sync.len() {
            _ if !mirror.has_files() => (State::NotChecked, "nothing is replicated"),
            _ if is_scheduled => (State::NotChecked, "the standby is resynced by schedule"),
            2.. => (State::Confirmed, "both are in sync"),
            _ => (State::Failed, "the standby is not in sync"),
        };
        self.set(Condition::Copies, state, detail);
        let Some((standby, shown)) = standby.zip(report.and_then(|it| it.shown.as_ref())) else {
            return self.set(Condition::Standby, State::Unknown, "no standby reports");
        };
        let name = self.input.state.name_of(standby);
        let detail = format!("{name}: {}", shown.detail);
        match super::sign_of_server(self.input, self.record, standby) {
            _ if is_scheduled => self.set(Condition::Standby, State::NotChecked, &detail),
            Sign::Ready => {
                let disk = self.probes(standby).and_then(|it| it.disk.as_ref());
                self.add(disk, Kind::StandbyUnwritable, standby);
            }
            Sign::UnderWay => self.set(Condition::Standby, State::Pending, &detail),
            Sign::Off | Sign::Unknown | Sign::AtRisk | Sign::Down => {
                self.set(Condition::Standby, State::Failed, &detail)
            }
        }
        let has_failed_drill = || {
            test_results_of(self.input.state, mirror.installation)
                .drill_failures
                .contains_key(&standby.0)
        };
        if let Some(why) = shown.failed_here.as_ref().filter(|_| !has_failed_drill()) {
            self.raise(Kind::StandbyFailed, Some(standby), &[("detail", why)]);
        } else if let Some(lost) = self.probes(standby).and_then(|it| it.lost_ports.as_ref()) {
            self.raise(Kind::PortWasClosed, Some(standby), &[("detail", lost)]);
        }
        if self.probes(standby).is_some_and(|it| it.is_failover_off) {
            self.raise(
                Kind::FailoverDisabled,
                None,
                &[("detail", "its configuration has failover=\"off\"")],
            );
        } else if let Some(other) = &shown.excluded_by {
            let detail = format!("{name} runs {other} of the same exclusive group");
            self.raise(Kind::FailoverDisabled, None, &[("detail", &detail)]);
        }
    }

    fn replacements(&mut self, mirror: &MirrorRecord) {
        let state = self.input.state;
        for server in mirror.hosts().filter(|it| is_unmatched(state, mirror, *it)) {
            if self.probes(server).is_some_and(|it| it.follows_settings) {
                let holder = state.name_of(mirror.peer_of(server).unwrap_or(server));
                self.raise(
                    Kind::Unmatched,
                    Some(server),
                    &[("holder", &holder), ("detail", &server.0.to_string())],
                );
            }
        }
    }

    /// Whether the standby would have a quorum after the loss of the primary.
    fn quorum(&mut self, mirror: &MirrorRecord) {
        let (input, voters) = (self.input, self.input.state.voters());
        let remaining = voters
            .iter()
            .filter(|it| Some(**it) != mirror.primary && !input.is_down(**it));
        let standby = mirror.primary.and_then(|it| mirror.peer_of(it));
        let tiebreaker = standby.and_then(|it| input.live(it)?.member.tiebreaker.as_ref());
        let (state, detail) = match tiebreaker {
            // `single_voter` covers this, and can be accepted.
            _ if voters.len() == 1 => (State::NotChecked, "the cluster has one voter"),
            _ if 2 * remaining.count() <= voters.len() => {
                (State::Failed, "no quorum would remain without the primary")
            }
            _ if !voters.contains(&THIRD_VOTER) => (
                State::Confirmed,
                "a quorum would remain without the primary",
            ),
            None => (
                State::Pending,
                "the standby has not reported on the tie-breaker",
            ),
            Some(it) if it.is_overdue => (
                State::Unknown,
                "the last check of the tie-breaker is too old",
            ),
            Some(it) if it.is_checked && it.is_ready => {
                (State::Confirmed, "the standby can use the tie-breaker")
            }
            Some(_) => (
                State::Pending,
                "the standby is not ready to use the tie-breaker",
            ),
        };
        self.set(Condition::Failover, state, detail);
    }

    fn polls(&mut self) {
        let started = self
            .record
            .hosts()
            .filter(|it| self.record.wanted_on(*it) == Wanted::Started);
        let (polled, unpolled): (Vec<_>, Vec<_>) = started
            .filter_map(|it| Some((it, self.probes(it)?.is_polled?)))
            .partition(|it| it.1);
        for (server, _) in unpolled.into_iter().filter(|_| !polled.is_empty()) {
            self.raise(Kind::Unpolled, Some(server), &[]);
        }
    }

    fn checkers(&mut self) {
        let (input, record) = (self.input, self.record);
        let mut reports = record
            .hosts()
            .filter_map(|it| input.report(&record.name, it)?.shown.as_ref());
        if reports.any(|it| it.checkers_off) {
            self.raise(Kind::CheckersOff, None, &[]);
        } else {
            self.set(Condition::Failover, State::Confirmed, "the checkers are on");
        }
    }

    /// These stay while the module is stopped.
    fn test_results(&mut self, mirror: &MirrorRecord) {
        let mut results = test_results_of(self.input.state, mirror.installation);
        // The primary knows a result before the cluster state has it.
        if let Some(primary) = mirror.primary
            && let Some(count) = self.probes(primary).and_then(|it| it.differences)
        {
            (results.differences, results.verified_by) = (count, self.input.state.name_of(primary));
        }
        if results.differences > 0 {
            let count = results.differences.to_string();
            self.raise(
                Kind::CopiesDiffer,
                None,
                &[("holder", &results.verified_by), ("count", &count)],
            );
        }
        for server in mirror.hosts() {
            if let Some(detail) = results.drill_failures.get(&server.0) {
                self.raise(Kind::DrillFailed, Some(server), &[("detail", detail)]);
            }
        }
    }

    fn failed_stops(&mut self) {
        for server in self.record.hosts() {
            if self.probes(server).is_some_and(|it| it.has_stop_failed) {
                self.raise(Kind::StopFailed, Some(server), &[]);
            }
        }
    }

    fn failed_scripts(&mut self) {
        let record = self.record;
        for server in record
            .hosts()
            .filter(|it| record.wanted_on(*it) == Wanted::Started)
        {
            if let Some(names) = self
                .probes(server)
                .and_then(|it| listed(it.failed_scripts.clone()))
            {
                self.raise(Kind::ScriptFailed, Some(server), &[("names", &names)]);
            }
        }
    }

    fn add_alerts(&mut self) {
        let is_mirror = self.input.state.modules.contains_key(&self.record.name);
        let needs_quorum = is_mirror || !self.record.addresses.is_empty();
        let alerts = self.found.troubles.iter().filter_map(|it| {
            let trouble = &it.trouble;
            let applies = trouble.module == self.record.name.as_str()
                || trouble.module.is_empty() && needs_quorum;
            let condition = it
                .kind
                .condition()
                .filter(|_| applies && it.course == Course::Lasting)?;
            let state = if trouble.accepted.is_some() {
                State::Accepted
            } else {
                State::Failed
            };
            Some((condition, state, trouble.what.as_ref()?.text.clone()))
        });
        for (condition, state, detail) in Vec::from_iter(alerts) {
            self.set(condition, state, &detail);
        }
    }

    /// A module that is not ready by its roles already has a sentence that says why.
    fn conclude(mut self, sign: Sign) {
        let (record, worst) = (self.record, self.conditions.values().max().cloned());
        if let Some((state, detail)) =
            worst.filter(|(state, _)| sign == Sign::Ready && *state > State::Accepted)
        {
            let fields = [("module", record.name.as_str()), ("detail", &detail)];
            let (sign, remark) = match state {
                State::Pending => (Sign::UnderWay, Some(Kind::Checking)),
                State::Unknown => (Sign::Unknown, Some(Kind::EvidenceMissing)),
                _ => (Sign::AtRisk, None),
            };
            self.found.modules.insert(record.name.clone(), sign);
            let is_explained = self
                .found
                .troubles
                .iter()
                .any(|it| matches!(it.kind, Kind::VoteHeld | Kind::VoteNotReady));
            if let Some(kind) = remark.filter(|_| !is_explained) {
                self.found.remarks.push((sign, kind.sentence(&fields)));
                self.raise(Kind::EvidenceMissing, None, &fields[1..]);
            }
        }
        let views = self
            .conditions
            .into_iter()
            .map(|(condition, (state, detail))| EvidenceView {
                kind: condition.name().to_owned(),
                state: state.name().to_owned(),
                detail,
            });
        self.found
            .evidence
            .insert(record.name.clone(), views.collect());
    }
}

/// Keeps the alerts that the previous release lacks from opening while a server runs it: its console would announce their end again and again.
pub(super) fn hold_back_new_alerts(input: &HealthInput<'_>, found: &mut Findings) {
    let members = input.state.members.values();
    let mut servers = members.filter(|member| member.kind == MemberKind::Server);
    let is_mixed = servers.any(|server| {
        let release = input
            .live(server.id)
            .and_then(|last| last.member.version.rsplit_once('.'));
        release.is_some_and(|(release, _)| release == api::release::PREVIOUS)
    });
    for finding in &mut found.troubles {
        if is_mixed && finding.kind.is_new() {
            finding.delay_ms = u64::MAX;
        }
    }
}
