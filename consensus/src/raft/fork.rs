//! The two ends of a log that forks (R21): a server that takes over by hand begins its own, and the server that yields gives its own up.

use std::collections::BTreeSet;
use std::io;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Membership};

use super::codec::decode_state;
use super::log::{RaftLog, SnapshotStore};
use super::machine::Stored;
use super::types::{Entry, LogId, Raft, Record, Vote};
use crate::liveness::{Lineage, VoteNote};
use crate::state::command::Rejoin;
use crate::state::{ClusterState, Incarnation, ModuleName, Proposal, ServerId, THIRD_VOTER};

/// Makes `me` the only voter of its Raft, and appends `proposal`. openraft has no call for that. So the third voter appears as the leader
/// of a new term, and sends both entries. False: Raft has moved on meanwhile, so try again.
pub(crate) async fn lead_alone(
    raft: &Raft,
    log: &RaftLog,
    me: ServerId,
    proposal: Proposal,
) -> io::Result<bool> {
    let metrics = raft.metrics().borrow_watched().clone();
    let vote = Vote::new_committed(metrics.current_term + 1, THIRD_VOTER.0);
    let members = metrics.membership_config.nodes().map(|(id, _)| *id);
    let alone = Membership::new_with_defaults(vec![BTreeSet::from([me.0])], members);
    let prev_log_id = log.last_log_id()?;
    let first = prev_log_id.map_or(0, |last| last.index + 1);
    let payloads = [
        EntryPayload::Membership(alone),
        EntryPayload::Normal(Record::unsigned(proposal)),
    ];
    let entries = (first..).zip(payloads).map(|(index, payload)| Entry {
        log_id: LogId::new_term_index(vote.leader_id.term, index),
        payload,
    });
    let request = AppendEntriesRequest {
        vote,
        prev_log_id,
        entries: entries.collect(),
        leader_commit: None,
    };
    let answer = raft
        .append_entries(request)
        .await
        .map_err(io::Error::other)?;
    raft.trigger()
        .elect(false)
        .await
        .map_err(io::Error::other)?;
    Ok(answer.is_ok())
}

/// Reads the note at a start. If this server has to yield and the other one has answered, gives up its log first.
pub(crate) async fn open_note(
    log: &RaftLog,
    snapshots: &SnapshotStore,
    me: ServerId,
    run: Incarnation,
    answered: Option<Lineage>,
    unchanged: &BTreeSet<ModuleName>,
) -> io::Result<VoteNote> {
    let before = log.note()?;
    let Some(lineage) =
        answered.filter(|_| before.yields_to.is_some() && answered >= before.yields_to)
    else {
        return Ok(before);
    };
    let mut rejoin = replay(log, snapshots)?.rejoin_of(me, run, unchanged);
    if let Some(earlier) = before.rejoin {
        // No module has run since.
        rejoin = Rejoin { run, ..earlier };
    }
    let note = VoteNote {
        lineage,
        rejoin: Some(rejoin),
        ..VoteNote::default()
    };
    log.give_up(snapshots, &note).await?;
    Ok(note)
}

/// The state after the whole log, committed or not: this server has acted on no later one.
fn replay(log: &RaftLog, snapshots: &SnapshotStore) -> io::Result<ClusterState> {
    let (mut state, last) = match snapshots.load::<Stored>()? {
        Some(stored) => (decode_state(&stored.data)?, stored.meta.last_log_id),
        None => (ClusterState::default(), None),
    };
    apply_rest(&mut state, log, last.map_or(0, |last| last.index + 1))?;
    Ok(state)
}

/// Applies the entries from `first` on, committed or not.
pub(crate) fn apply_rest(state: &mut ClusterState, log: &RaftLog, first: u64) -> io::Result<()> {
    for entry in log.entries_since(first)? {
        if let EntryPayload::Normal(Record(proposal, _)) = entry.payload {
            // A refused entry changes nothing.
            let _ = state.apply(entry.log_id.index, &proposal);
        }
    }
    Ok(())
}
