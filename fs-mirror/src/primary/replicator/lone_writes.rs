//! Tells the node before this primary acknowledges a change that the peer lacks. After a split, that decides which copy wins (R22).

use std::sync::Arc;

use super::{ReplicationState, Replicator};
use crate::Epoch;
use crate::fs::shipping::{Completion, Ticket};

/// Called at most once in an epoch, from any thread. The change is not acknowledged until it returns.
pub type OnLoneWrite = Arc<dyn Fn(Epoch) + Send + Sync>;

#[derive(Default)]
pub(super) struct LoneWriteReporter {
    callback: Option<OnLoneWrite>,
    reported: Option<Epoch>,
}

/// Whether the peer has the changes of the application.
#[derive(Clone, Copy)]
pub(super) enum Replicated {
    /// The peer is in the in-sync set. It has every change once it has acknowledged this ticket; `None` before the first change.
    Through(Option<Ticket>),
    /// The peer is not in the in-sync set.
    No,
}

impl Replicated {
    pub(super) fn new(counts_peer: bool) -> Self {
        match counts_peer {
            true => Self::Through(None),
            false => Self::No,
        }
    }
}

impl<C: Completion> Replicator<C> {
    /// Sets the callback. Call this before the gate opens.
    pub fn on_lone_write(&self, callback: OnLoneWrite) {
        self.lone_writes.lock().callback = Some(callback);
    }

    pub(super) fn track_change(&self) {
        let mut state = self.shared.state.lock();
        if let Replicated::No = state.replicated {
            let epoch = state.epoch;
            drop(state);
            return self.report_lone_write(epoch);
        }
        let (session, seq) = (state.last_session, state.last_change);
        state.replicated = Replicated::Through(Some(match state.core.is_in_sync(session) {
            true => Ticket::Shipped { session, seq },
            false => Ticket::NotShipped,
        }));
    }

    /// Call this before the record takes effect, because dropping the peer acknowledges the changes that were waiting for it.
    pub(super) fn track_record(&self, epoch: Epoch, counts_peer: bool) {
        let mut state = self.shared.state.lock();
        let is_ahead = match state.replicated {
            Replicated::Through(_) if counts_peer => return,
            Replicated::Through(last) => last.is_some_and(|last| !state.has_peer_reached(last)),
            Replicated::No => false,
        };
        state.replicated = Replicated::new(counts_peer);
        drop(state);
        if is_ahead {
            self.report_lone_write(epoch);
        }
    }

    /// Holds the lock during the callback, so that concurrent changes wait for it too.
    fn report_lone_write(&self, epoch: Epoch) {
        let mut reporter = self.lone_writes.lock();
        if reporter.reported < Some(epoch) {
            reporter.reported = Some(epoch);
            if let Some(callback) = &reporter.callback {
                callback(epoch);
            }
        }
    }
}

impl<C> ReplicationState<C> {
    fn has_peer_reached(&self, ticket: Ticket) -> bool {
        match ticket {
            Ticket::Shipped { session, seq } => {
                session == self.last_session && self.window.is_acked_through(seq)
            }
            Ticket::NotShipped => false,
        }
    }
}
