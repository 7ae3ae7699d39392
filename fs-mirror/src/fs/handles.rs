//! Open files and directories, by the number the kernel gives back with every request.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::copy::errno::Errno;
use crate::fs::descriptors::Seat;
use crate::fs::dir_stream::DirStream;
use crate::fs::direct_reads::DirectReads;
use crate::fs::inodes::Inode;

/// Number of an open file or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HandleId(pub u64);

/// An open file.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) inode: Arc<Inode>,
    pub(crate) file: OwnedFd,
    pub(crate) is_writable: bool,
    /// Opened with `O_RDWR`, which a writable shared mapping needs. The kernel keeps the handle as long as the mapping.
    pub(super) may_be_mapped: bool,
    /// Opened with `O_SYNC` or `O_DSYNC`.
    pub(super) is_synchronous: bool,
    /// Opened with `O_DIRECT`: the kernel keeps no pages, and sends no fsync after a synchronous write.
    pub(super) is_direct: bool,
    /// The same applies because the mount has chosen it; see `page_cache`.
    pub(super) is_uncached: bool,
    /// The user who opened it: pages that programs change in memory come without one.
    pub(super) opened_by: u32,
    pub(super) direct_reads: DirectReads,
    pub(super) _seat: Seat,
}

/// An open directory.
#[derive(Debug)]
pub(crate) struct DirectoryHandle {
    pub(crate) inode: Arc<Inode>,
    pub(crate) stream: Mutex<DirStream>,
    pub(super) _seat: Seat,
}

/// A table of open things of one kind. Numbers are reused, lowest free first.
#[derive(Debug)]
pub(crate) struct Handles<T> {
    slots: RwLock<Slots<T>>,
}

#[derive(Debug)]
struct Slots<T> {
    open: Vec<Option<Arc<T>>>,
    free: Vec<usize>,
}

impl<T> Default for Handles<T> {
    fn default() -> Self {
        Handles {
            slots: RwLock::new(Slots {
                open: Vec::new(),
                free: Vec::new(),
            }),
        }
    }
}

impl<T> Handles<T> {
    pub(crate) fn insert(&self, handle: T) -> HandleId {
        let handle = Some(Arc::new(handle));
        let mut slots = self.slots.write();
        let index = match slots.free.pop() {
            Some(index) => {
                slots.open[index] = handle;
                index
            }
            None => {
                slots.open.push(handle);
                slots.open.len() - 1
            }
        };
        HandleId(index as u64)
    }

    pub(crate) fn get(&self, id: HandleId) -> Result<Arc<T>, Errno> {
        let slots = self.slots.read();
        let handle = slots.open.get(id.0 as usize).and_then(Option::as_ref);
        handle.map(Arc::clone).ok_or(Errno::BADF)
    }

    pub(crate) fn remove(&self, id: HandleId) -> Option<Arc<T>> {
        let mut slots = self.slots.write();
        let handle = slots.open.get_mut(id.0 as usize)?.take()?;
        slots.free.push(id.0 as usize);
        Some(handle)
    }

    /// Everything that is open.
    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        self.slots.read().open.iter().flatten().cloned().collect()
    }

    pub(super) fn any(&self, matches: impl Fn(&T) -> bool) -> bool {
        self.slots
            .read()
            .open
            .iter()
            .flatten()
            .any(|it| matches(it))
    }

    /// How many are open.
    pub(crate) fn count(&self) -> usize {
        let slots = self.slots.read();
        slots.open.len() - slots.free.len()
    }
}
