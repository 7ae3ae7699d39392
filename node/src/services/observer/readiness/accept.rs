//! `skcli cluster accept`: records that an operator lives with a finding, or takes that back.

use std::sync::Arc;

use api::console::v1::{AcceptRequest, Acceptance, Acceptances, Trouble};
use api::plan::Line;
use api::v1::ChangeReply;
use consensus::state::{ClusterState, Command, DOCUMENT_BYTES_MAX, Note};
use prost::Message as _;

use crate::core::troubles::{ACCEPTANCES, acceptance_of, acceptances};
use crate::member::{Member, unix_ms};
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::newest_state;
use crate::services::rpc::refusal::Refusal;

pub(crate) const WHAT: &str = "the accepted findings were not changed";
const REASON_CHARS_MAX: usize = 500;
const CHECK: &str = "skcli cluster check";

/// `troubles` are those of this moment.
pub(crate) async fn accept(
    member: &Arc<Member>,
    asked: &AcceptRequest,
    troubles: &[Trouble],
) -> Result<ChangeReply, Refusal> {
    let state = newest_state(member, WHAT).await?;
    let (all, note) = edited(&state, asked, troubles, unix_ms())?;
    let content = Acceptances { all }.encode_to_vec();
    if content.len() > DOCUMENT_BYTES_MAX {
        let next = "skcli cluster accept ID --revoke";
        return Err(Refusal::not_now(WHAT, "too many findings are accepted").next(next));
    }
    let done = vec![note.text.clone()];
    let mut change = VerbChange::new(member, WHAT, &asked.author, asked.dry_run).awaited();
    let write = state.replacing(ACCEPTANCES, content, Some(note));
    change.make(Command::WriteDocument(write)).await?;
    let mut lines = change.lines_or(done);
    if asked.dry_run && !asked.revoke {
        lines.push(Line::risk(
            "the finding still applies, but causes no message and no alert",
        ));
    }
    Ok(ChangeReply::new(lines, 0))
}

/// Also drops the acceptances of modules that are gone.
fn edited(
    state: &ClusterState,
    asked: &AcceptRequest,
    troubles: &[Trouble],
    now_unix_ms: u64,
) -> Result<(Vec<Acceptance>, Note), Refusal> {
    let (id, reason) = (asked.id.as_str(), asked.reason.trim());
    let mut all = acceptances(state);
    let was_accepted = all.iter().any(|each| each.id == id);
    let is_installed = |number| state.outlines().any(|each| each.installation == number);
    all.retain(|each| each.id != id && (each.installation == 0 || is_installed(each.installation)));
    if asked.revoke {
        if !was_accepted {
            return Err(Refusal::unknown(WHAT, format!("{id:?} is not accepted")).next(CHECK));
        }
        let text = format!("finding {id} is no longer accepted");
        return Ok((all, Note::new("finding_revoked", &[("id", id)], text)));
    }
    if !(1..=REASON_CHARS_MAX).contains(&reason.chars().count())
        || reason.contains(char::is_control)
    {
        let why = format!("the reason must be one line of 1 to {REASON_CHARS_MAX} characters");
        return Err(Refusal::invalid(WHAT, why));
    }
    let Some(trouble) = troubles.iter().find(|each| each.id == id) else {
        return Err(Refusal::unknown(WHAT, format!("there is no finding {id:?}")).next(CHECK));
    };
    if trouble.accept_command.is_empty() {
        let why = format!(
            "{id} is a fault, and only findings of the readiness check and alerts about saved files can be accepted"
        );
        return Err(Refusal::not_now(WHAT, why).next(&trouble.next_command));
    }
    all.push(Acceptance {
        reason: reason.to_owned(),
        author: asked.author.clone(),
        at_unix_ms: now_unix_ms,
        ..acceptance_of(state, trouble)
    });
    let text = format!("finding {id} is accepted: {reason}");
    let note = Note::new("finding_accepted", &[("id", id), ("reason", reason)], text);
    Ok((all, note))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::Story;

    #[test]
    fn only_a_present_finding_is_accepted_and_only_with_a_reason() {
        let trouble = |id: &str, accept_command: &str| Trouble {
            id: id.to_owned(),
            accept_command: accept_command.to_owned(),
            ..Trouble::default()
        };
        let troubles = [trouble("finding", "accept"), trouble("fault", "")];
        let (state, long) = (Story::mirrored().state, "x".repeat(501));
        for (id, reason, revoke, expected) in [
            (
                "finding",
                " a lab ",
                false,
                "finding finding is accepted: a lab",
            ),
            ("finding", " ", false, "must be one line"),
            ("finding", "a\nb", false, "must be one line"),
            ("finding", long.as_str(), false, "must be one line"),
            ("finding", "", true, "is not accepted"),
            ("fault", "a lab", false, "is a fault"),
            ("other", "a lab", false, "there is no finding"),
        ] {
            let asked = AcceptRequest {
                id: id.to_owned(),
                reason: reason.to_owned(),
                revoke,
                ..AcceptRequest::default()
            };
            let said = format!("{:?}", edited(&state, &asked, &troubles, 1));
            assert!(said.contains(expected), "{said}");
        }
    }
}
