//! The first start of a module whose directories were the copies of an earlier one: the older copy leads only by force.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::v1::ChangeReply;
use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::copy::FormerCopy;
use tokio::time::{sleep, timeout};

use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::forward;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the history of the directories is unknown";
/// How long a server may take to open the copy of a module that was installed a moment ago.
const OPENED_WITHIN: Duration = Duration::from_secs(5);
const OPENED_LOOK: Duration = Duration::from_millis(10);

/// What speaks against a copy as the first to lead.
pub(crate) enum Objection {
    /// The other one was newer when their module was uninstalled.
    Older(String),
    /// It may have been, and the server that would know does not say.
    Unknown(String),
}

/// Compares the notes of `server` with those of the other one.
pub(crate) async fn objection(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
    server: ServerId,
) -> Option<Objection> {
    let other = record.peer_of(server);
    let other = other.filter(|_| record.in_sync.is_empty())?;
    let (ours, theirs) = tokio::join!(
        notes_of(daemon, member, record, server),
        notes_of(daemon, member, record, other)
    );
    let note = |notes: &Option<Vec<String>>, number: usize| {
        FormerCopy::parse(notes.as_ref()?.get(number)?)
    };
    let (name, other) = (member.name_of(server), member.name_of(other));
    let directories = || record.directories.iter().enumerate();
    let older = directories()
        .find(|(number, _)| FormerCopy::is_older(note(&ours, *number), note(&theirs, *number)));
    if let Some((_, directory)) = older {
        return Some(Objection::Older(format!(
            "{directory} of {name} was out of date when its module was uninstalled, and may be missing acknowledged writes that {other} has"
        )));
    }
    // A server that was down during an uninstallation has no note of it.
    let last_uninstalled = member.state().epoch_floor.0;
    let known = |number| note(&ours, number).map_or(0, |note| note.epoch.0);
    let (_, directory) =
        directories().find(|(number, _)| theirs.is_none() && known(*number) < last_uninstalled)?;
    Some(Objection::Unknown(format!(
        "{other} does not report whether it has a newer copy of {directory} from an uninstalled module; if it has, {name} is missing acknowledged writes, and {other} saves the files that differ when it joins (skcli module diverged {})",
        record.name
    )))
}

/// The warning of `uninstall` when the copies differ.
pub(crate) fn warning(member: &Member, record: &MirrorRecord) -> Option<String> {
    let newer = record
        .in_sync
        .first()
        .filter(|_| record.in_sync.len() == 1)?;
    let (newer, older) = (
        member.name_of(*newer),
        member.name_of(record.peer_of(*newer)?),
    );
    Some(format!(
        "the copy of {older} is out of date: if you install a module with these directories again, start it on {newer}"
    ))
}

/// One for each directory. `None`: the server is down or does not answer.
async fn notes_of(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
    server: ServerId,
) -> Option<Vec<String>> {
    let request = ControlRequest {
        verb: Verb::FormerCopies.into(),
        module: record.name.to_string(),
        expected_epoch: record.epoch.0,
        dry_run: true,
        ..ControlRequest::default()
    };
    if server == member.id() {
        let reply = here(daemon, &request).await;
        return reply.ok().map(|reply| reply.lines);
    }
    let state = member.state();
    if state.members.get(&server).is_none_or(|there| there.is_down) {
        return None;
    }
    let asked = forward::change(member, server, Call::Control(request), WHAT);
    let reply = timeout(OPENED_WITHIN, asked).await.ok()?.ok()?;
    Some(reply.lines)
}

/// Answers with the note of each directory of this server, once the module of the expected epoch has opened them.
pub(crate) async fn here(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let module = crate::services::rpc::arguments::parse(WHAT, "module name", &request.module)?;
    // The agent of the earlier module may still be there.
    let settled = || {
        let report = daemon.agent(&module)?.report();
        let report = report.borrow();
        match report.epoch {
            Some(epoch) => (epoch.0 >= request.expected_epoch && !report.is_closed)
                .then(|| report.copies.upgrade()),
            None => report.trouble.as_ref().map(|_| None),
        }
    };
    let opened = async {
        loop {
            let _open = open_copy(daemon, &module).await;
            match settled() {
                Some(copies) => return copies,
                None => sleep(OPENED_LOOK).await,
            }
        }
    };
    let Ok(Some(copies)) = timeout(OPENED_WITHIN, opened).await else {
        return Err(Refusal::not_now(WHAT, "the copy is not open"));
    };
    let notes = copies.copies().iter().map(|copy| copy.former());
    let notes = notes.map(|note| note.map(|note| note.to_string()).unwrap_or_default());
    Ok(ChangeReply::new(notes, request.expected_epoch))
}
