//! `skcli module diverged --discard`: removes files that were set aside.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::relay_request::Call;
use api::v1::{ChangeReply, DiscardDivergedRequest, DivergedServer};
use consensus::state::command::DiscardDiverged;
use consensus::state::{Command, Epoch, MirrorRecord, ServerId};

use super::diverged::{aside_of, ask, here};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::forward;
use crate::services::rpc::lookup::{require_member, require_mirror_in_state, server_named};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

/// How long another server may take to remove a set.
const DISCARD_DEADLINE: Duration = Duration::from_secs(60);

/// Commits that a set is given up, then makes its server remove the files.
pub(crate) async fn discard(
    daemon: &Arc<Daemon>,
    request: DiscardDivergedRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "nothing was discarded";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = require_mirror_in_state(&member, WHAT, &request.module).await?;
    let list = format!("skcli module diverged {}", record.name);
    let why = "name one server";
    let server = server_named(member.id(), &state, [WHAT, why], &record, &request.server)?;
    let known = if server == member.id() {
        here(daemon, server, &state, &record).await?
    } else {
        ask(&member, &state, &record, server, false).await
    };
    require_set(WHAT, &known, request.id, list)?;
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run);
    change
        .make(Command::DiscardDiverged(DiscardDiverged {
            module: record.name.clone(),
            server,
            since: Epoch(request.id),
        }))
        .await?;
    if change.is_dry_run() {
        return Ok(ChangeReply::new(change.lines(), record.epoch.0));
    }
    if server == member.id() {
        discard_here(daemon, &known.server, &record, request.id).await
    } else {
        discard_at(&member, request, server, &known.server).await
    }
}

/// Refuses unless the server keeps the set `id`, or will. That it will is known of a copy that is not open, too.
fn require_set(
    what: &'static str,
    known: &DivergedServer,
    id: u64,
    list: String,
) -> Result<(), Refusal> {
    let server = &known.server;
    if !known.answers && !known.copy_is_closed {
        let why = format!("{server} does not respond");
        return Err(Refusal::unavailable(what, why).next("skcli cluster status"));
    }
    // Zero says that no set is to come.
    if id != 0 && (known.pending == id || known.sets.iter().any(|set| set.id == id)) {
        return Ok(());
    }
    if known.copy_is_closed {
        let why = format!("the copy of {server} is not open, so its sets are unknown");
        return Err(Refusal::not_now(what, why).next("skcli module status"));
    }
    Err(Refusal::unknown(what, format!("{server} has no set {id}")).next(list))
}

async fn discard_at(
    member: &Arc<Member>,
    request: DiscardDivergedRequest,
    server: ServerId,
    name: &str,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the set is discarded, but its files are not removed";
    let asked = forward::change(member, server, Call::DiscardDiverged(request), WHAT);
    match tokio::time::timeout(DISCARD_DEADLINE, asked).await {
        Ok(outcome) => outcome,
        Err(_) => Err(Refusal::unavailable(
            WHAT,
            format!("{name} is still removing it"),
        )),
    }
}

/// Removes a set on this server, whose name is `name`.
pub(crate) async fn discard_here(
    daemon: &Daemon,
    name: &str,
    record: &MirrorRecord,
    id: u64,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the set is discarded, but its files are not removed";
    let _open = open_copy(daemon, &record.name).await;
    let was_there = match aside_of(daemon, record) {
        None => return Err(Refusal::not_now(WHAT, "the copy is not open")),
        Some(aside) => blocking(move || aside.discard(fs_mirror::Epoch(id)))
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?,
    };
    let line = if was_there {
        format!("module {}: set {id} on {name} is removed", record.name)
    } else {
        // Either the set was never made, or an earlier attempt removed it and the answer was lost. The text fits both.
        format!(
            "module {}: {name} has no files of set {id}, and will save none for it",
            record.name
        )
    };
    tracing::info!(module = %record.name, id, was_there, "discarded diverged files");
    Ok(ChangeReply::new([line], record.epoch.0))
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn refused(known: &DivergedServer, id: u64) -> Option<String> {
        let refused = require_set("nothing was discarded", known, id, String::new()).err();
        refused.map(|refusal| Status::from(refusal).message().to_owned())
    }

    /// Goal: a set that the cluster knows of can be given up while the disk of its server is not mounted, and a refusal does not claim that
    /// such a server is silent. Set 0, which stands for none, does not exist.
    #[test]
    fn regression_a_copy_that_is_not_open_is_not_taken_for_a_silent_server() {
        let closed = DivergedServer {
            server: "s2".to_owned(),
            copy_is_closed: true,
            pending: 7,
            ..DivergedServer::default()
        };
        assert_eq!(refused(&closed, 7), None);
        assert!(refused(&closed, 5).unwrap().contains("is not open"));
        let silent = DivergedServer {
            copy_is_closed: false,
            ..closed
        };
        assert!(refused(&silent, 7).unwrap().contains("does not respond"));
        let open = DivergedServer {
            answers: true,
            pending: 0,
            ..silent
        };
        assert!(refused(&open, 0).unwrap().contains("has no set 0"));
    }
}
