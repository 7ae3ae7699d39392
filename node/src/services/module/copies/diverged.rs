//! `skcli module diverged`: lists the files that servers set aside before their copies were brought up to date.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ControlRequest;
use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::plan::{Kind, Line};
use api::v1::{
    ChangeReply, DivergedFile, DivergedReply, DivergedRequest, DivergedServer, DivergedSet,
};
use consensus::state::{ClusterState, Epoch, EventKind, MirrorRecord, ServerId};
use fs_mirror::{Amount, AsideFile, AsideGroup, AsideSet};

use crate::core::replication::amounts::size;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::disk_threads::COPIES;
use crate::services::rpc::forward;
use crate::services::rpc::lookup::{require_member, require_mirror, require_mirror_in_state};
use crate::services::rpc::refusal::{Refusal, chain};

/// Files listed of one set.
const FILES_MAX: usize = 1000;
/// How long a server may take to look through its files.
const LOOK_DEADLINE: Duration = Duration::from_secs(20);

/// Lists the sets of every server of the module.
pub(crate) async fn everywhere(
    daemon: &Arc<Daemon>,
    request: &DivergedRequest,
) -> Result<DivergedReply, Refusal> {
    const WHAT: &str = "there is nothing to list";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = require_mirror_in_state(&member, WHAT, &request.module).await?;
    crate::services::module::setup::config::refuse_without_files(WHAT, &record)?;
    let mut servers = Vec::new();
    for server in record.hosts() {
        servers.push(if server == member.id() {
            let mut reply = here(daemon, server, &state, &record).await?;
            if request.counts_foreign
                && let Ok(foreign) = foreign_here(daemon, &record).await
            {
                reply.foreign_files = Some(foreign.files);
                reply.foreign_bytes = Some(foreign.bytes);
            }
            reply
        } else {
            ask(&member, &state, &record, server, request.counts_foreign).await
        });
    }
    Ok(DivergedReply { servers })
}

/// Asks `server` for its sets. The reply says so when it does not answer.
pub(crate) async fn ask(
    member: &Arc<Member>,
    state: &ClusterState,
    record: &MirrorRecord,
    server: ServerId,
    counts_foreign: bool,
) -> DivergedServer {
    let asked = async {
        let call = Call::Diverged(DivergedRequest {
            module: record.name.to_string(),
            counts_foreign,
        });
        match forward::ask(member, server, call, "there is nothing to list")
            .await
            .ok()?
        {
            Outcome::Diverged(reply) => Some(reply),
            Outcome::NotReached(_)
            | Outcome::Refused(_)
            | Outcome::Changed(_)
            | Outcome::Checked(_)
            | Outcome::Usage(_)
            | Outcome::Verified(_)
            | Outcome::Report(_) => None,
        }
    };
    match tokio::time::timeout(LOOK_DEADLINE, asked).await {
        Ok(Some(reply)) => reply,
        Ok(None) | Err(_) => DivergedServer {
            server: state.name_of(server),
            answers: false,
            pending: pending(record, server),
            ..DivergedServer::default()
        },
    }
}

/// Lists the sets of this server, `me`. `record` is a part of `state`.
pub(crate) async fn here(
    daemon: &Daemon,
    me: ServerId,
    state: &ClusterState,
    record: &MirrorRecord,
) -> Result<DivergedServer, Refusal> {
    const WHAT: &str = "the diverged files cannot be listed";
    let _open = open_copy(daemon, &record.name).await;
    let aside = aside_of(daemon, record);
    let copy_is_closed = aside.is_none();
    let sets = match aside {
        // The copy is not open, so nobody knows.
        None => Vec::new(),
        Some(aside) => COPIES.run(WHAT, move || aside.sets(FILES_MAX)).await?,
    };
    Ok(DivergedServer {
        server: state.name_of(me),
        // An earlier `skcli` would take the missing sets for none.
        answers: !copy_is_closed,
        copy_is_closed,
        pending: pending(record, me),
        sets: sets
            .into_iter()
            .map(|set| shown(state, record, set))
            .collect(),
        ..DivergedServer::default()
    })
}

/// Counts the files on this server that replication did not put into the directory of the module.
pub(crate) async fn foreign_here(
    daemon: &Daemon,
    record: &MirrorRecord,
) -> Result<Amount, Refusal> {
    const WHAT: &str = "the files that would be saved cannot be counted";
    let _open = open_copy(daemon, &record.name).await;
    let Some(aside) = aside_of(daemon, record) else {
        return Err(Refusal::not_now(WHAT, "the copy is not open"));
    };
    COPIES.run(WHAT, move || aside.foreign()).await
}

/// Sets every file of this copy aside before it changes, until the copy is up to date. The primary asks for that when somebody
/// has changed its copy by hand.
pub(crate) async fn keep_all_here(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the files of this copy are not saved yet";
    let member = require_member(daemon, WHAT)?;
    let record = require_mirror(&member, WHAT, &request.module).await?;
    // The primary repeats its request, which must not keep the disk of a stopped module busy.
    let is_started = record.wanted_on(member.id()) == consensus::state::Wanted::Started;
    let Some(aside) = aside_of(daemon, &record).filter(|_| is_started) else {
        return Err(Refusal::not_now(WHAT, "the copy is not open"));
    };
    // An agent that takes its copy for whole would forget the note at once. The primary asks again.
    let seen = daemon
        .agent(&record.name)
        .and_then(|agent| agent.report().borrow().epoch);
    if record.in_sync.contains(&member.id()) || seen != Some(record.epoch) {
        return Err(Refusal::not_now(
            WHAT,
            "this server does not know yet that its copy is out of date",
        ));
    }
    tokio::task::spawn_blocking(move || aside.keep_all())
        .await
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    tracing::info!(module = %record.name, "the copy of the primary was changed manually, or a repair was requested: this server saves its own files before they change");
    Ok(ChangeReply::empty(record.epoch.0))
}

