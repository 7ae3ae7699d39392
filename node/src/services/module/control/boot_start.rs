//! Checks a start by `boot="on"` as if an operator had typed `skcli module start` on this server.

use std::sync::Arc;

use consensus::state::command::{NoteOnModule, SetWanted, WriteDocument};
use consensus::state::{
    ClusterState, Command, ModuleName, Note, Outline, STOP_CONFIRMED, ServerId, Wanted,
};
use evidence::Cause;

use super::promotion::Start;
use super::start::start_first;
use crate::agent::{CheckStart, StartWarning};
use crate::core::mirror::start_choice::{is_started_by_boot, refused_start};
use crate::core::troubles::ACCEPTANCES;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::newest_mirror;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "boot=\"on\" has not started the module";

/// The check that agents call.
pub(crate) fn checker(daemon: &Arc<Daemon>) -> CheckStart {
    let daemon = Arc::clone(daemon);
    Arc::new(move |member, module| {
        let daemon = Arc::clone(&daemon);
        Box::pin(async move {
            let checked = check(&daemon, &member, &module).await;
            checked.map_err(|refusal| refusal.to_string())
        })
    })
}

async fn check(
    daemon: &Daemon,
    member: &Arc<Member>,
    module: &ModuleName,
) -> Result<Option<StartWarning>, Refusal> {
    let (state, record) = newest_mirror(member, WHAT, module.as_str()).await?;
    let (server, author) = (member.id(), member.author());
    if !is_started_by_boot(&state, &record, server) {
        return Ok(None);
    }
    let start = Start {
        daemon,
        member,
        state: &state,
        record: &record,
        what: WHAT,
    };
    let cause = Cause::Boot("\"on\" of the configuration, after a check of the copies".to_owned());
    let cause = cause.to_string();
    let mut change = VerbChange::new(member, WHAT, &author, false)
        .because(&cause)
        .awaited();
    match start.prepare(&[server]).await {
        Ok(None) => Ok(None),
        Ok(Some(choice)) => {
            for line in &choice.lines {
                tracing::info!(%module, "{line}");
            }
            if choice.is_binding {
                start_first(member, &mut change, &record, &choice).await?;
                return Ok(None);
            }
            let lines = Vec::from_iter(choice.lines.iter().map(ToString::to_string));
            Ok(Some(StartWarning {
                epoch: record.epoch,
                text: lines.join("; "),
            }))
        }
        Err(refusal) if refusal.has_kind(api::KIND_CHOOSE_COPY) => {
            // The other server may have booted too, and been promoted during the check. Then this one becomes its secondary.
            let (state, record) = newest_mirror(member, WHAT, module.as_str()).await?;
            if !is_started_by_boot(&state, &record, server) {
                return Ok(None);
            }
            tracing::warn!(%module, "{refusal}");
            let cause = Cause::Boot(format!("\"on\" is not followed: {}", refusal.why()));
            let stop = Command::SetWanted(SetWanted {
                module: module.clone(),
                server,
                wanted: Wanted::Stopped,
            });
            change.make_because(stop, &cause.to_string()).await?;
            Ok(None)
        }
        Err(refusal) => Err(refusal),
    }
}

/// Records a stop on each of `servers` whose start at boot was refused. The module is stopped there already, so the stop itself leaves no event.
pub(super) async fn confirm_stop(
    member: &Arc<Member>,
    change: &mut VerbChange<'_>,
    state: &ClusterState,
    record: &Outline,
    servers: &[ServerId],
) -> Result<(), Refusal> {
    let mut refused = servers.to_vec();
    refused.retain(|server| refused_start(state, record, *server).is_some());
    if !refused.is_empty() && member.state().documents.is_empty() {
        // Only a state with a document takes notes.
        let empty = WriteDocument {
            name: ACCEPTANCES.to_owned(),
            replaces: 0,
            content: Vec::new(),
            note: None,
        };
        change.make(Command::WriteDocument(empty)).await?;
    }
    for server in refused {
        let (name, id) = (state.name_of(server), server.0.to_string());
        let text = format!("stays stopped on {name}, where its start at boot was refused");
        let note = NoteOnModule {
            module: record.name.clone(),
            note: Note::new(
                STOP_CONFIRMED,
                &[("server", &name), ("server_id", &id)],
                text,
            ),
        };
        change.make(Command::NoteOnModule(note)).await?;
    }
    Ok(())
}
