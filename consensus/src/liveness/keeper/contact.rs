//! What a server of a pair hears of the other.

use crate::liveness::{BootTime, Stance};
use crate::state::Incarnation;

/// The signs of life of the other server.
#[derive(Debug, Clone, Default)]
pub(super) struct Contact {
    /// Silence counts from here at the earliest: the start of this daemon, or the end of a freeze.
    pub(super) since: BootTime,
    heard_at: BootTime,
    /// When the newest heartbeat that it has answered was sent.
    pub(super) answered: BootTime,
    pub(super) granted_at: Option<BootTime>,
    /// Its grants have come without a gap since then.
    granted_since: Option<BootTime>,
    run: Incarnation,
    /// That run has said that it ends.
    pub(super) has_left: bool,
    /// It has said that it holds the vote, or has asked for it.
    pub(super) wants_vote: bool,
    /// It had no claim when it was last heard, and this server has all that it had applied. Only an armed run may use a switch or a router,
    /// which remember nothing.
    pub(super) is_armed: bool,
}

impl Contact {
    /// Takes any message, however old.
    pub(super) fn on_stance(&mut self, theirs: &Stance, now: BootTime) {
        if theirs.run < self.run {
            return;
        }
        self.has_left = theirs.is_leaving || self.has_left && theirs.run == self.run;
        self.run = theirs.run;
        self.heard_at = now;
        self.wants_vote = theirs.wants_vote;
        self.is_armed &= theirs.claim.is_none() && !theirs.wants_vote;
    }

    /// Takes a fresh answer with a grant. `gap_ns` is the longest time between two grants that is no gap.
    pub(super) fn on_grant(&mut self, theirs: &Stance, applied: u64, gap_ns: u64, now: BootTime) {
        if theirs.run < self.run {
            return;
        }
        self.is_armed |= theirs.claim.is_none() && !theirs.wants_vote && applied >= theirs.applied;
        if self.granted_for_ns(gap_ns, now).is_none() {
            self.granted_since = Some(now);
        }
        self.granted_at = Some(now);
    }

    /// For how long the grants have come; `None` in a gap.
    pub(super) fn granted_for_ns(&self, gap_ns: u64, now: BootTime) -> Option<u64> {
        let is_fresh = self.granted_at.is_some_and(|at| now.ns_since(at) <= gap_ns);
        let since = self.granted_since.filter(|_| is_fresh && !self.has_left)?;
        Some(now.ns_since(since))
    }

    /// Counts the time of the grants anew.
    pub(super) fn forget_grants(&mut self) {
        self.granted_since = None;
    }

    pub(super) fn unheard_ns(&self, now: BootTime) -> u64 {
        now.ns_since(self.heard_at.max(self.since))
    }

    pub(super) fn ungranted_ns(&self, now: BootTime) -> u64 {
        now.ns_since(self.granted_at.unwrap_or_default().max(self.since))
    }
}
