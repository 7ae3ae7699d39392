//! A resume point is a checkpoint during a resync. It replaces the marks of both servers by what the resync has not done yet.

use std::collections::{BTreeSet, HashMap};
use std::io;

use super::file::DatabaseRef;
use super::marks::{FileMarks, Listed, Mark, Marked, Part, StoredBlocks};
use super::rows::Kind;
use super::{Generation, Journal, Snapshot};

/// A resync that has listed more hard-linked files gets no further resume points.
const LINKED_FILES_MAX: usize = 20_000;

/// The inode numbers of the hard-linked files that the current resync has listed on this server.
///
/// They stay marked until it is complete. A later session that saw only some names of such a file would separate them, or overwrite
/// one file through the name of another.
#[derive(Default, Debug)]
pub(crate) struct LinkedFiles(BTreeSet<u64>);

impl LinkedFiles {
    pub(crate) fn insert(&mut self, inode: u64) {
        if self.0.len() <= LINKED_FILES_MAX {
            self.0.insert(inode);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// `None` if there are too many.
    pub(crate) fn marks(&self) -> Option<Vec<Mark>> {
        let mark = |inode: &u64| Mark {
            path: Vec::new(),
            part: Part::Inode(*inode),
        };
        (self.0.len() <= LINKED_FILES_MAX).then(|| self.0.iter().map(mark).collect())
    }
}

/// What a resync has not done yet, by current paths. Pure.
#[derive(Default, Debug)]
pub(crate) struct Remainder {
    marks: Listed,
    /// The offset from which the stored blocks of each path are still needed.
    stored: HashMap<Vec<u8>, u64>,
}

impl Remainder {
    pub(crate) fn add_marks(&mut self, marks: Vec<Mark>) {
        self.marks.unpacked.extend(marks);
    }

    /// A directory that has not been listed.
    pub(crate) fn add_directory(&mut self, path: &[u8], marked: &Marked) {
        marked.list(path, None, &mut self.marks.unpacked);
        marked.list_packed(path, &mut self.marks.packed);
        marked.visit_stored(path, &mut |path, stored| self.add_stored(path, stored));
    }

    /// A file that is equal below the offset `from`. One without a known path still needs its stored blocks for this resync.
    pub(crate) fn add_file(&mut self, path: Option<Vec<u8>>, marks: &FileMarks, from: u64) {
        if let Some(stored) = marks
            .stored
            .as_ref()
            .and_then(|it| it.within(from..u64::MAX))
        {
            self.add_stored(path.as_ref().unwrap_or(&stored.path), &stored);
        }
        let rest = marks
            .loaded
            .runs()
            .map(|range| range.start.max(from)..range.end);
        self.marks
            .packed
            .extend(path.map(|path| (path, rest.collect())));
    }

    fn add_stored(&mut self, path: &[u8], stored: &StoredBlocks) {
        self.stored.insert(stored.path.clone(), stored.span.start);
        if path != stored.path {
            self.marks.unpacked.push(Mark {
                path: path.to_vec(),
                part: Part::Bytes(stored.span.clone()),
            });
        }
    }
}

impl Journal {
    /// Stores the remainder, and calls `agree`, which announces and completes the checkpoint. Only then deletes the older records.
    /// `snapshot` is what the resync reads.
    pub(crate) fn store_resume_point(
        &self,
        generation: Generation,
        remainder: Remainder,
        snapshot: Option<&Snapshot>,
        agree: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let mut saving = self.saving.lock();
        let (batch, version) = self.write_batch(&mut saving, remainder.marks)?;
        {
            let _file = self.file.lock();
            let mut state = self.state.lock();
            // The marks of format 2 count until the checkpoint is complete, so a save must migrate them first.
            let is_sealed = matches!(state.heading.database, Some(DatabaseRef::Sealed(_)));
            let has_lost_blocks = snapshot.is_some_and(|it| it.database.id != version.id);
            if !state.is_at(generation) || state.has_saved_recent || is_sealed || has_lost_blocks {
                return Ok(());
            }
            (state.heading.database, state.has_saved_recent) =
                (Some(DatabaseRef::Tree(version)), true);
        }
        let Some(database) = saving.as_ref().filter(|_| agree()) else {
            return Ok(());
        };
        database.retain(1..batch, |batch, key| {
            key.kind == Kind::Blocks
                && snapshot.is_some_and(|it| it.batches.contains(&batch))
                && remainder
                    .stored
                    .get(key.path)
                    .is_some_and(|from| key.end > *from)
        })?;
        database.sync().map(drop)
    }
}
