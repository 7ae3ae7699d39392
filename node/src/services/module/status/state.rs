//! `skcli module status` and `list`: the committed record, and the report of each server.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ReportRequest;
use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::v1::{
    CopyPlace, FilterReply, ModuleListReply, ModuleState, ModuleStateReply, ModuleStateRequest,
    Quality, RuleReply, ServerModuleReply, WindowReply,
};
use consensus::liveness::Timing;
use consensus::state::{ClusterState, MirrorRecord, Outline, ServerId};
use fs_mirror::CacheMode;
use fs_mirror::stream::stats::ReplicationStats;

use crate::agent::{AskServer, CopyReport, RemoteStatus, Report};
use crate::core::mirror::step_down::OtherCopy;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::checks::resources;
use crate::services::module::control::stop::with_script;
use crate::services::rpc::arguments::millis;
use crate::services::rpc::forward;
use crate::services::rpc::lookup::{require_member, require_outline};
use crate::services::rpc::refusal::Refusal;
use crate::shell::blocking::blocking;

/// How long another server may take to report.
const REPORT_DEADLINE: Duration = Duration::from_millis(800);

pub(crate) async fn state(
    daemon: &Arc<Daemon>,
    request: ModuleStateRequest,
) -> Result<ModuleStateReply, Refusal> {
    const WHAT: &str = "there is no state to show";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = require_outline(&member, WHAT, &request.module).await?;
    Ok(of_module(daemon, &member, &state, &record).await)
}

pub(crate) async fn list(daemon: &Arc<Daemon>) -> Result<ModuleListReply, Refusal> {
    let member = require_member(daemon, "there are no modules to show")?;
    let mut modules = Vec::new();
    let state = member.state();
    for record in &state.outlines().collect::<Vec<_>>() {
        modules.push(of_module(daemon, &member, &state, record).await);
    }
    Ok(ModuleListReply { modules })
}

/// The state of a module. All its servers are asked at once.
pub(crate) async fn of_module(
    daemon: &Daemon,
    member: &Arc<Member>,
    state: &ClusterState,
    record: &Outline,
) -> ModuleStateReply {
    let asked = record
        .hosts()
        .map(|server| of_server(daemon, member, state, record, server));
    let mut servers = futures_util::future::join_all(asked).await;
    let mut reply = of_record(state, record);
    show_resync_on_secondary(&reply.primary, &mut servers);
    reply.applied_age_ms = member.majority_age().map_or(u64::MAX, millis);
    reply.servers = servers;
    reply
}

fn of_record(state: &ClusterState, record: &Outline) -> ModuleStateReply {
    let cause = state
        .events
        .iter()
        .rev()
        .find(|event| event.id == record.last_cause);
    let common = ModuleStateReply {
        has_maintenance: crate::core::cluster::maintenance::affects(state, record),
        source: crate::core::cluster::farm_source::FarmSource::of(state, &record.name)
            .map(|source| state.name_of(source.server))
            .unwrap_or_default(),
        module: record.name.to_string(),
        epoch: record.epoch.0,
        mode: state
            .farm(&record.name)
            .map_or("mirror", |farm| farm.mode())
            .to_owned(),
        last_cause: cause.map(super::explain::headline).unwrap_or_default(),
        ..ModuleStateReply::default()
    };
    let Some(record) = state.modules.get(&record.name) else {
        return common;
    };
    ModuleStateReply {
        primary: record
            .primary
            .map(|primary| state.name_of(primary))
            .unwrap_or_default(),
        primary_id: record.primary.map_or(0, |primary| primary.0),
        in_sync: record
            .in_sync
            .iter()
            .map(|server| state.name_of(*server))
            .collect(),
        in_sync_ids: record.in_sync.iter().map(|server| server.0).collect(),
        ack: record.ack.to_string(),
        ..common
    }
}

