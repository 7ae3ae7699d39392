//! How a resync reads the database: the marked names at once, and the blocks of large files as it reaches them.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::database::Database;
use super::marks::{FileMarks, Marks, StoredBlocks};
use super::packed::cut_at;
use super::rows::{Key, Kind, next_like};

/// So many ranges of each file are loaded with its name, so that small files need no query.
const LOADED_PER_FILE: usize = 16;
/// Further ranges that are loaded, for all files together. A secondary sends no more than these.
const LOADED_IN_ALL: usize = 100_000;

/// The batches that existed at one moment.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(super) database: Arc<Database>,
    pub(super) batches: Vec<u64>,
}

impl Snapshot {
    /// All marks. Ranges that are not loaded appear as [`StoredBlocks`].
    pub(super) fn outline(&self) -> io::Result<Marks> {
        let (mut marks, mut budget) = (Marks::default(), LOADED_IN_ALL);
        let mut rows = self.database.all_rows(&self.batches).peekable();
        while let Some(first) = rows.next().transpose()? {
            if first.kind != Kind::Blocks {
                for part in first.parts() {
                    marks.add_fine(&first.path, &part);
                }
                continue;
            }
            let more = std::iter::from_fn(|| next_like(&mut rows, &first));
            let mut ranges = std::iter::once(first.start..first.end).chain(more);
            let loaded = ranges
                .by_ref()
                .take(LOADED_PER_FILE + budget)
                .inspect(|_| budget = budget.saturating_sub(1))
                .collect();
            let span = ranges.reduce(|span, range| span.start..range.end);
            marks.add_packed(&first.path, &loaded, span);
        }
        Ok(marks)
    }

    /// If the database fails, the rest of the span counts as marked.
    fn blocks(&self, stored: &StoredBlocks) -> impl Iterator<Item = Range<u64>> + use<> {
        let key = |batch, end| {
            Key {
                path: &stored.path,
                kind: Kind::Blocks,
                end,
            }
            .encode(batch)
        };
        let keys = self
            .batches
            .iter()
            .map(|batch| key(*batch, stored.span.start)..[key(*batch, u64::MAX), vec![0]].concat());
        let ranges = self
            .database
            .rows(keys)
            .scan(stored.span.clone(), |rest, row| {
                let marked = row.map_or(rest.clone(), |row| row.start..row.end);
                let range = marked.start.max(rest.start)..marked.end.min(rest.end);
                let has_rest = rest.start < rest.end;
                rest.start = rest.start.max(range.end);
                has_rest.then_some(range)
            });
        ranges.filter(|range| !range.is_empty())
    }
}

impl FileMarks {
    /// The ranges to compare, in order. Without the snapshot, the whole span of the stored blocks counts as marked.
    pub(crate) fn ranges(
        &self,
        snapshot: Option<&Snapshot>,
    ) -> Box<dyn Iterator<Item = Range<u64>>> {
        let loaded = self.loaded.clone().into_iter();
        match (&self.stored, snapshot) {
            (None, _) => Box::new(loaded),
            (Some(stored), None) => Box::new(cut_at(loaded, std::iter::once(stored.span.clone()))),
            (Some(stored), Some(snapshot)) => Box::new(cut_at(loaded, snapshot.blocks(stored))),
        }
    }
}