/// The risk of bringing the copy of `server` up to date: how many of its files the primary may replace.
pub(crate) async fn risk_of_filling(
    daemon: &Daemon,
    member: &Arc<Member>,
    state: &ClusterState,
    record: &MirrorRecord,
    server: ServerId,
) -> Option<Line> {
    let (name, module) = (state.name_of(server), &record.name);
    let counted = if server == member.id() {
        foreign_here(daemon, record).await.ok()
    } else {
        let reply = ask(member, state, record, server, true).await;
        reply
            .foreign_files
            .zip(reply.foreign_bytes)
            .map(|(files, bytes)| Amount { files, bytes })
    };
    match counted {
        Some(Amount { files: 0, .. }) => None,
        Some(Amount { files, bytes }) => Some(Line::risk(format!(
            "{files} {}, {} of {name} will be saved where they differ from the primary (skcli module diverged {module})",
            if files == 1 { "file" } else { "files" },
            size(bytes)
        ))),
        None => {
            let why = match state.members.get(&server).is_some_and(|it| it.is_down) {
                true => "it is down",
                false => {
                    "it does not respond, its copy is not open yet, or there are too many files to count in time"
                }
            };
            let directories = record.directories.join(", ");
            let risk = format!("it is unknown which files only {name} has in {directories}: {why}");
            Some(Line::new(Kind::UnknownRisk, risk))
        }
    }
}

pub(super) fn aside_of(daemon: &Daemon, record: &MirrorRecord) -> Option<AsideGroup> {
    Some(
        daemon
            .agent(&record.name)?
            .report()
            .borrow()
            .copies
            .upgrade()?
            .aside(),
    )
}

fn pending(record: &MirrorRecord, server: ServerId) -> u64 {
    record.diverged.get(&server).map_or(0, |since| since.0)
}

fn shown(state: &ClusterState, record: &MirrorRecord, set: AsideSet) -> DivergedSet {
    let force = state.events.iter().find(|event| {
        event.module.as_ref() == Some(&record.name)
            && event.epoch == Some(Epoch(set.since.0))
            && matches!(event.kind, EventKind::PrimaryForced { .. })
    });
    let trees = set.trees.iter();
    DivergedSet {
        id: set.since.0,
        directory: set.directory.display().to_string(),
        why: match force {
            _ if set.is_foreign && !set.files.is_empty() && set.files.iter().all(|it| it.reason == fs_mirror::Reason::Update) => "these files were written during a package update on the standby, and did not reach the data".to_owned(),
            _ if set.is_foreign => "the resync replaced or removed these files, because one copy had files before the first start or was modified while the module was stopped, or they belong to <notreplicated>".to_owned(),
            Some(event) => format!("{} (by {})", event.kind, event.author),
            None => String::new(),
        },
        files_total: set.files_total,
        bytes_total: set.bytes_total,
        files: set.files.into_iter().map(file).collect(),
        trees: trees.map(|tree| tree.directory.display().to_string()).collect(),
    }
}

fn file(file: AsideFile) -> DivergedFile {
    DivergedFile {
        path: file.path.display().to_string(),
        size: file.size,
        kept_at_unix_ms: file.at_unix_ms,
        why: file.reason.word().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::command::Force;
    use std::path::PathBuf;

    use consensus::state::{Command, Wanted};

    use super::*;
    use crate::services::story::{S2, Story};

    /// The reason of a set was looked up in a later state than its record, which no longer had the event.
    #[test]
    fn regression_the_reason_of_a_set_comes_from_the_state_of_its_record() {
        let mut story = Story::mirrored();
        story.want(S2, Wanted::Stopped);
        story.apply(Command::Force(Force {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server: S2,
            reason: "drill".to_owned(),
        }));
        let state = story.state.clone();
        for turn in 0..=consensus::state::EVENTS_MAX {
            let wanted = match turn % 2 {
                0 => Wanted::Stopped,
                _ => Wanted::Started,
            };
            story.want(crate::services::story::S1, wanted);
        }
        for (state, is_told) in [(&state, true), (&story.state, false)] {
            let record = state.modules.values().next().expect("a module");
            let set = AsideSet {
                since: fs_mirror::Epoch(pending_of_any(record)),
                is_foreign: false,
                directory: PathBuf::from("/srv/db"),
                files_total: 0,
                bytes_total: 0,
                files: Vec::new(),
                trees: Vec::new(),
            };
            let shown = shown(state, record, set);
            assert_eq!(shown.why.contains("drill"), is_told, "{}", shown.why);
        }
    }

    fn pending_of_any(record: &MirrorRecord) -> u64 {
        record.diverged.values().next().expect("diverged").0
    }
}
