//! Keeps a pair serving while its link works in only one direction (R20).
//!
//! The server that takes the third vote must be able to serve every module, because the other one may never receive another log entry.

use super::{KeeperAction, Phase, VoteKeeper};
use crate::liveness::BootTime;
use crate::state::{Command, TiebreakerKind};

impl VoteKeeper {
    /// True when this server, as the leader, may append `command`, which it received at `arrived`.
    ///
    /// A drop or a takeover leaves only the proposer's copy in sync. Suppose that s1 proposes one and no longer receives the log. If s2
    /// took the third vote and committed it, s1 would never learn of that, and neither server could serve. So the command waits until
    /// its proposer holds the vote, or until a heartbeat that was sent after the command arrived has had a response. A broken link
    /// therefore cannot have caused the command. The other server's declarations wait in the same way.
    #[must_use]
    pub fn may_append(&self, command: &Command, arrived: BootTime) -> bool {
        let proposer = match command {
            Command::DropSecondary(drop) => drop.primary,
            Command::TakeOver(takeover) => takeover.server,
            // A server that cannot receive the log would repeat its declaration indefinitely.
            Command::Declare(declare) if declare.voter != self.me => declare.voter,
            _ => return true,
        };
        let has_third_voter = self.view.kind.is_some() && self.log.has_third_voter;
        let is_link_confirmed = self.contact.answered >= arrived && self.log.unconnected_ns == 0;
        !has_third_voter || is_link_confirmed || proposer == self.me && self.uses_vote()
    }

    /// Closes the heartbeat connections if they have outlived the ability to connect, as behind a firewall that rejects only new
    /// connections. Their grants would keep this server from taking the vote, although it cannot commit anything. It gives them up only if
    /// the store can replace them.
    pub(super) fn check_connections(&mut self, now: BootTime) -> Option<KeeperAction> {
        let limit_ns = self.profile.announce_after_ns();
        let is_stalled = self.log.unconnected_ns > limit_ns
            && self.granted_for_ns(now).is_some_and(|ns| ns > limit_ns);
        let can_take = self.view.kind == Some(TiebreakerKind::Store)
            && self.phase == Phase::Free
            && self.is_ready();
        (is_stalled && can_take).then(|| {
            self.contact.forget_grants();
            KeeperAction::Reconnect
        })
    }
}
