//! The dirty-block journal on disk: a sled tree below `dirty-blocks` in the state directory of the copy.
//!
//! Each save appends a batch under a new key prefix, so sled rewrites no old pages. Batches of similar size are merged later. Surplus
//! marks are harmless, and records are synced before those that they replace are deleted, so a crash may come at any point.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::{IsolatedTree, Record, TreeVersion, Updates};

use super::renames::Missed;
use super::rows::{self, Key, Rows};
use super::snapshot::Snapshot;

pub(super) const DIRECTORY_NAME: &str = "dirty-blocks";
/// Space that stays free for the Raft log, which shares the disk.
const SPARE_BYTES: u64 = 16 << 20;
/// sled writes a record several times.
const SPACE_PER_BYTE: u64 = 12;
const UPDATE_BYTES_MAX: usize = 32 << 10;
/// The prefix of the renames, which are keyed by their index.
const RENAMES: u64 = 0;
const MERGED_BATCHES_MIN: usize = 4;
/// About 100,000 scattered blocks.
const SMALL_BYTES_MAX: usize = 256 << 10;

/// An open database. Only the holder of `Journal::saving` writes to it.
#[derive(Debug)]
pub(super) struct Database {
    pub(super) id: u64,
    state_dir: PathBuf,
    /// The tree, and its version at the last sync.
    tree: Mutex<(IsolatedTree, TreeVersion)>,
    /// The size of each batch in bytes, by its number.
    batches: Mutex<BTreeMap<u64, usize>>,
    /// Their batches are not merged.
    snapshots: Mutex<Vec<Weak<Snapshot>>>,
}

impl Database {
    pub(super) fn create(state_dir: &Path) -> io::Result<Arc<Database>> {
        check_space(state_dir, 0)?;
        match fs::DirBuilder::new()
            .mode(0o700)
            .create(state_dir.join(DIRECTORY_NAME))
        {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => Database::open(
                state_dir,
                TreeVersion {
                    id: rand::random(),
                    sequence: 0,
                },
            ),
        }
    }

    pub(super) fn open(state_dir: &Path, synced: TreeVersion) -> io::Result<Arc<Database>> {
        let tree = IsolatedTree::open(&path_of(state_dir, synced.id), synced)?;
        let database = Arc::new(Database {
            id: synced.id,
            state_dir: state_dir.to_owned(),
            tree: Mutex::new((tree, synced)),
            batches: Mutex::default(),
            snapshots: Mutex::default(),
        });
        database.retain(RENAMES + 1..u64::MAX, |_, _| true)?;
        Ok(database)
    }

    /// Restarts a process that has exited. That may roll back unsynced updates, so it is done only between operations.
    pub(super) fn reconnect(&self) -> io::Result<()> {
        let (tree, synced) = &mut *self.tree.lock();
        if !tree.is_running() {
            *tree = IsolatedTree::open(&path_of(&self.state_dir, self.id), *synced)?;
        }
        Ok(())
    }

    /// Each start of the process verifies all records, and sled overwrites all its free segments.
    pub(super) fn is_cheap_to_open(&self) -> bool {
        self.batches.lock().values().sum::<usize>() <= SMALL_BYTES_MAX
    }

    pub(super) fn sync(&self) -> io::Result<TreeVersion> {
        let (tree, synced) = &mut *self.tree.lock();
        *synced = tree.sync()?;
        Ok(*synced)
    }

    /// Writes a new batch, and returns its number.
    pub(super) fn append(&self, rows: Rows<'_>) -> io::Result<u64> {
        let batch = self.batches.lock().keys().next_back().unwrap_or(&RENAMES) + 1;
        // A batch that fails halfway keeps its number.
        self.batches.lock().insert(batch, 0);
        self.update(rows::into_records(batch, rows).map(|record| {
            let (key, value) = record?;
            *self.batches.lock().entry(batch).or_default() += key.len() + value.len();
            Ok((key, Some(value)))
        }))?;
        Ok(batch)
    }

