//! Proposes a voter's opinions, one at a time for each member; the watcher repeats those that are lost.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn};
use tracing::{debug, info};

use crate::clock;
use crate::liveness::WatcherAction;
use crate::raft::proposals::{ProposeError, Proposer};
use crate::state::{Command, Proposal, ServerId};

/// After this time the proposal is given up, and the watcher forms the opinion anew.
const DEADLINE: Duration = Duration::from_secs(1);

/// Runs until the watcher ends.
pub(crate) async fn declare(
    me: ServerId,
    proposer: Proposer,
    mut actions: mpsc::Receiver<WatcherAction>,
) {
    let mut under_way: BTreeMap<Option<ServerId>, JoinHandle<()>> = BTreeMap::new();
    while let Some(action) = actions.recv().await {
        under_way.retain(|_, task| !task.is_finished());
        let server = match &action {
            WatcherAction::ProposeDeclare { server, .. }
            | WatcherAction::ProposeWithdraw { server, .. } => Some(*server),
            WatcherAction::ProposeSettle { .. } => None,
        };
        under_way
            .entry(server)
            .or_insert_with(|| spawn(propose(proposer.clone(), action.into_command(me))));
    }
    under_way.values().for_each(JoinHandle::abort);
}

/// Proposes once, in the name of this member.
pub(super) async fn propose(proposer: Proposer, (command, evidence): (Command, String)) {
    let me = proposer.me;
    info!(evidence, "propose liveness");
    let author = match proposer.applied.borrow().state.members.get(&me) {
        Some(member) => format!("{} {}", member.kind, member.name),
        None => format!("member {me}"),
    };
    let proposal = Proposal {
        command,
        author,
        evidence,
        at_unix_ms: clock::unix_ms(),
    };
    match proposer.propose(proposal, DEADLINE).await {
        Ok(_) => {}
        // The proposal was overtaken: the member came back, or another opinion was first.
        Err(ProposeError::Rejected(rejection)) => debug!(%rejection, "liveness proposal refused"),
        Err(
            error @ (ProposeError::NoLeader { .. }
            | ProposeError::TimedOut { .. }
            | ProposeError::Removed { .. }
            | ProposeError::Restricted
            | ProposeError::Stopped),
        ) => debug!(%error, "liveness proposal not committed, will be repeated"),
    }
}
