//! `skcli module note`.

use std::sync::Arc;

use api::v1::{ChangeReply, NoteRequest};

use crate::agent;
use crate::daemon::Daemon;
use crate::services::rpc::agents::ask_agent;
use crate::services::rpc::lookup::{require_member, require_module};
use crate::services::rpc::refusal::Refusal;

/// The longest line that a program can put into the log.
const NOTE_CHARACTERS_MAX: usize = 2000;

/// Puts a line of a program or an operator into the log of a module on this server.
pub(crate) async fn note(
    daemon: &Arc<Daemon>,
    request: NoteRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the line was not written";
    let member = require_member(daemon, WHAT)?;
    let record = require_module(&member, WHAT, &request.module).await?;
    let level = match request.level.as_str() {
        "" | "info" => "",
        "warning" => "warning: ",
        "error" => "error: ",
        other => {
            let why = format!("{other:?} is not a valid level: use info, warning or error");
            return Err(Refusal::invalid(WHAT, why));
        }
    };
    let plain = |character: char| {
        if character.is_control() {
            ' '
        } else {
            character
        }
    };
    let said: String = request
        .text
        .chars()
        .take(NOTE_CHARACTERS_MAX)
        .map(plain)
        .collect();
    let text = format!("{level}{said}");
    ask_agent(daemon, &record.name, agent::Request::Note { text }, WHAT)?;
    Ok(ChangeReply::empty(record.epoch.0))
}