/// Moves the progress of a resync from the report of the primary, which knows it, to that of the secondary, where people look
/// for it.
fn show_resync_on_secondary(primary: &str, servers: &mut [ServerModuleReply]) {
    let is_primary = |reply: &ServerModuleReply| reply.server == primary;
    let Some(known) = servers.iter().find(|reply| is_primary(reply)).cloned() else {
        return;
    };
    for reply in servers {
        let moved = if is_primary(reply) {
            ServerModuleReply::default()
        } else {
            known.clone()
        };
        reply.resync_bytes_total = moved.resync_bytes_total;
        reply.resync_bytes_done = moved.resync_bytes_done;
        reply.resync_bytes_sent = moved.resync_bytes_sent;
        let is_catching_up =
            reply.state() == ModuleState::Second && reply.quality() == Quality::Transient;
        reply.reintegration = moved.reintegration;
        let percent = match &reply.reintegration {
            // 100 is that of the reintegration before.
            Some(progress) => progress.percent.filter(|percent| *percent < 100),
            None => (100 * reply.resync_bytes_done).checked_div(reply.resync_bytes_total),
        };
        if let Some(percent) = percent
            && is_catching_up
        {
            reply.detail = format!("resyncing, {percent} %");
        }
    }
}

/// The report of `server`, or one that says that it does not answer.
pub(crate) async fn of_server(
    daemon: &Daemon,
    member: &Arc<Member>,
    state: &ClusterState,
    record: &Outline,
    server: ServerId,
) -> ServerModuleReply {
    if server == member.id() {
        return own(daemon, member, state, record);
    }
    let deadline = report_deadline(member, server);
    match tokio::time::timeout(deadline, ask(member, record, server, false)).await {
        Ok(Some(reply)) => reply,
        Ok(None) | Err(_) => ServerModuleReply {
            server: state.name_of(server),
            state: ModuleState::Unknown.into(),
            quality: Quality::NotReady.into(),
            wanted: record.wanted_on(server).to_string(),
            detail: "does not respond".to_owned(),
            report_age_ms: u64::MAX,
            drained: is_drained(state, record, server),
            ..ServerModuleReply::default()
        },
    }
}

/// A long lease is chosen for slow servers, so a command waits longer for one that still sends heartbeats.
fn report_deadline(member: &Member, server: ServerId) -> Duration {
    let extended = REPORT_DEADLINE * Timing::new(member.identity.lease_ms).patience();
    match member.consensus.last_contact(server) {
        Some(age) if age <= extended => extended,
        Some(_) | None => REPORT_DEADLINE,
    }
}

fn is_drained(state: &ClusterState, record: &Outline, server: ServerId) -> bool {
    state.farm(&record.name).is_some_and(|farm| !farm.is_light)
        && state.farms.drained.contains(&server)
}

/// The figures of the filter that `server` has for a farm; `None` when it has none, or does not answer.
pub(crate) async fn filter_of(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &Outline,
    server: ServerId,
) -> Option<FilterReply> {
    if server != member.id() {
        let asked = ask(member, record, server, true);
        return tokio::time::timeout(report_deadline(member, server), asked)
            .await
            .ok()??
            .filter;
    }
    let report = daemon.agent(&record.name)?.report().borrow().farm.clone()?;
    let figures = blocking(move || report.figures()).await?;
    figures
        .inspect_err(
            |error| tracing::info!(module = %record.name, %error, "could not read the filter"),
        )
        .ok()
}

/// The module because of which the other server would refuse this one. Only a module with an `exclusive` group asks.
pub(crate) async fn excluded_on_peer(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
) -> Option<String> {
    let service = daemon
        .agent(&record.name)?
        .report()
        .borrow()
        .service
        .clone()?;
    let peer = service.exclusive.and(record.peer_of(member.id()))?;
    of_server(daemon, member, &member.state(), &record.outline(), peer)
        .await
        .excluded_by
}

