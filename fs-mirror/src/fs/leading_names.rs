//! With `cache="writebehind"`, a sync covers the names that lead to its object. It syncs each directory on the way in which that name is
//! fresh, on both copies and within the same round trip. An object remembers the outcome, so its next sync does not look again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::fs::fresh_names::FreshNames;
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Errno, Fs};
use crate::stream::change::Change;

/// What the file system knows of the names that a disk may lack.
#[derive(Debug, Default)]
pub(super) struct LeadingNames {
    /// Taken after the namespace lock and the order locks.
    pub(super) fresh: Mutex<FreshNames>,
    /// Each move of a directory may change the way to any object.
    moved_directories: AtomicU64,
    /// Counts the finished requests that may have changed any directory.
    changes: AtomicU64,
    /// The last directory that was synced for a name in it, with `changes` before that sync.
    last_synced: Mutex<Option<(NodeId, u64, Ticket)>>,
}

impl LeadingNames {
    pub(super) fn count_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }
}

/// What an object knows of the way to it.
#[derive(Debug, Default)]
pub(super) struct Way {
    /// Grows whenever the object gets a name, or is found under a further one.
    changes: AtomicU64,
    /// Our disk has the way of this version. The secondary's has it when it has acknowledged the tickets.
    synced: Mutex<Option<(u64, Vec<Ticket>)>>,
}

impl Way {
    pub(super) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }
}

/// Syncs of directories that are shipped, and still to be made here.
#[derive(Debug)]
pub(super) struct WaySync {
    version: u64,
    /// They cover the names up to this number.
    count: u64,
    changes: u64,
    directories: Vec<(Arc<Inode>, Ticket)>,
}

impl<C: Completion> Fs<C> {
    /// `inode` has got a name in `parent`. With the namespace lock held, here and in the next two.
    pub(super) fn note_fresh_name(&self, parent: &Inode, inode: &Inode) {
        if self.cache().is_write_behind() {
            self.leading.fresh.lock().note(parent.node, inode.node);
            inode.way.note_change();
        }
    }

