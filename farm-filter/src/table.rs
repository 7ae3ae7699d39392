//! Who owns which bucket now, and what follows from it for one server.

use crate::{BUCKETS, BucketSet, Mac, Slot};

/// The buckets of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupTable {
    /// Who takes new connections. `None` while a bucket moves.
    pub owners: [Option<Slot>; BUCKETS],
    /// Live servers, this one included, that may hold TCP connections in buckets they do not own.
    pub stragglers: Vec<(Slot, BucketSet)>,
}

/// The state of a farm. By default nobody owns anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Nobody owns the buckets of a group that is missing.
    pub groups: Vec<GroupTable>,
    /// The real MACs of the servers, for directed delivery.
    pub macs: Vec<(Slot, Mac)>,
}

/// One bucket as one server sees it: `union bucket` in `bpf/layout.h`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BucketView {
    pub(crate) is_own: bool,
    pub(crate) is_straggler: bool,
    pub(crate) owner: Option<Slot>,
    pub(crate) first_straggler: Option<Slot>,
    pub(crate) next_straggler: Option<Slot>,
}

impl Default for GroupTable {
    fn default() -> GroupTable {
        GroupTable {
            owners: [None; BUCKETS],
            stragglers: Vec::new(),
        }
    }
}

impl GroupTable {
    pub(crate) fn view(&self, bucket: usize, here: Slot) -> BucketView {
        let owner = self.owners[bucket];
        let stragglers = self
            .stragglers
            .iter()
            .filter(|(slot, buckets)| Some(*slot) != owner && buckets.contains(bucket))
            .map(|(slot, _buckets)| *slot);
        BucketView {
            is_own: owner == Some(here),
            is_straggler: stragglers.clone().any(|slot| slot == here),
            owner,
            first_straggler: stragglers.clone().filter(|slot| *slot != here).min(),
            next_straggler: stragglers.filter(|slot| *slot > here).min(),
        }
    }
}