/// How agents learn what another server says of their module.
pub(crate) fn ask_server() -> AskServer {
    Arc::new(|member, module, server| {
        Box::pin(async move {
            let record = member.state().outline(&module)?;
            let asked = ask(&member, &record, server, false);
            let reply = tokio::time::timeout(REPORT_DEADLINE, asked).await.ok()??;
            Some(word_of(&reply))
        })
    })
}

fn word_of(reply: &ServerModuleReply) -> RemoteStatus {
    let follows = reply.state() == ModuleState::Second;
    let is_secondary = follows && reply.quality() == Quality::Ready;
    // Its rule may act a moment later than ours, for the same reason.
    let will_wait = |rule: &RuleReply| rule.waits && rule.holds_since_unix_ms > 0;
    let has_wait_rule = reply.rules.iter().any(will_wait);
    // A server that a rule tells to wait leads all the same when nobody else can.
    let waits_by_rule = reply.state() == ModuleState::Wait && has_wait_rule && reply.follows;
    let has_copy = matches!(reply.copy(), CopyPlace::Open | CopyPlace::Equal);
    let misses_path = reply
        .resources
        .iter()
        .any(|resource| resource.name.starts_with("tocheck.") && resource.value == "down");
    RemoteStatus {
        states: resources::states(&reply.resources),
        started_unix_ms: Some(reply.started_unix_ms).filter(|at| *at > 0),
        has_failed: reply.failed_here.is_some(),
        has_failed_recently: reply.has_failed_recently,
        must_wait: has_wait_rule,
        is_updating_packages: reply.is_updating_packages,
        is_ready: is_secondary && !has_wait_rule && reply.excluded_by.is_none(),
        excluded_by: reply.excluded_by.clone(),
        leads: matches!(reply.state(), ModuleState::Alone | ModuleState::Prim),
        copy: OtherCopy {
            is_ready: (follows || waits_by_rule && has_copy) && !misses_path,
            was_equal: reply.copy() == CopyPlace::Equal,
        },
    }
}

pub(crate) async fn ask(
    member: &Arc<Member>,
    record: &Outline,
    server: ServerId,
    with_filter: bool,
) -> Option<ServerModuleReply> {
    let request = ReportRequest {
        with_filter,
        module: record.name.to_string(),
        ..ReportRequest::default()
    };
    let asked = forward::ask(member, server, Call::Report(request), "there is no report").await;
    match asked.ok()? {
        Outcome::Report(reply) => Some(reply),
        Outcome::NotReached(_)
        | Outcome::Refused(_)
        | Outcome::Changed(_)
        | Outcome::Checked(_)
        | Outcome::Diverged(_)
        | Outcome::Usage(_)
        | Outcome::Verified(_) => None,
    }
}

/// The report of this server.
pub(crate) fn own(
    daemon: &Daemon,
    member: &Member,
    state: &ClusterState,
    record: &Outline,
) -> ServerModuleReply {
    let report = daemon
        .agent(&record.name)
        .map(|agent| agent.report().borrow().clone())
        .unwrap_or_default();
    ServerModuleReply {
        beside: beside(member, state, record, &report),
        ..of_report(member, state, record, &report)
    }
}

