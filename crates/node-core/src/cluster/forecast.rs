//! Predicts how the servers react to a command, for its plan.

use consensus::state::command::{StepDown, TakeOver};
use consensus::state::{
    ClusterState, Command, MirrorRecord, Proposal, ServerId, StepDownReason, Wanted,
};

/// Steps that servers take by themselves, followed in a dry run.
const FOLLOWED_MAX: usize = 4;

/// Makes the changes that servers make by themselves after a person has changed what is wanted of them.
pub fn follow(state: &mut ClusterState, index: u64, at_unix_ms: u64) {
    for _ in 0..FOLLOWED_MAX {
        let Some(command) = state
            .modules
            .values()
            .find_map(|record| next(state, record))
        else {
            return;
        };
        let proposal = Proposal {
            command,
            author: "the servers".to_owned(),
            evidence: String::new(),
            at_unix_ms,
        };
        if state.apply(index, &proposal).is_err() {
            return;
        }
    }
}

fn next(state: &ClusterState, record: &MirrorRecord) -> Option<Command> {
    let is_up = |server: ServerId| state.is_up(server);
    match record.primary {
        Some(primary) if record.wanted_on(primary) == Wanted::Stopped && is_up(primary) => {
            Some(Command::StepDown(StepDown {
                module: record.name.clone(),
                epoch: record.epoch,
                server: primary,
                reason: StepDownReason::Stopped,
            }))
        }
        Some(_) => None,
        None => {
            let may_lead =
                |server: &ServerId| record.wanted_on(*server) == Wanted::Started && is_up(*server);
            let server = record.in_sync.iter().copied().find(may_lead)?;
            Some(Command::TakeOver(TakeOver {
                module: record.name.clone(),
                epoch: record.epoch,
                server,
            }))
        }
    }
}
