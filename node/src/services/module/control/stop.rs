//! `skcli module stop`. With `--all` the secondary stops after the primary, so that either server may start alone afterwards.

use std::sync::Arc;

use api::peer::v1::{ControlRequest, Verb};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{ClusterState, EventKind, MirrorRecord, ModuleName, ServerId, Wanted};
use tokio::sync::oneshot;

use super::start::set_wanted;
use super::{numbered, run_on};
use crate::agent::{self, StopLastNote};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::ask_agent;
use crate::services::rpc::lookup::{require_member, require_mirror};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const WHAT: &str = "the secondary does not wait for the primary";

pub(crate) async fn stop(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    set_wanted(
        daemon,
        request,
        Wanted::Stopped,
        "the module was not stopped",
    )
    .await
}

/// Adds the script that has stopped the module on a server, if one has, to the detail of its state there.
pub(crate) fn with_script(
    detail: String,
    state: &ClusterState,
    module: &ModuleName,
    on: ServerId,
) -> String {
    let last = state.events.iter().rev().find(|event| {
        event.module.as_ref() == Some(module)
            && matches!(&event.kind, EventKind::WantedChanged { server, .. } if server.id == on)
    });
    match last.filter(|event| event.evidence == evidence::Cause::SCRIPT) {
        Some(event) => format!(
            "{detail}; the script {} asked for the stop: skcli module log {module}",
            event.author
        ),
        None => detail,
    }
}

/// The in-sync secondary that stops after its primary, when all `servers` of a mirrored module are to stop.
pub(super) fn stops_last(record: &MirrorRecord, servers: &[ServerId]) -> Option<ServerId> {
    let primary = record.primary?;
    let secondary = record.peer_of(primary)?;
    let is_mirrored = record.in_sync.contains(&secondary)
        && record.wanted_on(secondary) == Wanted::Started
        && [primary, secondary].iter().all(|one| servers.contains(one));
    is_mirrored.then_some(secondary)
}

/// Puts `servers` into the order in which they are to stop. `last` stops after the others when it `waits`. A secondary that cannot be
/// told to wait stops first, because it would take over.
pub(super) fn put_in_order(servers: &mut [ServerId], last: ServerId, waits: bool) {
    servers.sort_by_key(|server| (*server == last) == waits);
}

/// Tells `secondary` to stop after the primary, which is about to stop. False when that failed: the secondary must then stop
/// first, because it would take over.
pub(super) async fn tell_to_stop_last(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    record: &MirrorRecord,
    secondary: ServerId,
    request: &ModuleRequest,
) -> bool {
    let told = tell(daemon, member, secondary, Verb::StopLast, request).await;
    if told.is_err() {
        tracing::info!(module = %record.name, "{WHAT}: it stops first, and will need a resync");
    }
    told.is_ok()
}

/// Tells `server` not to stop after its primary, when somebody starts the module there and the record wants it started already.
pub(super) async fn tell_to_stay_started(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    record: &MirrorRecord,
    server: ServerId,
    request: &ModuleRequest,
) {
    let peer = record.peer_of(server);
    let may_be_told = record.wanted_on(server) == Wanted::Started
        && peer.is_some_and(|peer| record.wanted_on(peer) == Wanted::Stopped);
    if may_be_told
        && tell(daemon, member, server, Verb::StayStarted, request)
            .await
            .is_err()
    {
        tracing::info!(module = %record.name, "{} may still stop after its primary", member.name_of(server));
    }
}

async fn tell(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    server: ServerId,
    verb: Verb,
    request: &ModuleRequest,
) -> Result<(), Refusal> {
    let asked = numbered(verb, &request.module, &request.author, false);
    run_on(daemon, member, server, asked, WHAT).await.map(drop)
}

/// Runs on the secondary: tells the agent of the module to stop after the primary, or to take over after all. Durable on
/// return.
pub(super) async fn here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let record = require_mirror(&member, WHAT, &request.module).await?;
    let rests = request.verb() == Verb::StopLast;
    if rests {
        let note = StopLastNote::of(&member.paths.module(&record.name));
        blocking(move || note.write())
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    }
    let (done, answer) = oneshot::channel();
    let asked = agent::Request::StopLast { rests, done };
    ask_agent(daemon, &record.name, asked, WHAT)?;
    answer
        .await
        .map_err(|_| Refusal::not_now(WHAT, "the module does not run there"))?;
    Ok(ChangeReply::empty(record.epoch.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Goal: a repeated stop of all servers keeps both copies in sync. Method: the primary is stopping already.
    #[test]
    fn regression_a_stop_that_is_repeated_spares_the_secondary() {
        let mut record = Story::mirrored().record().clone();
        assert_eq!(stops_last(&record, &[S1, S2]), Some(S2));
        assert_eq!(stops_last(&record, &[S2]), None);
        record.wanted.insert(S1, Wanted::Stopped);
        assert_eq!(stops_last(&record, &[S1, S2]), Some(S2));
        record.wanted.insert(S2, Wanted::Stopped);
        assert_eq!(stops_last(&record, &[S1, S2]), None);
    }

    /// Goal: a secondary that cannot be told to stop last does not take over from the primary that stops.
    #[test]
    fn regression_a_secondary_that_cannot_be_told_stops_first() {
        for mut servers in [[S1, S2], [S2, S1]] {
            put_in_order(&mut servers, S2, false);
            assert_eq!(servers, [S2, S1]);
            put_in_order(&mut servers, S2, true);
            assert_eq!(servers, [S1, S2]);
        }
    }
}
