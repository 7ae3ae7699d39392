//! Sets of fine marks, which stay precise beyond the limit of entries: their short runs are packed, and count as entries no more.
//!
//! The marks of the activity log are never packed. Every release must make the same set of one file.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{ENTRIES_MAX, EXTENT_BYTES, Mark, Marked, Marks, Part, joined, names_of};
use crate::journal::packed::{Packed, closed};

/// The memory for the packed runs of one set: about four million. With more, the nearest ones are joined.
const PACKED_BYTES_MAX: usize = 12 << 20;

/// A whole set. Stored.
#[derive(Default, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(in crate::journal) unpacked: Vec<Mark>,
    /// By the path of their file.
    pub(in crate::journal) packed: Vec<(Vec<u8>, Packed)>,
}

/// Stands for marked blocks that were left in the database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoredBlocks {
    /// The path in their keys. The file may have been renamed since.
    pub(in crate::journal) path: Vec<u8>,
    /// From the first block to the last.
    pub(in crate::journal) span: Range<u64>,
}

impl StoredBlocks {
    pub(in crate::journal) fn within(&self, bytes: Range<u64>) -> Option<Box<StoredBlocks>> {
        let span = self.span.start.max(bytes.start)..self.span.end.min(bytes.end);
        (!span.is_empty()).then(|| {
            Box::new(StoredBlocks {
                path: self.path.clone(),
                span,
            })
        })
    }
}

/// The marked bytes of one file.
#[derive(Default, Debug)]
pub(crate) struct FileMarks {
    pub(in crate::journal) loaded: Packed,
    pub(in crate::journal) stored: Option<Box<StoredBlocks>>,
}

impl FileMarks {
    pub(crate) fn is_empty(&self) -> bool {
        self.loaded.is_empty() && self.stored.is_none()
    }
}

impl Marks {
    /// Adds a mark, and makes room by packing. False when the set is known to cover it already.
    pub(crate) fn add_fine(&mut self, path: &[u8], part: &Part) -> bool {
        let is_new = self.insert(path, part);
        self.make_room();
        is_new
    }

    pub(crate) fn add_all_fine(&mut self, marks: &[Mark]) {
        for mark in marks {
            self.add_fine(&mark.path, &mark.part);
        }
    }

    pub(crate) fn add_listed(&mut self, listed: Listed) {
        self.add_all_fine(&listed.unpacked);
        for (path, runs) in listed.packed {
            self.add_packed(&path, &runs, None);
        }
        self.limit_packed(PACKED_BYTES_MAX);
    }

    /// The set as it is, without its [`StoredBlocks`].
    pub(crate) fn listed(&self) -> Listed {
        let mut packed = Vec::new();
        self.root.list_packed(&[], &mut packed);
        Listed {
            unpacked: self.list_unpacked(),
            packed,
        }
    }

    /// A set for the activity log that covers this one.
    pub(crate) fn unpacked(&self) -> Marks {
        let mut marks = Marks::default();
        marks.add_all(&self.list());
        marks
    }

    pub(crate) fn has_packed(&self) -> bool {
        self.packed_bytes() > 0
    }

    pub(crate) fn packed_bytes(&self) -> usize {
        self.root.sum(&|node: &Marked| node.packed.size())
    }

    /// Long runs stay as they are, so that a coarse mark does not swallow the fine ones within it (see [`Marked::bytes_within`]).
    pub(crate) fn pack(&mut self) {
        let mut freed = 0;
        self.root.change_each(&mut |node: &mut Marked| {
            let short = node.bytes.take_shorter_than(EXTENT_BYTES);
            freed += short.runs().count();
            node.packed.add(&short);
        });
        self.entries -= freed;
        self.limit_packed(PACKED_BYTES_MAX);
    }

    /// The widest gap between packed runs that must be closed, so that a list of them is no longer than one of other marks.
    pub(super) fn gap_for_list(&self) -> u64 {
        let fits = |gap: &u64| {
            let count = |node: &Marked| closed(node.packed.runs(), *gap).count();
            self.root.sum(&count) <= ENTRIES_MAX / 2
        };
        growing_gaps().find(fits).unwrap_or(u64::MAX)
    }

    fn make_room(&mut self) {
        if self.entries > ENTRIES_MAX {
            self.pack();
            if self.entries > ENTRIES_MAX / 4 * 3 {
                self.shrink();
            }
        }
    }

    /// `stored` is the span of further runs that stay in the database.
    pub(in crate::journal) fn add_packed(
        &mut self,
        path: &[u8],
        runs: &Packed,
        stored: Option<Range<u64>>,
    ) {
        // This applies the depth limit.
        self.insert(path, &Part::NAME);
        if self.covers(path, &Part::WHOLE) {
            return;
        }
        let mut node = &mut self.root;
        for name in names_of(path) {
            node = node.children.entry(name.into()).or_insert_with(|| {
                self.entries += 1;
                Marked::default()
            });
        }
        node.packed.add(runs);
        if let Some(span) = stored {
            node.stored = Some(Box::new(StoredBlocks {
                path: path.to_vec(),
                span,
            }));
        }
        self.make_room();
    }

    fn limit_packed(&mut self, bytes_max: usize) {
        for gap in growing_gaps() {
            if self.packed_bytes() <= bytes_max {
                return;
            }
            self.root.change_each(&mut |node: &mut Marked| {
                node.packed = closed(node.packed.runs(), gap).collect();
            });
        }
    }
}

/// Nothing, then a page, then twice as much each time.
fn growing_gaps() -> impl Iterator<Item = u64> {
    std::iter::once(0).chain((12..u64::BITS).map(|power| 1_u64 << power))
}

impl Marked {
    fn sum(&self, of: &dyn Fn(&Marked) -> usize) -> usize {
        let below = self.children.values().map(|child| child.sum(of));
        of(self) + below.sum::<usize>()
    }

    fn change_each(&mut self, change: &mut dyn FnMut(&mut Marked)) {
        change(self);
        for child in self.children.values_mut() {
            child.change_each(change);
        }
    }

    pub(in crate::journal) fn visit_stored(
        &self,
        path: &[u8],
        visit: &mut dyn FnMut(&[u8], &StoredBlocks),
    ) {
        if let Some(stored) = &self.stored {
            visit(path, stored);
        }
        for (name, child) in &self.children {
            child.visit_stored(&joined(path, name), visit);
        }
    }

    pub(in crate::journal) fn list_packed(&self, path: &[u8], packed: &mut Vec<(Vec<u8>, Packed)>) {
        if !self.packed.is_empty() {
            packed.push((path.to_vec(), self.packed.clone()));
        }
        for (name, child) in &self.children {
            child.list_packed(&joined(path, name), packed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_runs_that_outgrow_their_memory_are_joined_with_their_nearest() {
        const MIB: u64 = 1 << 20;
        let mut marks = Marks::default();
        for at in (0..1000).flat_map(|group| [group * MIB, group * MIB + 8192]) {
            marks.add_fine(b"f", &Part::Bytes(at..at + 4096));
        }
        marks.pack();
        marks.limit_packed(marks.packed_bytes() - 1);
        let runs = marks.into_tree().take_child(b"f").bytes_within(u64::MAX);
        let groups = (0..1000).map(|group| group * MIB..group * MIB + 3 * 4096);
        assert!(runs.ranges(None).eq(groups));
    }
}
