//! Lets servers that are shut down at about the same time stop together, so that neither outdates the other (R23).

use std::collections::BTreeMap;

use super::VoteKeeper;
use crate::liveness::{BootTime, Stance};
use crate::state::ServerId;

/// The daemons that have been asked to stop.
#[derive(Debug, Clone, Default)]
pub(super) struct Shutdowns {
    /// When this one was.
    pub(super) since: Option<BootTime>,
    peers: BTreeMap<ServerId, StoppingPeer>,
}

#[derive(Debug, Clone, Copy)]
struct StoppingPeer {
    heard_at: BootTime,
    has_stopped_modules: bool,
}

impl Shutdowns {
    pub(super) fn on_stance(&mut self, from: ServerId, theirs: &Stance, now: BootTime) {
        let peer = StoppingPeer {
            heard_at: now,
            has_stopped_modules: theirs.is_leaving,
        };
        match theirs.is_stopping {
            true => self.peers.insert(from, peer),
            false => self.peers.remove(&from),
        };
    }
}

impl VoteKeeper {
    /// Tells the other servers that this daemon has been asked to stop.
    pub fn begin_shutdown(&mut self, now: BootTime) {
        self.shutdowns.since.get_or_insert(now);
    }

    /// True while this server should keep its roles, because its peer may be about to stop too. Two power cuts within one lease outdate
    /// neither server, so two shutdowns get the same time.
    #[must_use]
    pub fn awaits_peer_shutdown(&self, now: BootTime) -> bool {
        let is_recent = |since| now.ns_since(since) < self.view.timing.lease_ns;
        self.shutdowns.since.is_some_and(is_recent) && self.stopping_peers(now).next().is_none()
    }

    /// The servers that are shutting down and still stopping their modules. They need the vote and the copies of this one until they are done.
    pub fn draining_peers(&self, now: BootTime) -> impl Iterator<Item = ServerId> {
        self.stopping_peers(now)
            .filter_map(|(id, peer)| (!peer.has_stopped_modules).then_some(*id))
    }

    fn stopping_peers(&self, now: BootTime) -> impl Iterator<Item = (&ServerId, &StoppingPeer)> {
        let peers = self.shutdowns.peers.iter();
        peers.filter(move |(_, peer)| now.ns_since(peer.heard_at) < self.profile.lease_ns)
    }
}
