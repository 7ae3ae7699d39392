//! Takes their numbers away from files that nobody uses, so that the memory of a session does not grow with the tree. Such a file is
//! equal on both copies, and `binding` names it again at its next change.

use std::sync::atomic::Ordering;

use crate::fs::Fs;
use crate::fs::shipping::Completion;
use crate::stream::change::Change;

/// Files that may be parked before they are unbound.
const PARKED_MAX: usize = 20_000;

impl<C: Completion> Fs<C> {
    /// Call it when a session has begun.
    pub(crate) fn allow_unbinding(&self, session: u64) {
        if !self.needs_whole_listing.load(Ordering::Acquire) {
            self.unbinding_session.store(session, Ordering::Release);
        }
    }

    /// See [`super::descriptors::Volume::retained_max`]. The secondary is assumed to have the same limit.
    pub(crate) fn retained_max(&self) -> usize {
        self.inodes.retained_max()
    }

    /// Call it now and then, with no lock held.
    pub(crate) fn limit_bindings(&self) {
        if self.inodes.newly_parked() > PARKED_MAX.min(self.retained_max()) {
            self.unbind_parked();
        }
    }

    pub(crate) fn unbind_parked(&self) {
        let session = self.role().shipping.session();
        if self.unbinding_session.load(Ordering::Acquire) != session
            || !self.is_bound(self.inodes.root())
        {
            return;
        }
        if !self.binds_on_use(session) {
            let Some(_still) = self.journal.standing_still() else {
                return;
            };
            self.on_use_session.fetch_max(session, Ordering::AcqRel);
        }
        let namespace = self.lock_namespace();
        for file in self.inodes.take_parked_files(session) {
            self.role().shipping.ship(session, &Change::Unbind { file });
        }
        drop(namespace);
        self.role().shipping.flush();
    }
}