/// The part of that report which does not depend on other modules.
pub(crate) fn of_report(
    member: &Member,
    state: &ClusterState,
    record: &Outline,
    report: &Report,
) -> ServerModuleReply {
    let is_down = |server| state.members.get(&server).is_some_and(|each| each.is_down);
    let mirror = state.modules.get(&record.name);
    let shown = match mirror {
        None => report.shown_of_farm(record.wanted_on(member.id())),
        Some(_) => report
            .shown(mirror, member.id(), |server| state.name_of(server), is_down)
            .given_record(
                member.lease_remaining().is_some() && *member.start_is_applied().borrow(),
            ),
    };
    let verifications = report
        .peer_commands
        .as_ref()
        .map(|commands| &commands.verifications);
    let resync = report.resync.unwrap_or_default().reached;
    let is_mirrored = mirror.is_some_and(|mirror| mirror.in_sync.len() > 1);
    ServerModuleReply {
        server: state.name_of(member.id()),
        state: shown.state.into(),
        quality: shown.quality.into(),
        wanted: record.wanted_on(member.id()).to_string(),
        detail: match shown.state {
            ModuleState::Stop => with_script(shown.detail, state, &record.name, member.id()),
            _running => shown.detail,
        },
        report_age_ms: millis(report.at.elapsed()),
        resync_bytes_total: resync.bytes_total,
        resync_bytes_done: resync.bytes_done,
        resync_bytes_sent: resync.bytes_sent,
        resources: report
            .resources
            .iter()
            .flat_map(resources::resources)
            .collect(),
        rules: report.rules.iter().map(resources::rule).collect(),
        started_unix_ms: member.start_times.of(record.name.as_ref()).unwrap_or(0),
        checkers_off: report.are_checkers_off,
        in_maintenance: report.in_maintenance
            || crate::core::cluster::maintenance::of_module(
                state,
                &record.name,
                crate::member::unix_ms(),
            )
            .is_some(),
        guest: crate::services::observer::probes::guest::view(member, &record.name),
        is_retrying: report.is_retrying,
        failed_here: report.handover.as_ref().map(|it| it.why.clone()),
        has_failed_recently: report
            .handover
            .as_ref()
            .is_some_and(|it| it.is_recent(crate::member::unix_ms() / 1000)),
        copy_check: None,
        is_updating_packages: false,
        stops: Some(report.is_stopping()),
        waits_for_schedule: Some(
            mirror.is_some_and(|it| report.waits_for_schedule(it, member.id(), is_down)),
        ),
        stopped_as_primary: Some(report.is_stopped_as_primary(shown.state)),
        package_hash: report.package.map(|it| it.to_string()).unwrap_or_default(),
        needs_restart: report.needs_restart,
        needs_switchover: report
            .stats
            .first()
            .zip(report.tuning)
            .is_some_and(|(mounted, set)| mounted.cache != set.cache),
        follows: report.follows(),
        excluded_by: report.excluded_by.as_ref().map(ToString::to_string),
        beside: Vec::new(),
        filter: None,
        verification: verifications.and_then(|all| all.last()),
        verifying: verifications.and_then(|all| all.running()),
        reintegration: report.resync.map(super::resync_progress::reply),
        cache: cache_word(report).to_owned(),
        syncs_on_receipt: report.tuning.is_some_and(|tuning| tuning.syncs_on_receipt),
        window: window(&report.stats).filter(|_| is_mirrored),
        drained: is_drained(state, record, member.id()),
        copy: match report.copy {
            CopyReport::Unknown => CopyPlace::Unknown,
            CopyReport::Missing => CopyPlace::Missing,
            CopyReport::Open => CopyPlace::Open,
            CopyReport::Equal => CopyPlace::Equal,
        }
        .into(),
    }
}

/// A primary keeps the mode of its mount, whatever was configured since.
fn cache_word(report: &Report) -> &'static str {
    let mounted = report.stats.first().map(|stats| stats.cache);
    match mounted.or(report.tuning.map(|tuning| tuning.cache)) {
        Some(CacheMode::WriteThrough) => "writethrough",
        Some(CacheMode::WriteBack) => "writeback",
        Some(CacheMode::WriteBehind | CacheMode::WriteBehindDisks) => "writebehind",
        None => "",
    }
}

/// The window of all directories together; `None` on a server that leads none.
fn window(directories: &[ReplicationStats]) -> Option<WindowReply> {
    let oldest = directories.iter().map(|each| each.age_in_flight).max()?;
    let bytes: usize = directories.iter().map(|each| each.bytes_in_flight).sum();
    Some(WindowReply {
        bytes: bytes as u64,
        age_ms: millis(oldest),
    })
}

