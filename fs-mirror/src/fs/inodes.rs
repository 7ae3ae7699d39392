//! The objects the kernel knows, found by inode number; each is reached through a descriptor or a file handle
//! (see `descriptors`).
//!
//! An object stays here while the kernel or the resync refers to it. After that a bound object is *parked*: it keeps
//! its number in the stream, without a descriptor or file handle. The file system cannot reuse an inode number that is
//! in use here, because every request that removes a name opens the object before. A parked entry goes with its last
//! name: the kernel looks an object up, which makes it live, before it removes a name of it.

mod binding;
mod table;

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustix::fs::{FileType, Stat, fstat};

use crate::copy::errno::Errno;
use crate::fs::descriptors::{HeldObject, ObjectPath};
use crate::fs::flags::KnownFlags;
use crate::fs::group_flush::GroupFlush;
use crate::fs::leading_names::Way;
use crate::fs::other_names::OtherNames;
use crate::fs::page_cache::CacheUsers;
pub(crate) use binding::Binding;
pub(crate) use table::{InodeTable, Released};

/// How the kernel names an object: its inode number below, save for the root.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The replicated directory itself.
    pub const ROOT: NodeId = NodeId(1);
}

/// One object of the tree.
#[derive(Debug)]
pub(crate) struct Inode {
    pub(crate) node: NodeId,
    pub(crate) kind: FileType,
    pub(super) held: Arc<HeldObject>,
    /// Held across a local change of data or attributes and its shipping: the order on the wire is the order here.
    pub(crate) order: Mutex<Order>,
    pub(crate) binding: Binding,
    /// Taken after the order lock, never before.
    pub(super) other_names: Mutex<OtherNames>,
    pub(super) way: Way,
    pub(super) flush: GroupFlush,
    pub(super) flags: KnownFlags,
    pub(super) cache_users: CacheUsers,
    /// The modification time has moved since it was last shipped.
    pub(crate) has_times_pending: AtomicBool,
    /// All its names are local, or outside the directory. No rename or link can change that.
    pub(super) is_left_out: AtomicBool,
    /// A directory whose only name was removed.
    is_removed: AtomicBool,
}

/// The state that the order lock of an object guards, besides the order itself.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// Grows with every change of data. Content that was read at one version is current while the version stays.
    pub(crate) version: u64,
    /// Known to have neither setuid nor setgid: writes by others than root need not look.
    pub(crate) lacks_privileges: bool,
    /// The paths under which its changes are marked in this generation.
    pub(crate) paths: Option<(crate::journal::Generation, MarkedPaths)>,
    /// The size that a file had when these paths were found, until a change reaches beyond it.
    pub(crate) former_end: Option<u64>,
    /// Its content was truncated away, and no writer has closed it with new content since.
    pub(super) is_emptied: bool,
    /// The last change that the kernel had gathered and that was answered without the secondary.
    pub(super) gathered: Option<crate::fs::shipping::Ticket>,
}

/// The paths of an object, for the journal.
#[derive(Debug)]
pub(crate) enum MarkedPaths {
    /// All its replicated names are among these.
    Known(Vec<Vec<u8>>),
    /// A reintegration must search for the names of this inode number.
    Unknown(u64),
}

impl Inode {
    fn new(node: NodeId, held: Arc<HeldObject>, kind: FileType, binding: Binding) -> Inode {
        Inode {
            node,
            kind,
            held,
            order: Mutex::default(),
            binding,
            other_names: Mutex::default(),
            way: Way::default(),
            cache_users: CacheUsers::default(),
            flush: GroupFlush::default(),
            flags: KnownFlags::default(),
            has_times_pending: AtomicBool::new(false),
            is_left_out: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
        }
    }

    /// The `O_PATH` descriptor; the object keeps it while the answer lives.
    ///
    /// # Errors
    /// ESTALE: the object is gone, because somebody changed the real directory.
    pub(crate) fn fd(&self) -> Result<Arc<OwnedFd>, Errno> {
        self.held.fd()
    }

    /// A path that leads to this very object, whatever its names are.
    ///
    /// # Errors
    /// As [`Inode::fd`].
    pub(crate) fn path(&self) -> Result<ObjectPath, Errno> {
        self.held.path()
    }

    /// Holds the object by this `O_PATH` descriptor from now on.
    pub(crate) fn replace_descriptor(&self, fd: OwnedFd) {
        self.held.replace(fd);
    }

    /// The path that the object had when its descriptor was closed.
    pub(crate) fn former_path(&self) -> Option<Box<[u8]>> {
        self.held.former_path()
    }

    pub(crate) fn stat(&self) -> Result<Stat, Errno> {
        fstat(&*self.fd()?)
    }

    #[cfg(test)]
    pub(crate) fn has_descriptor(&self) -> bool {
        self.held.open_fd().is_some()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind == FileType::Directory
    }

    pub(crate) fn mark_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
        self.held.stay_open();
    }

    /// True when no name leads here any more. Some file systems count a removed directory's links wrongly, so removals
    /// are noted.
    pub(crate) fn is_gone(&self) -> bool {
        if self.is_directory() {
            return self.is_removed.load(Ordering::Relaxed);
        }
        // An object without a name keeps its descriptor.
        self.held
            .open_fd()
            .is_some_and(|fd| fstat(&*fd).is_ok_and(|stat| stat.st_nlink == 0))
    }
}