    pub(super) fn note_moved_directory(&self) {
        let moved = &self.leading.moved_directories;
        moved.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn note_removed_directory(&self, directory: &Inode) {
        self.leading.fresh.lock().remove(directory.node);
    }

    /// The number of the last name. Every name up to it is made and shipped.
    pub(super) fn name_count(&self) -> u64 {
        self.leading.fresh.lock().count()
    }

    /// Our disk has the names of `directory` up to number `count`, and the secondary was asked for them with `ticket`.
    pub(super) fn note_synced_names(&self, directory: &Inode, count: u64, ticket: Ticket) {
        let mut fresh = self.leading.fresh.lock();
        fresh.settle(directory.node, |earlier| self.is_done(earlier));
        fresh.note_synced(directory.node, count, ticket);
    }

    /// Ships the syncs that the way to `inode` needs, without sending them. `None`: nothing is to be done. With no lock held.
    pub(super) fn ship_way(&self, inode: &Inode) -> Option<WaySync> {
        if !self.cache().is_write_behind() || self.is_way_synced(inode) {
            return None;
        }
        let _namespace = self.lock_namespace();
        let (version, count) = (self.version_of_way(inode), self.name_count());
        let changes = self.leading.changes.load(Ordering::Acquire);
        let session = self.role().shipping.session();
        let mut directories = Vec::new();
        for node in self.directories_to_sync(inode) {
            // The kernel knows every directory above a name that is open.
            let known = self.inodes.get(node);
            let Some(directory) = known.filter(|known| self.inodes.pin(known)) else {
                continue;
            };
            if self.binds_on_use(session) {
                self.bind_locked(&directory, session);
            }
            let ticket = {
                let _order = directory.order.lock();
                let data_only = false;
                self.ship_for(&directory, |file| Change::Sync { file, data_only })
            };
            self.release_node(node, 1);
            directories.push((directory, ticket));
        }
        Some(WaySync {
            version,
            count,
            changes,
            directories,
        })
    }

    /// Makes those syncs here. Returns the tickets that the answer must wait for.
    pub(super) fn sync_way(
        &self,
        inode: &Inode,
        way: Option<WaySync>,
    ) -> Result<Vec<Ticket>, Errno> {
        let Some(way) = way else {
            return Ok(Vec::new());
        };
        let mut tickets = Vec::new();
        for (directory, ticket) in way.directories {
            match self.on_disk("opendir", || self.open_stream(&directory)) {
                Ok(stream) => self.flush_local(&directory, stream.directory(), false)?,
                Err(_) if directory.is_gone() => continue,
                Err(errno) => return Err(errno),
            }
            self.note_synced_names(&directory, way.count, ticket);
            *self.leading.last_synced.lock() = Some((directory.node, way.changes, ticket));
            tickets.push(ticket);
        }
        *inode.way.synced.lock() = Some((way.version, tickets.clone()));
        Ok(tickets)
    }

    /// The ticket of a finished sync that makes another one of `directory` redundant. Programs often sync a new file and then its directory.
    pub(super) fn covering_sync(&self, directory: &Inode, way: Option<&WaySync>) -> Option<Ticket> {
        let (node, changes, ticket) = (*self.leading.last_synced.lock())?;
        let is_covered = node == directory.node
            && changes == self.leading.changes.load(Ordering::Acquire)
            && way.is_none_or(|way| way.directories.is_empty())
            && self.is_done(ticket);
        is_covered.then_some(ticket)
    }

    /// Both counts only grow, so the sum changes whenever one does.
    fn version_of_way(&self, inode: &Inode) -> u64 {
        self.leading.moved_directories.load(Ordering::Acquire)
            + inode.way.changes.load(Ordering::Acquire)
    }

    fn is_way_synced(&self, inode: &Inode) -> bool {
        let mut synced = inode.way.synced.lock();
        synced.as_mut().is_some_and(|(version, tickets)| {
            tickets.retain(|ticket| !self.is_done(*ticket));
            tickets.is_empty() && *version == self.version_of_way(inode)
        })
    }

    /// A sync that was not shipped is made up for by the barrier that ends the resync.
    fn is_done(&self, sync: Ticket) -> bool {
        sync == Ticket::NotShipped || self.role().shipping.is_acknowledged(sync)
    }

    /// With the namespace lock held, here and below.
    fn directories_to_sync(&self, inode: &Inode) -> Vec<NodeId> {
        let steps = self.steps_of_all_names(inode);
        let mut fresh = self.leading.fresh.lock();
        let Some(steps) = steps else {
            // Any of them may be on the way.
            let listed = fresh.directories();
            drop(fresh);
            return listed.unwrap_or_else(|| self.inodes.live_directories());
        };
        let mut directories = Vec::new();
        for (directory, object) in steps {
            fresh.settle(directory, |ticket| self.is_done(ticket));
            if fresh.is_fresh(directory, object) && !directories.contains(&directory) {
                directories.push(directory);
            }
        }
        directories
    }

    /// The steps to each name that the kernel knows of `inode`. `None`: a path was not found.
    fn steps_of_all_names(&self, inode: &Inode) -> Option<Vec<(NodeId, NodeId)>> {
        if inode.is_gone() {
            return Some(Vec::new());
        }
        let mut steps = self.steps_to(inode)?;
        for parent in inode.other_parents() {
            if let Some(parent) = self.inodes.get(parent).filter(|parent| !parent.is_gone()) {
                steps.extend(self.steps_to(&parent)?);
                steps.push((parent.node, inode.node));
            }
        }
        Some(steps)
    }

    /// Each directory on the path of `inode`, with the object that follows it.
    fn steps_to(&self, inode: &Inode) -> Option<Vec<(NodeId, NodeId)>> {
        if inode.node == NodeId::ROOT {
            return Some(Vec::new());
        }
        let path = self.checked_path(inode)?;
        let (mut steps, mut directory) = (Vec::new(), NodeId::ROOT);
        for end in (0..path.len()).filter(|end| path[*end] == b'/') {
            let stat = self.stat_child(self.inodes.root(), &path[..end]).ok()?;
            let next = self.inodes.node_of(stat.st_ino);
            steps.push((directory, next));
            directory = next;
        }
        steps.push((directory, inode.node));
        Some(steps)
    }
}
