//! Members and modules as the overview shows them.

use api::console::v1::{
    DiskView, DrillView, FailoverView, MemberView, MirrorFigures, ModuleServer, ModuleView, Trouble,
};
use api::v1::ModuleState;
use consensus::state::{
    Event, EventKind, FarmRecord, Member, MemberKind, MirrorRecord, Outline, ServerId, Wanted,
};
use evidence::StoppedBy;

use crate::core::cluster::backups::Backups;
use crate::core::cluster::maintenance::{self, JsonDocument, Maintenance};
use crate::core::farm::table::group_of;
use crate::core::troubles::past::{follows_failure, is_unplanned, moved, stop_ms, stopped_by};
use crate::core::troubles::{HealthInput, Sign, sign_of_member, sign_of_server};
use crate::services::module::status::explain::gap_ms;
use crate::services::rpc::facts;

const PAUSES_MAX: usize = 3;
const FAILOVER_SHOWN_MS: u64 = 7 * 24 * 3_600_000;

pub(super) fn members(
    input: &HealthInput<'_>,
    status: &consensus::Status,
    troubles: &[Trouble],
) -> Vec<MemberView> {
    let maintenance = Maintenance::of(input.state);
    let view = |each: &Member| {
        let last = input.reports.get(&each.id).map(|last| &last.member);
        let measured = input.live(each.id).and_then(|it| it.member.disks.as_ref());
        let rooms = measured.iter().flat_map(|it| &it.rooms);
        MemberView {
            maintenance: maintenance
                .servers
                .get(&each.id.0)
                .map(|it| it.window.clone().view()),
            machine: measured.and_then(|it| it.machine),
            disks: rooms
                .map(|it| DiskView {
                    directory: it.directory.clone(),
                    used_bytes: it.used_bytes,
                    free_bytes: it.free_bytes,
                })
                .collect(),
            lease_ms: input.state.lease_ms().unwrap_or(0),
            id: each.id.0,
            name: each.name.to_string(),
            sign: sign_of_member(input, each, troubles).word().to_owned(),
            is_witness: each.kind == MemberKind::Witness,
            is_restricted: each.kind == MemberKind::Witness
                && crate::core::cluster::maintenance::restricted_witness(input.state)
                    == Some(each.id),
            is_voter: status.voters.contains(&each.id),
            is_leader: input.has_majority && status.leader == Some(each.id),
            is_down: each.is_down,
            is_drained: input.state.farms.drained.contains(&each.id),
            addresses: each.addresses.iter().map(ToString::to_string).collect(),
            hears: input
                .live(each.id)
                .map(|live| live.member.hears.clone())
                .unwrap_or_default(),
            silent_since_unix_ms: input.silent_since(each.id),
            certificate_until_unix_ms: last.and_then(|last| last.certificate_until_unix_ms),
            version: last.map(|last| last.version.clone()).unwrap_or_default(),
        }
    };
    input.state.members.values().map(view).collect()
}

pub(super) fn module(
    input: &HealthInput<'_>,
    record: &Outline,
    sign: Sign,
    figures: Option<&MirrorFigures>,
) -> ModuleView {
    let farm = input.state.farm(&record.name);
    let mut view = ModuleView {
        name: record.name.to_string(),
        mode: farm.map_or("mirror", FarmRecord::mode).to_owned(),
        sign: sign.word().to_owned(),
        epoch: record.epoch.0,
        addresses: record.addresses.iter().map(ToString::to_string).collect(),
        servers: record
            .hosts()
            .map(|host| server(input, record, host))
            .collect(),
        stopped: stopped(input, record, sign).map(facts::event),
        package_hash: record.package.to_string(),
        maintenance: maintenance::of_module(input.state, &record.name, input.now_unix_ms)
            .map(|it| it.view()),
        ..ModuleView::default()
    };
    if let Some(mirror) = input.state.modules.get(&record.name) {
        add_roles(input, mirror, &mut view);
        let tests = crate::core::troubles::test_results_of(input.state, mirror.installation);
        view.last_drill = tests.drilled_unix_ms.map(|at_unix_ms| DrillView {
            at_unix_ms,
            has_passed: tests.drill_failures.is_empty(),
        });
        view.backup = Backups::of(input.state)
            .modules
            .get(&mirror.installation)
            .map(|it| it.view(input.state));
        for (host, server) in mirror.hosts().zip(&mut view.servers) {
            view.saved
                .extend(input.saved_sets(&record.name, host).map(|set| {
                    api::console::v1::SavedSetView {
                        server: server.name.clone(),
                        directory: set.directory.clone(),
                    }
                }));
            if mirror.primary == Some(host) && host == input.me {
                server.figures = figures.cloned();
            } else if !mirror.in_sync.contains(&host) {
                server.outdated = input.past.outdated(&record.name, host).map(facts::event);
                add_progress(input, mirror, server);
            }
        }
    }
    if let Some(farm) = farm.filter(|farm| !farm.is_light && !record.addresses.is_empty()) {
        add_buckets(farm, &mut view.servers);
    }
    view
}

