//! Checks a start by `boot="on"` as if an operator had typed `skcli module start` on this server.

use std::sync::Arc;

use consensus::state::command::SetWanted;
use consensus::state::{Command, ModuleName, Wanted};
use evidence::Cause;

use super::promotion::Start;
use super::start::start_first;
use crate::agent::CheckStart;
use crate::core::mirror::start_choice::is_started_by_boot;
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

async fn check(daemon: &Daemon, member: &Arc<Member>, module: &ModuleName) -> Result<(), Refusal> {
    let (state, record) = newest_mirror(member, WHAT, module.as_str()).await?;
    let (server, author) = (member.id(), format!("server {}", member.name()));
    if !is_started_by_boot(&state, &record, server) {
        return Ok(());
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
        Ok(None) => Ok(()),
        Ok(Some(choice)) => {
            for line in &choice.lines {
                tracing::info!(%module, "{line}");
            }
            match choice.is_binding {
                true => start_first(member, &mut change, &record, &choice).await,
                false => Ok(()),
            }
        }
        Err(refusal) if refusal.has_kind(api::KIND_CHOOSE_COPY) => {
            // The other server may have booted too, and been promoted during the check. Then this one becomes its secondary.
            let (state, record) = newest_mirror(member, WHAT, module.as_str()).await?;
            if !is_started_by_boot(&state, &record, server) {
                return Ok(());
            }
            tracing::warn!(%module, "{refusal}");
            let cause = Cause::Boot(format!("\"on\" is not followed: {}", refusal.why()));
            let stop = Command::SetWanted(SetWanted {
                module: module.clone(),
                server,
                wanted: Wanted::Stopped,
            });
            change.make_because(stop, &cause.to_string()).await
        }
        Err(refusal) => Err(refusal),
    }
}
