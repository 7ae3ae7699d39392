//! The troubles and the sign of one module.

use api::alerts::Kind;
use api::console::v1::Sentence;
use api::peer::v1::ModuleReport;
use api::v1::{ModuleState, Quality};
use consensus::state::RequestKind::GivenUp;
use consensus::state::{MirrorRecord, Outline, ServerId, Wanted};

use super::past::{follows_failure, moved};
use super::{Course, Finding, Findings, HealthInput, Sign};
use crate::mirror::start_choice::{last_primary, refused_start};

/// With long leases the delay is a lease and a half.
const OUTAGE_DELAY_MS_MIN: u64 = 5_000;
/// A planned change that takes longer is an outage.
const PLANNED_MS_MAX: u64 = 300_000;
const ONE_COPY_DELAY_MS: u64 = 60_000;
const NOT_READY_DELAY_MS: u64 = 60_000;

/// The sign of a module on one of its servers.
pub fn sign_of_server(input: &HealthInput<'_>, record: &Outline, server: ServerId) -> Sign {
    let report = input
        .report(&record.name, server)
        .filter(|_| input.has_majority || server == input.me);
    let Some((report, shown)) = report.and_then(|report| Some((report, report.shown.as_ref()?)))
    else {
        return Sign::Unknown;
    };
    let wanted = record.wanted_on(server);
    let (is_active, has_stopped) = (
        record.active.contains(&server),
        shown.state() == ModuleState::Stop,
    );
    // The record travels faster than the reports that answer it.
    let lags = report.epoch < record.epoch.0 || shown.wanted != wanted.to_string();
    let is_given_up = || {
        report.is_given_up
            || input
                .state
                .facts
                .request(&record.name, server, GivenUp)
                .is_some()
    };
    match (wanted, shown.quality()) {
        (Wanted::Stopped, _) if is_given_up() => Sign::Down,
        (Wanted::Stopped, _) if has_stopped && !is_active => Sign::Off,
        (Wanted::Stopped, _) | (Wanted::Started, Quality::Transient) => Sign::UnderWay,
        (Wanted::Started, _) if lags || has_stopped => Sign::UnderWay,
        (Wanted::Started, _) if report.waits_for_schedule => Sign::Off,
        (Wanted::Started, Quality::Ready) if !input.has_majority && !report.takes_clients => {
            Sign::Unknown
        }
        (Wanted::Started, Quality::Ready) => Sign::Ready,
        (Wanted::Started, Quality::NotReady) if is_active && !report.takes_clients => Sign::Down,
        (Wanted::Started, Quality::NotReady) => Sign::AtRisk,
    }
}

/// One server of the module.
struct Host<'a> {
    id: ServerId,
    name: String,
    sign: Sign,
    is_started: bool,
    is_down: bool,
    /// The record lets the application run there.
    may_serve: bool,
    report: Option<&'a ModuleReport>,
    /// The last report, however old.
    last: Option<&'a ModuleReport>,
    /// From the events, which outlast the reports.
    why_given_up: Option<&'a str>,
}

impl Host<'_> {
    fn is_given_up(&self) -> bool {
        self.why_given_up.is_some() || self.last.is_some_and(|report| report.is_given_up)
    }

    fn application_failure(&self) -> Option<&str> {
        self.last
            .and_then(|report| report.application_failure.as_deref())
            .or(self.why_given_up)
    }

    fn detail(&self) -> &str {
        let shown = self.last.and_then(|report| report.shown.as_ref());
        shown.map_or("", |shown| &shown.detail)
    }
}

struct Module<'a> {
    input: &'a HealthInput<'a>,
    record: &'a Outline,
    mirror: Option<&'a MirrorRecord>,
    hosts: Vec<Host<'a>>,
}

pub(super) fn judge(input: &HealthInput<'_>, record: &Outline, found: &mut Findings) {
    let mirror = input.state.modules.get(&record.name);
    let host = |id| Host {
        id,
        name: input.state.name_of(id),
        sign: sign_of_server(input, record, id),
        is_started: record.wanted_on(id) == Wanted::Started,
        is_down: input.is_down(id),
        may_serve: match mirror.and_then(|mirror| mirror.primary) {
            Some(primary) => primary == id,
            None => {
                record.wanted_on(id) == Wanted::Started
                    && mirror.is_none_or(|mirror| mirror.in_sync.contains(&id))
            }
        },
        report: input.report(&record.name, id),
        last: input.last_report(&record.name, id),
        why_given_up: input
            .state
            .facts
            .request(&record.name, id, GivenUp)
            .map(|it| it.reason.as_str())
            .filter(|_| record.wanted_on(id) == Wanted::Stopped),
    };
    let module = Module {
        input,
        record,
        mirror,
        hosts: record.hosts().map(host).collect(),
    };
    let in_sight = module
        .hosts
        .iter()
        .filter(|host| input.has_majority || host.id == input.me);
    found
        .troubles
        .extend(in_sight.filter_map(|host| module.disk_failed(host)));
    let sign = if input.has_majority {
        module.judge(found)
    } else {
        Sign::Unknown
    };
    found.modules.insert(record.name.clone(), sign);
}

