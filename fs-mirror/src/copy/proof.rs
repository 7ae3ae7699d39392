//! R24: a resync destroys content only with proof that replication has superseded it.
//!
//! The proof has two halves. The target shows by change times that replication wrote an object (`custody.rs`). The source states that
//! every change of its own copy has passed the mount since both were last equal. A target that gets no such statement saves whatever
//! the resync would destroy. Neither half depends on the cluster state or on the command that led to the resync.

use std::io;
use std::ops::ControlFlow;

use rustix::fs::Stat;

use super::offline::OfflineChanges;
use super::{Copy, SealedError, sealed};

/// In the state directory of a target: the last [`Copy::origin`] of a source.
const ORIGIN: &str = "origin";
const MAGIC: &[u8; 8] = b"SKORIGI1";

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

    /// For a source without proof: a time since which its copy has changed only through the mount. It advances with each offline change.
    pub(crate) fn origin(&self) -> io::Result<i64> {
        let (mut origin, later) = self.custody.split_first_gap();
        if !self.custody.were_covered(&later) {
            let mut add = |stat: &Stat| {
                origin = origin.max(later.end_of_gap(stat).unwrap_or(origin));
                ControlFlow::Continue(())
            };
            let _: ControlFlow<()> = add(&rustix::fs::fstat(self.root())?);
            let _: ControlFlow<()> = self.walk(&[], |_, stat| add(stat))?;
        }
        Ok(origin)
    }

    /// The target's half without proof: every present object is saved before it changes. What an interrupted resync has written is
    /// exempt, unless the source has changed offline again. Durable on return.
    pub(crate) fn keep_unproven(&self, origin: Option<i64>) -> Result<(), SealedError> {
        let directory = self.custody.directory();
        let stored = sealed::read(directory, ORIGIN, MAGIC).ok().flatten();
        let known = stored
            .and_then(|it| Some(i64::from_le_bytes(it.try_into().ok()?)))
            .filter(|_| self.is_new());
        if known.is_some_and(|known| origin.is_none_or(|it| it > known)) {
            self.custody.extend_to_now();
        }
        self.custody.keep_all()?;
        match origin.filter(|_| origin != known) {
            Some(origin) => sealed::replace(directory, ORIGIN, MAGIC, &origin.to_le_bytes()),
            None => Ok(()),
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestCopy;

    #[test]
    fn the_sample_of_an_origin_exempts_later_files_until_it_advances() {
        let test = TestCopy::new();
        let copy = &test.copy;
        copy.begin_use(false);
        sealed::replace(
            copy.custody.directory(),
            "origin",
            b"SKORIGI1",
            &[7, 0, 0, 0, 0, 0, 0, 0],
        )
        .unwrap();
        std::fs::write(test.path().join("replicated"), "").unwrap();
        for (origin, kept) in [(7, 0), (8, 1)] {
            copy.keep_unproven(Some(origin)).unwrap();
            assert_eq!(copy.aside().foreign().unwrap().files, kept);
        }
    }
}