fn server(input: &HealthInput<'_>, record: &Outline, host: ServerId) -> ModuleServer {
    let report = input.report(&record.name, host);
    let shown = report.and_then(|report| report.shown.as_ref());
    ModuleServer {
        name: input.state.name_of(host),
        sign: sign_of_server(input, record, host).word().to_owned(),
        state: shown
            .map_or(ModuleState::Unknown, |shown| shown.state())
            .word()
            .to_owned(),
        wanted: record.wanted_on(host).to_string(),
        detail: shown
            .map_or("details not known", |shown| &shown.detail)
            .to_owned(),
        takes_clients: report.is_some_and(|report| report.takes_clients),
        guest: shown.and_then(|it| it.guest.clone()),
        served_unix_ms: report.and_then(|it| it.probes.as_ref()?.served_unix_ms),
        unknown_since_unix_ms: shown
            .is_none()
            .then(|| input.silent_since(host).unwrap_or(input.now_unix_ms)),
        checkers_off: shown.is_some_and(|shown| shown.checkers_off),
        resources: shown
            .map(|shown| shown.resources.clone())
            .unwrap_or_default(),
        ..ModuleServer::default()
    }
}

/// The stop of a module that is stopped everywhere. After `stop --all` the secondary records the last stop, but a person has asked.
fn stopped<'a>(input: &HealthInput<'a>, record: &Outline, sign: Sign) -> Option<&'a Event> {
    if record
        .hosts()
        .any(|host| record.wanted_on(host) == Wanted::Started)
    {
        return None;
    }
    let stops = || input.past.stops(&record.name).map(|(event, _)| event);
    stops()
        .find(|event| sign != Sign::Down && stopped_by(event) == StoppedBy::Request)
        .or_else(|| stops().next())
}

/// The alerts of a failover clear when the former primary returns, often before anybody has seen them.
fn last_failover(input: &HealthInput<'_>, mirror: &MirrorRecord) -> Option<FailoverView> {
    let mut events = input
        .past
        .of_module(&mirror.name)
        .filter(|it| input.now_unix_ms.abs_diff(it.at_unix_ms) < FAILOVER_SHOWN_MS);
    let (event, (from, to)) =
        events.find_map(|it| Some((it, moved(it).filter(|_| follows_failure(it))?)))?;
    let cause = match event.kind {
        EventKind::FailedOver { .. } => format!("{from} was unreachable"),
        EventKind::HandedOver { .. } => format!("{from} or its daemon was restarted"),
        _ if is_unplanned(event) => evidence::Evidence::read(&event.evidence).cause.to_string(),
        _ => format!("{}: {}", event.kind, evidence::for_people(&event.evidence)),
    };
    Some(FailoverView {
        at_unix_ms: event.at_unix_ms,
        from: from.to_owned(),
        to: to.to_owned(),
        cause,
    })
}

fn add_roles(input: &HealthInput<'_>, mirror: &MirrorRecord, view: &mut ModuleView) {
    let name = |server: &ServerId| input.state.name_of(*server);
    let last_move = input.past.last_move(&mirror.name);
    let events = input.past.of_module(&mirror.name);
    let switchovers = events.filter(|event| {
        matches!(event.kind, EventKind::SwitchedOver { .. }) && stop_ms(event).is_some()
    });
    view.primary = mirror.primary.as_ref().map(name).unwrap_or_default();
    view.in_sync = mirror.in_sync.iter().map(name).collect();
    view.directories.clone_from(&mirror.directories);
    view.last_move = last_move.map(facts::event);
    view.last_failover = last_failover(input, mirror);
    view.last_gap_ms = last_move.and_then(|event| gap_ms(input.state, event));
    view.pauses_ms = switchovers
        .filter_map(|event| gap_ms(input.state, event))
        .take(PAUSES_MAX)
        .collect();
}

/// The primary knows how far the other copy is.
fn add_progress(input: &HealthInput<'_>, mirror: &MirrorRecord, server: &mut ModuleServer) {
    let primary = mirror
        .primary
        .and_then(|primary| input.report(&mirror.name, primary)?.shown.as_ref());
    // One that is done is the one before.
    if let Some(primary) = primary.filter(|_| server.state == ModuleState::Second.word())
        && primary
            .reintegration
            .as_ref()
            .is_none_or(|progress| progress.phase != "done")
    {
        server.reintegration.clone_from(&primary.reintegration);
        server.reintegration_bytes = primary.resync_bytes_total;
        server.reintegration_done_bytes = primary.resync_bytes_done;
    }
}

/// Group 0 has the packets that no rule names.
fn add_buckets(farm: &FarmRecord, servers: &mut [ModuleServer]) {
    let has_groups = farm
        .servers
        .values()
        .any(|each| each.share.powers.len() > 1);
    let owners = group_of(farm, usize::from(has_groups)).owners;
    for (each, server) in farm.servers.values().zip(servers) {
        server.buckets = Some(
            owners
                .iter()
                .map(|owner| u32::from(*owner == Some(each.share.slot)))
                .sum(),
        );
    }
}
