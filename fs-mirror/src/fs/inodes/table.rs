//! Inode number to object, in shards so that threads seldom meet.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rustix::fs::{FileType, Stat, fstat};

use crate::copy::errno::Errno;
use crate::fs::descriptors::{Descriptors, Volume};
use crate::fs::inodes::{Binding, Inode, NodeId};
use crate::stream::change::FileId;

const SHARDS: usize = 64;

#[derive(Debug)]
enum InodeSlot {
    /// In use: `references` of the kernel and of ourselves.
    Live { inode: Arc<Inode>, references: u64 },
    /// Not in use, but the secondary knows it.
    Parked {
        binding: Binding,
        /// It is no directory and has one name.
        is_single: bool,
    },
}

/// The state of an object after references to it were given back.
#[derive(Debug)]
pub(crate) enum Released {
    /// Others still refer to it, or it keeps its names.
    Kept,
    /// No name leads to it any more; its number may be reused once this is dropped.
    Gone(Arc<Inode>),
}

/// All objects in use, and the bindings of parked ones.
#[derive(Debug)]
pub(crate) struct InodeTable {
    volume: Arc<Volume>,
    root: Arc<Inode>,
    /// Device and number of the root below.
    device: u64,
    root_ino: u64,
    newly_parked: AtomicUsize,
    shards: Vec<Mutex<HashMap<u64, InodeSlot>>>,
}

impl InodeTable {
    /// A table that knows the root alone. `root` is an `O_PATH` descriptor of the real directory.
    pub(crate) fn new(root: OwnedFd, descriptors: Arc<Descriptors>) -> Result<InodeTable, Errno> {
        let stat = fstat(&root)?;
        let volume = Volume::new(&root, descriptors)?;
        let root = volume.hold(root);
        root.stay_open();
        let root = Arc::new(Inode::new(
            NodeId::ROOT,
            root,
            FileType::Directory,
            Binding::default(),
        ));
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Ok(InodeTable {
            volume,
            root,
            device: stat.st_dev,
            root_ino: stat.st_ino,
            newly_parked: AtomicUsize::new(0),
            shards,
        })
    }

    pub(crate) fn descriptors(&self) -> &Arc<Descriptors> {
        self.volume.descriptors()
    }

    pub(crate) fn retained_max(&self) -> usize {
        self.volume.retained_max()
    }

    /// See [`Descriptors::close_those_of_readers`].
    pub(crate) fn set_only_read(&self, is_read_only: bool) {
        self.volume.set_only_read(is_read_only);
    }

    pub(crate) fn root(&self) -> &Arc<Inode> {
        &self.root
    }

    /// The tree ends where another file system begins.
    pub(crate) fn is_on_device(&self, stat: &Stat) -> bool {
        stat.st_dev == self.device
    }

    /// The kernel insists on 1 for the root; should some object below have that number, it takes the root's.
    pub(crate) fn node_of(&self, ino: u64) -> NodeId {
        match ino {
            ino if ino == self.root_ino => NodeId::ROOT,
            1 => NodeId(self.root_ino),
            ino => NodeId(ino),
        }
    }

    fn shard(&self, node: NodeId) -> &Mutex<HashMap<u64, InodeSlot>> {
        &self.shards[node.0 as usize % SHARDS]
    }

    /// The object in use under this name.
    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<Inode>> {
        if node == NodeId::ROOT {
            return Some(Arc::clone(&self.root));
        }
        match self.shard(node).lock().get(&node.0) {
            Some(InodeSlot::Live { inode, .. }) => Some(Arc::clone(inode)),
            Some(InodeSlot::Parked { .. }) | None => None,
        }
    }

    /// One reference more to the object behind `fd`, which was found to be `stat`. The root counts none.
    pub(crate) fn acquire(&self, fd: OwnedFd, stat: &Stat) -> Arc<Inode> {
        let node = self.node_of(stat.st_ino);
        if node == NodeId::ROOT {
            return Arc::clone(&self.root);
        }
        let kind = FileType::from_raw_mode(stat.st_mode);
        let mut shard = self.shard(node).lock();
        let (fd, binding, references) = match shard.get_mut(&node.0) {
            Some(InodeSlot::Live { inode, references }) => {
                *references += 1;
                match inode.held.find_again(fd) {
                    Ok(()) => return Arc::clone(inode),
                    // Somebody removed the object in the real directory, and its number was given to this one.
                    Err(other) => (other, Binding::default(), *references),
                }
            }
            Some(InodeSlot::Parked { binding, .. }) => (fd, binding.take(), 1),
            None => (fd, Binding::default(), 1),
        };
        let inode = Arc::new(Inode::new(node, self.volume.hold(fd), kind, binding));
        shard.insert(
            node.0,
            InodeSlot::Live {
                inode: Arc::clone(&inode),
                references,
            },
        );
        inode
    }