/// The other mirrors that run here, if this server would take the module over.
fn beside(member: &Member, state: &ClusterState, record: &Outline, report: &Report) -> Vec<String> {
    let is_whole = state
        .modules
        .get(&record.name)
        .is_some_and(|mirror| mirror.in_sync.contains(&member.id()));
    if !is_whole || !report.follows() || report.is_bystander || report.excluded_by.is_some() {
        return Vec::new();
    }
    let others = state
        .modules
        .keys()
        .filter(|name| **name != record.name)
        .map(ToString::to_string);
    others
        .filter(|name| member.start_times.of(name).is_some())
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::services::story::{S1, S2, Story};
    use api::v1::ResourceReply;

    use super::*;

    /// Goal: a module whose primary has no disk does not wait for a rule of the other server, which would lead as the only hope.
    #[test]
    fn regression_a_copy_that_waits_by_a_rule_can_lead() {
        let rule = RuleReply {
            waits: true,
            holds_since_unix_ms: 1,
            ..RuleReply::default()
        };
        let reply = |state: ModuleState, copy: CopyPlace, rules: &[RuleReply]| ServerModuleReply {
            state: state.into(),
            copy: copy.into(),
            rules: rules.to_vec(),
            follows: true,
            ..ServerModuleReply::default()
        };
        let can_lead = |reply: ServerModuleReply| {
            let word = word_of(&reply);
            assert!(
                !word.is_ready,
                "it gets no role from a primary that can run"
            );
            word.copy.is_ready
        };
        let waits = [rule];
        let good = reply(ModuleState::Wait, CopyPlace::Equal, &waits);
        assert!(can_lead(good.clone()));
        assert!(can_lead(reply(ModuleState::Wait, CopyPlace::Open, &waits)));
        for bad in [
            reply(ModuleState::Wait, CopyPlace::Missing, &waits),
            reply(ModuleState::Wait, CopyPlace::Equal, &[]),
            reply(ModuleState::Stop, CopyPlace::Equal, &waits),
            // A process uses the directory there, so the mirror does not run.
            ServerModuleReply {
                follows: false,
                ..good.clone()
            },
            ServerModuleReply {
                resources: vec![ResourceReply {
                    name: "tocheck.disk".to_owned(),
                    value: "down".to_owned(),
                    ..ResourceReply::default()
                }],
                ..good
            },
        ] {
            assert!(!can_lead(bad.clone()), "{bad:?}");
        }
    }

    #[test]
    fn a_primary_shows_the_mode_of_its_mount_and_the_window_of_all_directories() {
        let mut report = Report {
            tuning: Some(fs_mirror::TuningValues::default()),
            ..Report::default()
        };
        assert_eq!(cache_word(&report), "writethrough");
        assert_eq!(window(&report.stats), None);
        for (bytes_in_flight, age_ms) in [(100, 7), (20, 30)] {
            report.stats.push(ReplicationStats {
                cache: CacheMode::WriteBehind,
                bytes_in_flight,
                age_in_flight: Duration::from_millis(age_ms),
                ..ReplicationStats::default()
            });
        }
        assert_eq!(cache_word(&report), "writebehind");
        let shown = window(&report.stats).expect("a window");
        assert_eq!((shown.bytes, shown.age_ms), (120, 30));
    }

    /// A reply had the record of one state and the names of a later one, in which the server was no longer a member.
    #[test]
    fn regression_names_are_of_the_state_of_the_record() {
        let mut story = Story::mirrored();
        let before = story.state.clone();
        story.rename(S1, "other");
        for (state, name) in [(&before, "s1"), (&story.state, "other")] {
            let record = state.modules.values().next().expect("a module");
            let reply = of_record(state, &record.outline());
            assert_eq!((reply.primary.as_str(), reply.primary_id), (name, S1.0));
            assert_eq!(reply.in_sync, [name, "s2"]);
            assert_eq!(reply.in_sync_ids, [S1.0, S2.0]);
        }
    }
}
