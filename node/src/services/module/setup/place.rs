//! `skcli module place` on a server that has a place already: an operator says that its directory is new, and the other server
//! fills it.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{ClusterState, MirrorRecord, ServerId};
use fs_mirror::{Copy, CopyConfig, OpenError};

use crate::agent::copy_configs;
use crate::daemon::Daemon;
use crate::services::rpc::change::NO_RISK;
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::{dedup, forward};

const WHAT: &str = "no copy was placed";
/// How long to wait until the start of this daemon is applied.
const START_APPLIED_MAX: Duration = Duration::from_secs(5);

/// Makes `server` use its present directory as its copy.
pub(crate) async fn anew(
    daemon: &Arc<Daemon>,
    state: &ClusterState,
    server: ServerId,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let request = ControlRequest {
        verb: Verb::Place.into(),
        module: request.module,
        author: request.author,
        wait_s: request.wait_s,
        dry_run: request.dry_run,
        errand: dedup::new_number(),
        ..ControlRequest::default()
    };
    if server == member.id() {
        return here(daemon, &request).await;
    }
    match forward::ask(&member, server, Call::Control(request), WHAT).await? {
        Outcome::Changed(reply) => Ok(reply),
        Outcome::NotReached(_)
        | Outcome::Refused(_)
        | Outcome::Checked(_)
        | Outcome::Report(_)
        | Outcome::Diverged(_)
        | Outcome::Usage(_)
        | Outcome::Verified(_) => Err(forward::nonsense(WHAT, &state.name_of(server))),
    }
}

/// Makes this server use its present directory as its copy, unless it already does.
pub(crate) async fn here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    // Until the start of this daemon is applied, its record may be of a time when the former copy still counted.
    let mut fresh = member.start_is_applied();
    let is_fresh = fresh.wait_for(|is_fresh| *is_fresh);
    if tokio::time::timeout(START_APPLIED_MAX, is_fresh)
        .await
        .is_err()
    {
        tracing::debug!("the start of this daemon is not applied yet");
    }
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    let configs =
        copy_configs(&member, &record).map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let counted = why_counted(&state, &record, member.id());
    let may_place = counted.is_none() && !request.dry_run;
    let new = tokio::task::spawn_blocking(move || new_directories(configs, may_place))
        .await
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?
        .map_err(|error| Refusal::not_now(WHAT, chain(error)))?;
    let (name, is_new) = (member.name(), !new.is_empty());
    let directory = if is_new { &new } else { &record.directories }.join(" with ");
    let lines = match (is_new, counted) {
        (false, _) => {
            let so = format!("{directory} of {name} is its copy of {}", record.name);
            match request.dry_run {
                true => vec![format!("nothing would change: {so}"), NO_RISK.to_owned()],
                false => vec![format!("nothing changes: {so}")],
            }
        }
        (true, Some(refusal)) => return Err(refusal),
        (true, None) if request.dry_run => vec![
            format!(
                "would be: {directory} of {name} is a new copy, and is filled from the other server"
            ),
            format!("{NO_RISK}; files that are in it are set aside before they change"),
        ],
        (true, None) => {
            tracing::warn!(module = %record.name, author = request.author, "{directory} is a new copy, to be filled from the other server");
            vec![format!(
                "module {}: {directory} of {name} is a new copy, and is filled from the other server",
                record.name
            )]
        }
    };
    Ok(ChangeReply {
        lines,
        epoch: record.epoch.0,
    })
}

/// The directories that are not the copies of this server. With `may_place` they become its copies, unless one cannot be looked at.
fn new_directories(configs: Vec<CopyConfig>, may_place: bool) -> Result<Vec<String>, OpenError> {
    let mut new = Vec::new();
    for config in configs {
        if Copy::is_elsewhere(&config)? {
            new.push(config);
        }
    }
    if may_place {
        for config in &new {
            Copy::place(config)?;
        }
    }
    Ok(new
        .iter()
        .map(|each| each.directory.display().to_string())
        .collect())
}

/// Refuses a new directory while the record counts the copy of `me` as complete, because the server could then lead with the
/// empty directory.
fn why_counted(state: &ClusterState, record: &MirrorRecord, me: ServerId) -> Option<Refusal> {
    if !record.in_sync.contains(&me) {
        return None;
    }
    let (module, mine) = (&record.name, state.name_of(me));
    let others: Vec<ServerId> = record.hosts().filter(|host| *host != me).collect();
    let other = others.first().map(|other| state.name_of(*other));
    let other = other.unwrap_or_else(|| "OTHER".to_owned());
    Some(if record.in_sync.len() > 1 {
        let why = format!("the copy of {mine} counts until {other} leads without it");
        Refusal::not_now(WHAT, why).next(format!("skcli module start {module} --server {other}"))
    } else {
        let why = format!("the copy of {mine} is the only one with every acknowledged write");
        Refusal::not_now(WHAT, why).next(format!(
            "mount its disk; when it is lost for good (this shows what is given up): skcli module prim {module} --server {other} --force"
        ))
    })
}

#[cfg(test)]
mod tests {
    use consensus::state::command::StepDown;
    use consensus::state::{Command, StepDownReason};

    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Goal: an empty directory never takes the place of a copy that the record counts on.
    #[test]
    fn only_a_copy_that_does_not_count_is_replaced() {
        let mut story = Story::mirrored();
        let is_counted =
            |story: &Story, server| why_counted(&story.state, story.record(), server).is_some();
        assert!(is_counted(&story, S1) && is_counted(&story, S2));
        story.apply(Command::StepDown(StepDown {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server: S1,
            reason: StepDownReason::DiskFailed,
        }));
        assert!(!is_counted(&story, S1) && is_counted(&story, S2));
    }
}