    /// Deletes the other records of these batches.
    pub(super) fn retain(
        self: &Arc<Self>,
        batches: Range<u64>,
        is_kept: impl Fn(u64, Key<'_>) -> bool,
    ) -> io::Result<()> {
        let mut kept = BTreeMap::new();
        let mut judge = |(key, value): Record| {
            let (batch, decoded) = Key::decode(&key)?;
            if !is_kept(batch, decoded) {
                return Ok(Some((key, None)));
            }
            *kept.entry(batch).or_default() += key.len() + value.len();
            Ok(None)
        };
        self.update(
            self.scan(keys_of(batches.clone()))
                .filter_map(|record| record.and_then(&mut judge).transpose()),
        )?;
        let mut sizes = self.batches.lock();
        sizes.retain(|batch, _| !batches.contains(batch));
        sizes.append(&mut kept);
        Ok(())
    }

    /// Merges the newest batches if they are of similar size, so that repeated marks take no space.
    pub(super) fn compact(self: &Arc<Self>) -> io::Result<()> {
        let snapshots: Vec<_> = self
            .snapshots
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let pinned = snapshots.iter().filter_map(|it| it.batches.last()).max();
        let (mut merged, mut bytes) = (Vec::new(), 0);
        for (batch, size) in self.batches.lock().iter().rev() {
            if Some(batch) <= pinned || (!merged.is_empty() && *size > 2 * bytes) {
                break;
            }
            merged.insert(0, *batch);
            bytes += size;
        }
        if merged.len() < MERGED_BATCHES_MIN {
            return Ok(());
        }
        check_space(&self.state_dir, bytes as u64)?;
        let batch = self.append(self.all_rows(&merged))?;
        self.sync()?;
        self.retain(merged[0]..batch, |_, _| false)?;
        self.sync().map(drop)
    }

    pub(super) fn snapshot(self: &Arc<Self>) -> Arc<Snapshot> {
        let batches = self.batches.lock().keys().copied().collect();
        let snapshot = Arc::new(Snapshot {
            database: Arc::clone(self),
            batches,
        });
        let mut snapshots = self.snapshots.lock();
        snapshots.retain(|it| it.strong_count() > 0);
        snapshots.push(Arc::downgrade(&snapshot));
        snapshot
    }

    pub(super) fn all_rows(self: &Arc<Self>, batches: &[u64]) -> Rows<'static> {
        self.rows(batches.iter().map(|batch| keys_of(*batch..batch + 1)))
    }

    /// Merges key ranges that each lie within one batch. Nothing is read before the first row is asked for.
    pub(super) fn rows(
        self: &Arc<Self>,
        ranges: impl Iterator<Item = Range<Vec<u8>>>,
    ) -> Rows<'static> {
        rows::merge(
            ranges
                .map(|keys| Box::new(self.scan(keys).flat_map(rows::of_record)) as Rows<'static>)
                .collect(),
        )
    }

    pub(super) fn renames(self: &Arc<Self>) -> io::Result<Vec<Missed>> {
        let records = self.scan(keys_of(RENAMES..RENAMES + 1));
        records
            .map(|record| postcard::from_bytes(&record?.1).map_err(io::Error::other))
            .collect()
    }

    /// Writes only those that have changed.
    pub(super) fn set_renames(self: &Arc<Self>, renames: &[Missed]) -> io::Result<()> {
        let stored = self.renames()?;
        let changed = (0..stored.len().max(renames.len()))
            .filter(|index| stored.get(*index) != renames.get(*index));
        self.update(changed.map(|index| {
            let value = renames
                .get(index)
                .map(postcard::to_stdvec)
                .transpose()
                .map_err(io::Error::other)?;
            Ok((
                [RENAMES, index as u64].map(u64::to_be_bytes).concat(),
                value,
            ))
        }))
    }

    fn scan(
        self: &Arc<Self>,
        keys: Range<Vec<u8>>,
    ) -> impl Iterator<Item = io::Result<Record>> + use<> {
        let (database, mut rest) = (Arc::clone(self), Some(keys));
        let pages = std::iter::from_fn(move || {
            let keys = rest.take()?;
            Some(match database.tree.lock().0.scan(keys.clone()) {
                Ok((records, has_more)) => {
                    rest = records
                        .last()
                        .filter(|_| has_more)
                        .map(|(last, _)| [last, &[0][..]].concat()..keys.end);
                    records.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }

    fn update(
        &self,
        updates: impl Iterator<Item = io::Result<(Vec<u8>, Option<Vec<u8>>)>>,
    ) -> io::Result<()> {
        let mut updates = updates.peekable();
        while updates.peek().is_some() {
            let (mut some, mut bytes) = (Updates::new(), 0);
            while bytes < UPDATE_BYTES_MAX
                && let Some((key, value)) = updates.next().transpose()?
            {
                bytes += key.len() + value.as_ref().map_or(0, Vec::len);
                some.insert(key, value);
            }
            check_space(&self.state_dir, bytes as u64)?;
            self.tree.lock().0.update(some)?;
        }
        Ok(())
    }
}

fn keys_of(batches: Range<u64>) -> Range<Vec<u8>> {
    batches.start.to_be_bytes().to_vec()..batches.end.to_be_bytes().to_vec()
}

/// Removes all databases but one, and the scratch directories. What is left does no harm, and goes the next time.
pub(super) fn remove_all_but(state_dir: &Path, kept: Option<u64>) {
    let directory = state_dir.join(DIRECTORY_NAME);
    let Some(kept) = kept.map(|kept| path_of(state_dir, kept)) else {
        let _ = fs::remove_dir_all(directory);
        return;
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for other in entries.map(|entry| entry.path()) {
        if other != kept {
            let _ = fs::remove_dir_all(other);
        }
    }
}

pub(super) fn path_of(state_dir: &Path, id: u64) -> PathBuf {
    state_dir.join(DIRECTORY_NAME).join(format!("{id:016x}"))
}

pub(super) fn check_space(state_dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(state_dir)?;
    let needed = bytes.saturating_mul(SPACE_PER_BYTE);
    // A file system without a limit has no blocks.
    if disk.f_blocks > 0
        && disk.f_bavail.saturating_mul(disk.f_frsize) < needed.saturating_add(SPARE_BYTES)
    {
        let message = format!("the disk of {} is nearly full", state_dir.display());
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