    /// One reference more to an object that is in use; false when it is not any more.
    pub(crate) fn pin(&self, inode: &Arc<Inode>) -> bool {
        if inode.node == NodeId::ROOT {
            return true;
        }
        match self.shard(inode.node).lock().get_mut(&inode.node.0) {
            Some(InodeSlot::Live {
                inode: known,
                references,
            }) if Arc::ptr_eq(known, inode) => {
                *references += 1;
                true
            }
            Some(InodeSlot::Live { .. } | InodeSlot::Parked { .. }) | None => false,
        }
    }

    /// Gives back `count` references.
    pub(crate) fn release(&self, node: NodeId, count: u64) -> Released {
        if node == NodeId::ROOT {
            return Released::Kept;
        }
        let mut shard = self.shard(node).lock();
        let Some(InodeSlot::Live { inode, references }) = shard.get_mut(&node.0) else {
            return Released::Kept;
        };
        *references = references.saturating_sub(count);
        if *references > 0 {
            return Released::Kept;
        }
        let inode = Arc::clone(inode);
        if !inode.binding.is_bound() {
            shard.remove(&node.0);
            return Released::Kept;
        }
        if inode.is_gone() {
            shard.remove(&node.0);
            return Released::Gone(inode);
        }
        let binding = inode.binding.take();
        let is_single = !inode.is_directory() && inode.stat().is_ok_and(|stat| stat.st_nlink == 1);
        shard.insert(node.0, InodeSlot::Parked { binding, is_single });
        self.newly_parked.fetch_add(1, Ordering::Relaxed);
        Released::Kept
    }

    /// Forgets what the secondary of another session knew of objects that are not in use.
    pub(crate) fn begin_session(&self, session: u64) {
        for shard in &self.shards {
            shard.lock().retain(|_, slot| match slot {
                InodeSlot::Live { .. } => true,
                InodeSlot::Parked { binding, .. } => binding.session() == session,
            });
        }
    }

    /// How often an object was parked since [`InodeTable::take_parked_files`].
    pub(crate) fn newly_parked(&self) -> usize {
        self.newly_parked.load(Ordering::Relaxed)
    }

    /// Forgets the parked files of `session` that have one name, and returns their numbers. With the namespace lock held.
    pub(crate) fn take_parked_files(&self, session: u64) -> Vec<FileId> {
        self.newly_parked.store(0, Ordering::Relaxed);
        let mut files = Vec::new();
        for shard in &self.shards {
            shard.lock().retain(|_, slot| {
                let InodeSlot::Parked {
                    binding,
                    is_single: true,
                } = slot
                else {
                    return true;
                };
                binding
                    .file_in(session)
                    .map(|file| files.push(file))
                    .is_none()
            });
        }
        files
    }

    /// The directories that are in use, with the root.
    pub(crate) fn live_directories(&self) -> Vec<NodeId> {
        let mut directories = vec![NodeId::ROOT];
        for shard in &self.shards {
            directories.extend(shard.lock().values().filter_map(|slot| match slot {
                InodeSlot::Live { inode, .. } if inode.is_directory() => Some(inode.node),
                InodeSlot::Live { .. } | InodeSlot::Parked { .. } => None,
            }));
        }
        directories
    }

    /// The objects that are in use, without the root.
    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        for shard in &self.shards {
            nodes.extend(
                shard
                    .lock()
                    .iter()
                    .filter(|it| matches!(it.1, InodeSlot::Live { .. }))
                    .map(|it| NodeId(*it.0)),
            );
        }
        nodes
    }

    /// How many objects are in use.
    pub(crate) fn live_count(&self) -> usize {
        let live = |slot: &&InodeSlot| matches!(slot, InodeSlot::Live { .. });
        self.shards
            .iter()
            .map(|shard| shard.lock().values().filter(live).count())
            .sum()
    }
}
