//! Reports the diverged trees that this server has saved, and records them in the cluster state so that their alerts outlast this server.
//! The record is compared continuously, because the end of a later split-brain may discard the log that has it.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{SavedTree, SavedTrees, SavedTreesDocument, UnsavedTree};
use consensus::state::{Command, MirrorRecord, ServerId};
use fs_mirror::Unsaved;
use fs_mirror::tick::until_tick;
use prost::Message as _;
use tokio::time::sleep;

use super::own::has_majority;
use crate::agent::Report;
use crate::core::troubles::{SAVED_TREES, recorded_trees};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the saved trees are not recorded";
const COMPARE_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The newest trees that are reported for one copy.
const TREES_MAX: usize = 100;

/// `None` while the copy is not open.
pub(super) fn saved(record: &MirrorRecord, me: ServerId, report: &Report) -> Option<SavedTrees> {
    let all = report.aside.as_ref()?.trees()?;
    let saves = all.chunk_by(|one, next| (one.since, one.number) == (next.since, next.number));
    let path = |tree: &fs_mirror::SavedTree| tree.directory.display().to_string();
    let trees = saves.rev().take(TREES_MAX).map(|save| SavedTree {
        set: save[0].since.0,
        number: save[0].number,
        directories: save.iter().map(path).collect(),
        at_unix_ms: save[0].at_unix_ms,
    });
    Some(SavedTrees {
        installation: record.installation,
        server: me.0,
        trees: trees.collect(),
    })
}

pub(super) fn unsaved(report: &Report) -> Option<UnsavedTree> {
    let unsaved = report.unsaved()?;
    Some(UnsavedTree {
        detail: unsaved.to_string(),
        has_failed: !matches!(unsaved, Unsaved::InProgress),
    })
}

pub(super) async fn keep_recorded(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    loop {
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = sleep(until_tick(COMPARE_EVERY)) => {}
        }
        if has_majority(&member)
            && let Err(refusal) = record(&daemon, &member).await
        {
            tracing::debug!(?refusal, "{WHAT}");
            sleep(RETRY_AFTER).await;
        }
    }
}

async fn record(daemon: &Daemon, member: &Arc<Member>) -> Result<(), Refusal> {
    let (state, me) = (member.state(), member.id());
    let (recorded, mut all) = (recorded_trees(&state), Vec::new());
    for record in state.modules.values() {
        for server in record.hosts() {
            let agent = daemon.agent(&record.name).filter(|_| server == me);
            let own = agent.and_then(|agent| saved(record, me, &agent.report().borrow()));
            let key = (record.installation, server.0);
            let known = recorded
                .iter()
                .find(|it| (it.installation, it.server) == key);
            all.extend(own.or_else(|| known.cloned()));
        }
    }
    all.retain(|it| !it.trees.is_empty());
    if all == recorded {
        return Ok(());
    }
    let write = state.replacing(
        SAVED_TREES,
        SavedTreesDocument { all }.encode_to_vec(),
        None,
    );
    let author = member.author();
    let mut change = VerbChange::new(member, WHAT, &author, false).awaited();
    change.make(Command::WriteDocument(write)).await
}