impl Module<'_> {
    /// Returns the sign that the module has apart from its troubles.
    fn judge(&self, found: &mut Findings) -> Sign {
        let refused = Vec::from_iter(self.hosts.iter().filter_map(|host| self.boot_refused(host)));
        let sign_if_stopped = refused.first().map_or(Sign::Off, |each| each.sign);
        found.troubles.extend(refused);
        if self.is_stopped_on_purpose() {
            let Some(host) = self.hosts.iter().find(|host| host.sign == Sign::UnderWay) else {
                return sign_if_stopped;
            };
            found
                .remarks
                .push((Sign::UnderWay, self.about(Kind::Stopping, host)));
            return Sign::UnderWay;
        }
        let was_out = found.open_before.contains(&Kind::NoPrimary.id(self.name()));
        // An application on probation ends no outage, or each attempt would cause two notifications.
        let is_served = self
            .candidates()
            .filter_map(|host| host.report)
            .any(|it| it.takes_clients && !(was_out && it.application_failure.is_some()));
        let is_unknown = !is_served
            && self
                .candidates()
                .any(|host| host.sign == Sign::Unknown && host.why_given_up.is_none());
        // Silence neither begins an outage nor ends one.
        let is_out = !is_served && (!is_unknown || was_out);
        if is_out {
            self.outage(found);
        }
        let one_copy = self.one_copy(found);
        found.troubles.extend(one_copy);
        if !is_out {
            for host in &self.hosts {
                let not_ready = self.not_ready(host, found);
                found.troubles.extend(not_ready);
            }
        }
        let mut hosts: Vec<&Host<'_>> = self.hosts.iter().collect();
        hosts.sort_by_key(|host| !host.may_serve);
        let remarks: Vec<_> = hosts.iter().filter_map(|host| self.remark(host)).collect();
        let sign = remarks
            .iter()
            .map(|(sign, _)| *sign)
            .fold(Sign::Ready, Sign::max);
        found.remarks.extend(remarks);
        if is_unknown { Sign::Unknown } else { sign }
    }

    fn name(&self) -> &str {
        self.record.name.as_str()
    }

    fn candidates(&self) -> impl Iterator<Item = &Host<'_>> {
        self.hosts
            .iter()
            .filter(|host| host.may_serve && !host.is_down)
    }

    /// A server that gives an application up stops the module too, so the last stop decides.
    fn is_stopped_on_purpose(&self) -> bool {
        let stopped_last = |host: &Host<'_>| {
            self.input
                .state
                .facts
                .module(&self.record.name)
                .and_then(|it| it.stopped_last())
                .is_none_or(|server| server == host.id)
        };
        !self
            .hosts
            .iter()
            .any(|host| host.is_started || host.is_given_up() && stopped_last(host))
    }

    fn about(&self, kind: Kind, host: &Host<'_>) -> Sentence {
        kind.sentence(&[("module", self.name()), ("member", &host.name)])
    }

    fn in_detail<'a>(&'a self, host: &'a Host<'_>, detail: &'a str) -> [(&'a str, &'a str); 3] {
        [
            ("module", self.name()),
            ("member", &host.name),
            ("detail", detail),
        ]
    }

    fn state_command(&self) -> String {
        format!("skcli module status {}", self.name())
    }

    fn disk_failed(&self, host: &Host<'_>) -> Option<Finding> {
        let fields = self.in_detail(host, host.last?.disk_failure.as_ref()?);
        let subject = format!("{}:{}", self.name(), host.name);
        let next = format!("journalctl -k    # on {}", host.name);
        let mut finding = Finding::new(Kind::DiskFailed, &subject, &fields, &next);
        if self
            .candidates()
            .any(|it| it.id != host.id && it.report.is_some_and(|report| report.takes_clients))
        {
            finding.sign = Sign::AtRisk;
        }
        Some(finding)
    }

    fn boot_refused(&self, host: &Host<'_>) -> Option<Finding> {
        let (mirror, state, module) = (self.mirror?, self.input.state, self.name());
        let stop = refused_start(state, self.record, host.id)?;
        let peer = mirror.peer_of(host.id);
        let servers = match peer.filter(|peer| mirror.in_sync.contains(peer)) {
            _ if mirror.primary.is_some() => format!("--server {}", host.name),
            // The last primary is refused only if its copy was emptied.
            Some(peer) if last_primary(state, mirror) == Some(host.id) => {
                let peer = state.name_of(peer);
                format!("--server {peer}    # to use the files of {peer} instead")
            }
            Some(_) => "--all".to_owned(),
            None => format!("--server {}    # after restoring its files", host.name),
        };
        let next = format!("skcli module start {module} {servers}");
        let subject = format!("{module}:{}", host.name);
        let fields = self.in_detail(host, &stop.reason);
        let mut finding = Finding::new(Kind::BootRefused, &subject, &fields, &next);
        if mirror.primary.is_some() {
            finding.sign = Sign::AtRisk;
        }
        Some(finding.after(0, Some(stop.at_unix_ms)))
    }

    /// The id of the trouble that keeps `host` from its work.
    fn cause_on(&self, host: &Host<'_>, found: &Findings) -> Option<String> {
        let ids = [
            Kind::ServerDown.id(&host.name),
            Kind::DiskFailed.id(&format!("{}:{}", self.name(), host.name)),
        ];
        ids.into_iter()
            .find(|id| found.troubles.iter().any(|each| each.trouble.id == *id))
    }

    /// The only way to serve a mirror whose current copy is on a lost server.
    fn force_command(&self) -> Option<String> {
        let (state, module) = (self.input.state, self.name());
        let mirror = state
            .modules
            .get(&self.record.name)
            .filter(|it| it.has_files() && it.in_sync.len() == 1)?;
        let lost = mirror
            .in_sync
            .iter()
            .copied()
            .find(|it| self.input.is_down(*it))?;
        let other = state.name_of(
            mirror
                .peer_of(lost)
                .filter(|it| !self.input.is_down(*it) && !mirror.unfilled.contains(it))?,
        );
        Some(format!(
            "skcli module promote {module} --server {other} --force    # only if {} cannot return; it shows the loss first",
            state.name_of(lost)
        ))
    }

    /// Nobody takes the clients.
    fn outage(&self, found: &mut Findings) {
        let (past, name) = (&self.input.past, &self.record.name);
        let delay_ms = OUTAGE_DELAY_MS_MIN.max(self.input.lease_ms() * 3 / 2);
        let fields = [("module", self.name())];
        let mut outage = Finding::new(Kind::NoPrimary, self.name(), &fields, &self.state_command())
            .after(delay_ms, None);
        let mut cause = self
            .hosts
            .iter()
            .find_map(|host| self.cause_on(host, found));
        if self.candidates().next().is_none() {
            outage.since_unix_ms = past.of_module(name).next().map(|event| event.at_unix_ms);
        }
        if !self.candidates().any(|host| host.sign == Sign::UnderWay) {
            if let Some(failed) = self.application_failed(&outage) {
                cause = Some(failed.trouble.id.clone());
                found.troubles.push(failed);
            }
        } else if past.unfinished_move(name).is_some_and(follows_failure) {
            outage.course = Course::Passing;
        } else {
            (outage.course, outage.delay_ms) = (Course::Planned, PLANNED_MS_MAX);
        }
        if let Some(force) = self.force_command() {
            outage.trouble.next_command = force;
        }
        outage.trouble.cause = cause.unwrap_or_default();
        found.troubles.push(outage);
    }

    fn application_failed(&self, outage: &Finding) -> Option<Finding> {
        let host = self
            .candidates()
            .chain(&self.hosts)
            .find(|host| host.application_failure().is_some())?;
        let fields = self.in_detail(host, host.application_failure()?);
        let next = format!("skcli module log {}    # on {}", self.name(), host.name);
        let is_final = self.hosts.iter().all(|host| !host.is_started);
        let delay_ms = if is_final { 0 } else { outage.delay_ms };
        Some(
            Finding::new(Kind::ApplicationFailed, self.name(), &fields, &next)
                .after(delay_ms, outage.since_unix_ms),
        )
    }

    fn one_copy(&self, found: &Findings) -> Option<Finding> {
        let holder = *self
            .mirror
            .filter(|mirror| mirror.in_sync.len() == 1)?
            .in_sync
            .first()?;
        let holder_name = self.input.state.name_of(holder);
        let fields = [("module", self.name()), ("holder", holder_name.as_str())];
        let mut finding = Finding::new(Kind::OneCopy, self.name(), &fields, &self.state_command())
            .after(ONE_COPY_DELAY_MS, None);
        if self.mirror.is_some_and(|mirror| !mirror.has_files()) {
            // The kind of the trouble stays, so that the same alerts cover it.
            finding.trouble.what = Some(Kind::NoStandby.sentence(&fields));
        }
        let Some(other) = self.hosts.iter().find(|host| host.id != holder) else {
            finding.trouble.next_command =
                format!("skcli module place {} --server NAME", self.name());
            return Some(finding);
        };
        if other.sign == Sign::Off || !other.is_started && !other.is_given_up() {
            return None;
        }
        if other.sign == Sign::UnderWay && !self.is_cut() {
            finding.course = Course::Mending;
        }
        finding.since_unix_ms = self
            .input
            .past
            .outdated(&self.record.name, other.id)
            .map(|event| event.at_unix_ms);
        finding.trouble.member.clone_from(&other.name);
        finding.trouble.cause = self.cause_on(other, found).unwrap_or_default();
        Some(finding)
    }

    /// `host` cannot play its part, and no other trouble says so. Until this one opens, the remark tells it.
    fn not_ready(&self, host: &Host<'_>, found: &Findings) -> Option<Finding> {
        let subject = format!("{}:{}", self.name(), host.name);
        let holds = match host.sign {
            Sign::AtRisk | Sign::Down => true,
            Sign::Unknown => found.open_before.contains(&Kind::NotReady.id(&subject)),
            Sign::Off | Sign::Ready | Sign::UnderWay => false,
        };
        let one_copy = Kind::OneCopy.id(self.name());
        let lacks_copy =
            |each: &Finding| each.trouble.id == one_copy && each.trouble.member == host.name;
        if !holds || self.cause_on(host, found).is_some() || found.troubles.iter().any(lacks_copy) {
            return None;
        }
        let fields = self.in_detail(host, host.detail());
        let mut finding = Finding::new(Kind::NotReady, &subject, &fields, &self.state_command());
        finding.course = Course::Planned;
        Some(finding.after(NOT_READY_DELAY_MS, None))
    }

    /// True when the reintegration has lost its stream, so that it does not end by itself.
    fn is_cut(&self) -> bool {
        let mut progress = self
            .candidates()
            .filter_map(|host| host.report?.shown.as_ref()?.reintegration.as_ref());
        progress.any(|progress| progress.limited_by == "no_stream")
    }

    fn remark(&self, host: &Host<'_>) -> Option<(Sign, Sentence)> {
        match host.sign {
            Sign::Off | Sign::Unknown if !host.is_started => self.mirror.map(|mirror| {
                let kind = match mirror.has_files() {
                    true => Kind::CopyStopped,
                    false => Kind::StandbyStopped,
                };
                (Sign::AtRisk, self.about(kind, host))
            }),
            Sign::Off | Sign::Ready => None,
            Sign::UnderWay => Some((Sign::UnderWay, self.about(self.change_on(host), host))),
            Sign::Unknown if host.is_down => {
                Some((Sign::AtRisk, self.about(Kind::ServerDown, host)))
            }
            Sign::Unknown => Some((Sign::Unknown, self.about(Kind::NotKnown, host))),
            Sign::AtRisk | Sign::Down => Some((
                Sign::AtRisk,
                Kind::NotReady.sentence(&self.in_detail(host, host.detail())),
            )),
        }
    }

    /// The kind of sentence for what is under way on `host`.
    fn change_on(&self, host: &Host<'_>) -> Kind {
        let arrives = self
            .input
            .past
            .unfinished_move(&self.record.name)
            .and_then(moved);
        let shown = host.last.and_then(|report| report.shown.as_ref());
        if !host.is_started || shown.is_some_and(|shown| shown.stops()) {
            Kind::Stopping
        } else if self
            .mirror
            .is_some_and(|mirror| mirror.has_files() && !mirror.in_sync.contains(&host.id))
        {
            Kind::Reintegrating
        } else if host.may_serve && arrives.is_some() {
            Kind::SwitchingOver
        } else {
            Kind::Starting
        }
    }
}
