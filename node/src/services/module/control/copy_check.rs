//! Before a command promotes a server, that server checks that its copy is there now.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{CopyCheckDepth, ReportRequest};
use api::v1::CopyCheck;
use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::{CopyConfig, CopyGroup};
use tokio::time::{sleep, timeout};

use crate::agent::copy_configs;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::disk_threads::COPIES;
use crate::services::rpc::forward;
use crate::services::rpc::refusal::{Refusal, chain};

/// How long the agent of a new module may take to open its copy.
const OPEN_MAX: Duration = Duration::from_secs(15);
/// An agent that could not open its copy retries within this time.
const REOPEN_MAX: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(10);
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// Less than `skcli` waits for the whole command.
const RESPONSE_MAX: Duration = Duration::from_secs(20);

/// Refuses unless `server` has its copy. One that is down passes, because the cluster state does not promote it.
pub(crate) async fn require(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
    server: ServerId,
    what: &str,
) -> Result<CopyCheck, Refusal> {
    let check = of(
        daemon,
        member,
        record,
        server,
        CopyCheckDepth::Presence,
        what,
    )
    .await?;
    match &check.failure {
        Some(why) => Err(missing(member, record, server, why, what)),
        None => Ok(check),
    }
}

pub(super) fn missing(
    member: &Member,
    record: &MirrorRecord,
    server: ServerId,
    why: &str,
    what: &str,
) -> Refusal {
    let why = format!("the copy of {} is missing: {why}", member.name_of(server));
    Refusal::not_now(what, why).next(format!("skcli module status {}", record.name))
}

/// The check of `server`. It is empty if the module has no files, or if the server is down.
pub(super) async fn of(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
    server: ServerId,
    depth: CopyCheckDepth,
    what: &str,
) -> Result<CopyCheck, Refusal> {
    let state = member.state();
    if !record.has_files() || state.members.get(&server).is_none_or(|it| it.is_down) {
        return Ok(CopyCheck::default());
    }
    if server == member.id() {
        return here(daemon, member, record, depth, what).await;
    }
    let name = state.name_of(server);
    let call = Call::Report(ReportRequest {
        module: record.name.to_string(),
        with_filter: false,
        copy_check: depth.into(),
    });
    let asked = timeout(RESPONSE_MAX, forward::ask(member, server, call, what)).await;
    let late = |_| {
        let why = format!("{name} did not check its copy in time");
        Refusal::unavailable(what, why).next("skcli cluster status")
    };
    let Outcome::Report(report) = asked.map_err(late)?? else {
        return Err(forward::nonsense(what, &name));
    };
    report
        .copy_check
        .ok_or_else(|| forward::nonsense(what, &name))
}

/// The check of this server.
pub(crate) async fn here(
    daemon: &Daemon,
    member: &Member,
    record: &MirrorRecord,
    depth: CopyCheckDepth,
    what: &str,
) -> Result<CopyCheck, Refusal> {
    let checked = match opened(daemon, record).await {
        Ok((group, _open)) => {
            let configs =
                copy_configs(member, record).map_err(|it| Refusal::failed(what, chain(it)))?;
            let until = (depth == CopyCheckDepth::Changes).then(|| Instant::now() + SEARCH_MAX);
            COPIES
                .run(what, move || Ok(read(&group, &configs, until)))
                .await?
        }
        Err(why) => Err(why),
    };
    Ok(checked.unwrap_or_else(|why| CopyCheck {
        failure: Some(why),
        ..CopyCheck::default()
    }))
}

async fn opened(
    daemon: &Daemon,
    record: &MirrorRecord,
) -> Result<(Arc<CopyGroup>, impl Send + use<>), String> {
    let started = Instant::now();
    loop {
        let token = open_copy(daemon, &record.name).await;
        let agent = daemon.agent(&record.name);
        let report = agent
            .map(|it| it.report().borrow().clone())
            .unwrap_or_default();
        // Just after an installation the agent may be that of an earlier module with the same name.
        let is_current = !record.in_sync.is_empty() || report.epoch >= Some(record.epoch);
        match (report.copies.upgrade(), report.trouble) {
            (Some(group), _) if is_current => return Ok((group, token)),
            (_, Some(why)) if started.elapsed() >= REOPEN_MAX => return Err(why),
            _ if started.elapsed() >= OPEN_MAX => return Err("it is not open yet".to_owned()),
            _ => {}
        }
        sleep(POLL_EVERY).await;
    }
}

fn read(
    group: &CopyGroup,
    configs: &[CopyConfig],
    search_until: Option<Instant>,
) -> Result<CopyCheck, String> {
    let (mut has_files, mut is_modified, mut has_modified_files) =
        (false, Some(false), Some(false));
    let either = |one, other| match (one, other) {
        (Some(true), _) | (_, Some(false)) => one,
        _ => other,
    };
    for (copy, config) in group.copies().iter().zip(configs) {
        let found = copy.presence(config, search_until).map_err(chain)?;
        has_files |= found.has_files;
        is_modified = either(is_modified, found.is_modified);
        has_modified_files = either(has_modified_files, found.has_modified_files);
    }
    Ok(CopyCheck {
        failure: None,
        has_files: Some(has_files),
        is_modified,
        has_modified_files,
    })
}
