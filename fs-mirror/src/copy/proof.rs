//! R24: a resync destroys content only with proof that replication has superseded it.
//!
//! The proof has two halves. The target shows by change times that replication wrote an object (`custody.rs`). The source states that
//! every change of its own copy has passed the mount since both were last equal. A target that gets no such statement saves whatever
//! the resync would destroy. Neither half depends on the cluster state or on the command that led to the resync.

use std::io;

use super::Copy;
use super::offline::OfflineChanges;

impl Copy {
    /// The source's half. `examined` is the result of [`Copy::examine`] for this resync.
    pub(crate) fn supersedes_peer(&self, examined: OfflineChanges) -> io::Result<bool> {
        if examined != OfflineChanges::None {
            self.custody.withdraw_proof();
        }
        if self.is_new() || self.custody.is_by_hand() {
            return Ok(false);
        }
        // Without a journal, the examination has not searched the tree.
        Ok(self.journal.generation().is_some() || !self.aside.is_changed_by_hand(false)?)
    }

    /// True if this directory is not known to descend from one that was equal to the other copy.
    pub fn is_new(&self) -> bool {
        self.custody.is_new()
    }
}

impl super::Custody {
    /// Records durably that this copy has a change that did not pass the mount. A new copy has no proof anyway.
    pub(crate) fn withdraw_proof(&self) {
        if !self.is_new() && !self.is_by_hand() {
            self.note_by_hand();
        }
    }
}
