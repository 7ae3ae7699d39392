//! What `copy/proof.rs` needs to know about the gaps when a resync without proof takes several sessions.

use std::path::Path;

use rustix::fs::Stat;

use super::{Custody, Foreign, Gap, UnixNs, now_past};

impl Foreign {
    /// The end of the gap in which this object was last changed.
    pub(in crate::copy) fn end_of_gap(&self, stat: &Stat) -> Option<UnixNs> {
        self.gap_of(stat.into()).map(|gap| gap.to)
    }
}

impl Custody {
    pub(in crate::copy) fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// The end of the first gap since the copies were equal, and the later gaps.
    pub(in crate::copy) fn split_first_gap(&self) -> (UnixNs, Foreign) {
        let mut later = self.past_gaps();
        let first = (!later.gaps.is_empty()).then(|| later.gaps.remove(0));
        (first.map_or(0, |gap| gap.to), later)
    }

    /// Makes the next [`Custody::keep_all`] also cover what replication has written since the last one.
    pub(in crate::copy) fn extend_to_now(&self) {
        let to = now_past();
        self.0.state.lock().record.gaps = vec![Gap {
            from: UnixNs::MIN,
            to,
        }];
    }
}
