//! Protects leases and declarations while the voters change (R7; `docs/internals/roles.md`).

use std::collections::BTreeSet;

use super::super::ClusterState;
use super::super::command::{Accepted, SettleVoters};
use super::super::ids::ServerId;
use super::super::members::{FORMER_VOTERS_MAX, FormerVoters};
use super::super::rejection::Rejection;
use super::EntryContext;

impl ClusterState {
    /// Checks that there is room for one more change of the voters.
    pub(super) fn check_voters_may_change(&self) -> Result<(), Rejection> {
        if self.former_voters.len() < FORMER_VOTERS_MAX {
            Ok(())
        } else {
            Err(Rejection::VotersChanging)
        }
    }

    /// Call this after a member has joined or left, with the voters `before`.
    ///
    /// A server that has not applied this entry may hold a lease from the former voters. As long as one may, they keep their say. A voter
    /// that has applied this entry grants nothing to a server that has not.
    pub(super) fn on_voters_changed(
        &mut self,
        entry: EntryContext<'_>,
        before: BTreeSet<ServerId>,
    ) {
        // Without a module no server has a role that a lease protects.
        if before == self.voters() || before.is_empty() || self.outlines().next().is_none() {
            return;
        }
        self.former_voters.push(FormerVoters {
            voters: before,
            replaced_at: entry.index,
        });
        for server in self.members.keys() {
            self.role_change_index.insert(*server, entry.index);
        }
    }

    pub(super) fn settle_voters(
        &mut self,
        entry: EntryContext<'_>,
        command: &SettleVoters,
    ) -> Accepted {
        let &SettleVoters { replaced_at } = command;
        let before = self.former_voters.len();
        self.former_voters
            .retain(|former| former.replaced_at > replaced_at);
        if self.former_voters.len() == before {
            return Accepted::Unchanged;
        }
        self.conclude(entry, None);
        Accepted::Done
    }
}
