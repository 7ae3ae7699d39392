//! Keeps the gate of a primary in step with its right to serve.
//!
//! The gate closes by itself when its time is up, whatever this task does. So a frozen or starved daemon serves nothing.

use std::sync::Arc;

use consensus::liveness::BootTime;
use consensus::state::{Epoch, ModuleName, ServerId};
use consensus::{Consensus, Lease};
use fs_mirror::Gate;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::freezer::Freezer;
use super::pending_add::PendingAdd;
use crate::core::mirror::right::{DaemonFacts, Right};
use crate::membership::lease_watch::LeaseWatch;

/// Opens and closes the gate of one primary.
pub(crate) struct LeaseGate {
    /// Where records are applied.
    pub consensus: Consensus,
    /// Tells of each renewal of the lease.
    pub lease_watch: LeaseWatch,
    /// The module.
    pub module: ModuleName,
    /// This server.
    pub me: ServerId,
    /// True once this daemon's start has been applied. The only whole copy may lead before that, so this can change during a tenure.
    pub start_is_applied: watch::Receiver<bool>,
    /// True when this server must not take part in the cluster any more.
    pub is_excluded: watch::Receiver<bool>,
    /// The note of a proposed addition.
    pub addition: Arc<PendingAdd>,
    /// The gate that it opens and closes.
    pub gate: Arc<Gate>,
    /// Somebody else than the task has set the gate, so the task looks when it closes now.
    pub adjusted: Notify,
    /// The end of the lease as it was last read. Held from reading to setting: two callers must not set the gate in the wrong order.
    pub adjusting: Mutex<u64>,
}

impl LeaseGate {
    /// Follows lease and records until the task is ended; then the gate runs out by itself or is fenced. The application is frozen while
    /// the gate is closed.
    pub(crate) async fn run(self: Arc<Self>, mut freezer: Freezer) {
        let lease = self.consensus.lease();
        let mut lease_changed = lease.changed();
        let mut applied = self.consensus.watch();
        let mut start_is_applied = self.start_is_applied.clone();
        let mut is_excluded = self.is_excluded.clone();
        let (lease_gate, renewed) = (Arc::clone(&self), lease.clone());
        let _renewals = self
            .lease_watch
            .subscribe(move || lease_gate.on_renewal(&renewed));
        loop {
            self.adjust(&lease);
            let is_open = self.gate.is_open();
            freezer.follow(is_open).await;
            let ended = tokio::select! {
                changed = lease_changed.changed(), if !is_open || freezer.is_frozen() => changed.is_err(),
                changed = applied.changed() => changed.is_err(),
                changed = start_is_applied.changed() => changed.is_err(),
                changed = is_excluded.changed() => changed.is_err(),
                () = self.adjusted.notified() => false,
                () = freezer.is_due(&self.gate) => false,
            };
            if ended {
                return;
            }
        }
    }

    /// The facts about this server that the record does not contain.
    pub(crate) fn standing(&self) -> DaemonFacts {
        self.standing_with(self.addition.epoch())
    }

    fn standing_with(&self, addition_open: Option<Epoch>) -> DaemonFacts {
        DaemonFacts {
            me: self.me,
            is_fresh: *self.start_is_applied.borrow(),
            addition_open,
            is_out: *self.is_excluded.borrow(),
        }
    }

    /// Sets the gate as the right allows now. The peer sync calls this before it proposes an addition, too, so that no write is
    /// acknowledged under the former right after that.
    pub(super) fn adjust(&self, lease: &Lease) {
        let mut known = self.adjusting.lock();
        self.set_gate(lease, &mut known, || Some(self.addition.epoch()));
    }

    /// As `adjust`, but leaves the work to the task when it would have to wait, because a disk must not hold up the gates of other modules.
    fn on_renewal(&self, lease: &Lease) {
        match self.adjusting.try_lock() {
            Some(mut known) => self.set_gate(lease, &mut known, || self.addition.try_epoch()),
            None => self.adjusted.notify_one(),
        }
    }

    fn set_gate(
        &self,
        lease: &Lease,
        known: &mut u64,
        addition: impl FnOnce() -> Option<Option<Epoch>>,
    ) {
        // The lease is read first: an older lease on a newer record is harmless, a newer lease on an older record is not.
        let BootTime(until) = lease.valid_until();
        let state = self.consensus.state();
        let Some(standing) = addition().map(|open| self.standing_with(open)) else {
            return self.adjusted.notify_one();
        };
        let right = state
            .modules
            .get(&self.module)
            .map_or(Right::None, |record| standing.right(record));
        match right {
            Right::None => self.gate.close(),
            Right::Forever => self.gate.set_forever(),
            Right::WhileLeased => self.gate.set_until(until),
        }
        if until < std::mem::replace(known, until) {
            // The task sleeps until the former end, and must freeze the application sooner.
            self.adjusted.notify_one();
        }
    }
}
