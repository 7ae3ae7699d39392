//! The file system over the real directory. Knows nothing of FUSE: it runs in tests without a mount.
//!
//! A request changes the local copy first and ships the change, both under the lock that orders it. Then it releases
//! the locks, and the caller completes the request ([`Changed`]). The application is answered when every copy that must
//! have the change has it.
//!
//! * Before anything else a request takes a share of the journal, and before the local change it marks that there (`marking`).
//! * The namespace lock orders changes of names; it is held across the local operation and its shipping.
//! * The order lock of an object orders changes of its data and attributes. Taken after the namespace lock, never before.
//! * A change of an object that the secondary does not know is not shipped: the resync or `binding` describes it later.

pub mod shipping;

mod attributes;
mod binding;
pub(crate) mod blocks;
mod copy_range;
pub(crate) mod covered;
mod creator;
pub(crate) mod descriptors;
mod dir_read;
mod dir_stream;
mod dir_write;
pub(crate) mod direct_reads;
mod entries;
mod expecting;
mod flags;
mod fresh_names;
mod gathered;
mod group_flush;
mod handles;
mod inode_read;
mod inode_write;
pub(crate) mod inodes;
mod leading_names;
pub(crate) mod listing;
mod local;
mod marking;
pub(crate) mod names;
mod on_behalf;
mod other_names;
pub(crate) mod page_cache;
mod removed;
mod rename;
mod role;
pub(crate) mod room;
mod send_ahead;
mod stale_pages;
mod times;
mod unbinding;
pub(crate) mod unnamed;
mod xattr;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard, RwLockReadGuard};
use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, Stat, fstat, openat2, statat};

use crate::copy::Unmarked;
use crate::copy::{Border, Copy, DiskCalls, errno};
use crate::early_writeback::EarlyWriteback;
use crate::fs::shipping::{Completion, Shipping, Ticket, Wait};
use crate::gate::Gate;
use crate::journal::Journal;
use crate::journal::marks::Marked;
use crate::stream::change::{Change, FileId};
use crate::tuning::CacheMode;

pub use crate::copy::errno::{DiskFault, Errno};
pub(crate) use attributes::timespec;
pub use attributes::{KernelAttributes, SetAttributes, TimeChange};
pub use copy_range::Copying;
pub use creator::Caller;
pub use dir_stream::Listed;
pub use dir_write::NewObject;
pub use handles::HandleId;
pub use inode_read::{Seek, is_direct};
pub use inode_write::{UnsyncedWrite, Writing, Written};
pub use inodes::NodeId;
pub use on_behalf::act_for;
pub use rename::Renaming;

use descriptors::Descriptors;
use handles::{DirectoryHandle, Handles, OpenFile};
use inodes::{Inode, InodeTable};
use leading_names::LeadingNames;
use listing::ListedObject;
use role::Role;
use room::{ReserveKeeper, Room};
use times::PendingTimes;

/// Room to reserve for the frame of a change without data: two names and the change.
const SMALL_CHANGE_BYTES: usize = 1024;

/// The access that applications have to the tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountAccess {
    /// On the primary: applications change the tree only through this file system.
    ReadWrite,
    /// On the secondary: every change is refused with EROFS, because only the replication changes the tree.
    ReadOnly,
}

/// A change that was made here; the request is answered through [`Fs::complete`].
#[derive(Debug)]
#[must_use = "a change is not acknowledged before it is completed"]
pub struct Changed<T> {
    /// The shipped change to wait for.
    pub ticket: Ticket,
    /// Syncs of other objects that the answer waits for as well.
    pub others: Vec<Ticket>,
    /// The value of the answer.
    pub value: T,
    /// Whether the answer waits for that change.
    pub wait: Wait,
}

impl<T> Changed<T> {
    fn new(ticket: Ticket, value: T) -> Changed<T> {
        Changed {
            ticket,
            others: Vec::new(),
            value,
            wait: Wait::UnlessWriteBehind,
        }
    }

    fn waiting(self, wait: Wait) -> Changed<T> {
        Changed { wait, ..self }
    }

    /// A sync, which waits for `ticket` and `others`.
    fn of_sync(ticket: Ticket, others: Vec<Ticket>, value: T) -> Changed<T> {
        Changed {
            ticket,
            others,
            value,
            wait: Wait::Always,
        }
    }

    /// The same change with another value.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Changed<U> {
        Changed {
            ticket: self.ticket,
            others: self.others,
            value: convert(self.value),
            wait: self.wait,
        }
    }
}

/// Called when attributes have changed that the kernel still believes to know.
pub type OnStale = Box<dyn Fn(NodeId) + Send + Sync>;

/// Called when this server's own disk fails (R11).
pub type OnFault = Box<dyn Fn(DiskFault) + Send + Sync>;

/// The file system over one copy.
pub struct Fs<C: Completion> {
    first_role: Role<C>,
    promoted_role: OnceLock<Role<C>>,
    expects_promotion: AtomicBool,
    on_stale: OnceLock<OnStale>,
    /// See [`Fs::allow_uncached_writers`].
    may_bypass_cache: AtomicBool,
    inodes: InodeTable,
    files: Handles<OpenFile>,
    directories: Handles<DirectoryHandle>,
    namespace: Mutex<()>,
    border: Option<Border>,
    room: Room,
    early_writeback: EarlyWriteback,
    pending_times: PendingTimes,
    leading: LeadingNames,
    /// The next name on the wire.
    file_id_next: AtomicU64,
    /// Objects that listings have bound and the resync has not taken over yet.
    found: Mutex<Vec<ListedObject>>,
    /// Names that listings have described in the running resync.
    listed_count: AtomicU64,
    /// The session whose resync still takes what listings find; 0: none. Changed under the namespace lock.
    listing_session: AtomicU64,
    /// The marks of directories that are bound and not listed yet. One without an entry is listed as a whole.
    unlisted: Mutex<HashMap<FileId, Marked>>,
    /// Files that the secondary lost with their listed names, until the resync lists another one.
    forgotten: Mutex<HashSet<NodeId>>,
    /// The session in which objects may be unbound; 0: none.
    unbinding_session: AtomicU64,
    /// The session that binds on use although it began with a resync; 0: none.
    on_use_session: AtomicU64,
    /// An object was changed whose name is not known. Only a resync that lists everything binds it.
    needs_whole_listing: AtomicBool,
    journal: Arc<Journal>,
    unmarked: Arc<Unmarked>,
    owners: Arc<crate::copy::AssignedOwners>,
    nested_roots: Vec<NodeId>,
    custody: Arc<crate::copy::Custody>,
    calls: Arc<DiskCalls>,
    flag_store: Arc<crate::copy::flags::FlagStore>,
    disk: Arc<crate::copy::Disk>,
}

impl<C: Completion> std::fmt::Debug for Fs<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fs")
            .field("access", &self.access())
            .field("open", &self.open_count())
            .finish_non_exhaustive()
    }
}

/// Held while a request changes the copy.
struct ChangeGuard<'a, C: Completion> {
    _share: RwLockReadGuard<'a, ()>,
    shipping: &'a dyn Shipping<C>,
    /// `None` if the request cannot change a directory.
    leading: Option<&'a LeadingNames>,
}

impl<C: Completion> Drop for ChangeGuard<'_, C> {
    fn drop(&mut self) {
        if let Some(leading) = self.leading {
            leading.count_change();
        }
        self.shipping.on_changed();
    }
}

impl<C: Completion> Fs<C> {
    /// The file system over `copy`. `on_fault` is called from the thread of the request that met the fault.
    ///
    /// # Errors
    /// The real directory cannot be looked at.
    pub fn new(
        copy: &Copy,
        access: MountAccess,
        gate: Arc<Gate>,
        shipping: Arc<dyn Shipping<C>>,
        on_fault: OnFault,
    ) -> Result<Fs<C>, Errno> {
        let descriptors = Descriptors::of_process();
        Fs::sharing(copy, access, gate, shipping, on_fault, descriptors)
    }

    /// The same with descriptors that are shared with others.
    fn sharing(
        copy: &Copy,
        access: MountAccess,
        gate: Arc<Gate>,
        shipping: Arc<dyn Shipping<C>>,
        on_fault: OnFault,
        descriptors: Arc<Descriptors>,
    ) -> Result<Fs<C>, Errno> {
        let root = copy
            .root()
            .try_clone_to_owned()
            .map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;
        let inodes = InodeTable::new(root, descriptors)?;
        if access == MountAccess::ReadOnly {
            inodes.set_only_read(true);
        }
        Ok(Fs {
            nested_roots: covered::nested_roots(copy)?
                .into_iter()
                .map(|it| inodes.node_of(it))
                .collect(),
            first_role: Role::new(copy, access, gate, shipping, on_fault),
            promoted_role: OnceLock::new(),
            expects_promotion: AtomicBool::new(false),
            on_stale: OnceLock::new(),

            may_bypass_cache: AtomicBool::new(false),
            inodes,
            files: Handles::default(),
            directories: Handles::default(),
            namespace: Mutex::new(()),
            border: copy.border(),
            disk: copy.disk(),
            room: Room::of(copy, ReserveKeeper::Primary)?,
            early_writeback: EarlyWriteback::default(),
            pending_times: PendingTimes::default(),
            leading: LeadingNames::default(),
            file_id_next: AtomicU64::new(FileId::ROOT.0 + 1),
            found: Mutex::default(),
            listed_count: AtomicU64::new(0),
            listing_session: AtomicU64::new(0),
            unlisted: Mutex::default(),
            forgotten: Mutex::default(),
            unbinding_session: AtomicU64::new(0),
            needs_whole_listing: AtomicBool::new(false),
            on_use_session: AtomicU64::new(0),
            journal: Arc::clone(&copy.journal),
            unmarked: Arc::clone(&copy.unmarked),
            owners: Arc::clone(&copy.owners),
            custody: Arc::clone(&copy.custody),
            calls: Arc::clone(&copy.calls),
            flag_store: Arc::clone(&copy.flags),
        })
    }

    /// The access that applications have here.
    pub fn access(&self) -> MountAccess {
        self.role().access
    }

    /// The mode that was configured when this file system took its role.
    pub(crate) fn cache(&self) -> CacheMode {
        self.role().cache
    }

    /// True when the kernel answers writes from its page cache, and passes them on later.
    pub(crate) fn gathers_writes(&self) -> bool {
        self.cache() == CacheMode::WriteBack
    }

    /// The paths of the files that somebody has open for writing, from the root, and the number of those whose name was not found.
    pub(crate) fn written_paths(&self) -> (BTreeSet<Vec<u8>>, usize) {
        let (mut paths, mut unknown) = (BTreeSet::new(), HashSet::new());
        for file in self.files.all().iter().filter(|file| file.is_writable) {
            if let Some(path) = self.checked_path(&file.inode) {
                paths.insert(path);
            } else if !file.inode.is_gone() {
                unknown.insert(file.inode.node);
            }
        }
        (paths, unknown.len())
    }

    /// True if the kernel may hold changes of shared mappings. With `cache="writeback"` they stay there like all other writes.
    pub(crate) fn may_have_mapped_changes(&self) -> bool {
        !self.gathers_writes() && self.files.any(|file| file.may_be_mapped)
    }

    /// The files that somebody has open.
    pub(crate) fn open_files(&self) -> Vec<NodeId> {
        let files = self.files.all();
        files.iter().map(|file| file.inode.node).collect()
    }

    /// Sets the function to call when the kernel must ask for the attributes of an object again. Only the first call
    /// counts.
    pub fn tell_stale(&self, on_stale: OnStale) {
        // A file system is mounted once in its life.
        let _ = self.on_stale.set(on_stale);
    }

    /// Answers a request whose change was made; see [`Shipping::complete`]. With no lock held.
    pub fn complete(&self, changed: Changed<C>) {
        let is_queued = match changed.wait {
            Wait::Always => false,
            Wait::UnlessWriteBehind => self.cache() == CacheMode::WriteBehind,
            Wait::UnlessWriteBehindDisks => self.cache().is_write_behind(),
            Wait::Later => true,
        };
        if is_queued {
            self.role()
                .shipping
                .complete_queued(changed.ticket, changed.value);
        } else {
            self.role()
                .shipping
                .complete_all(changed.ticket, &changed.others, changed.value);
        }
    }

    /// How many files and directories are open.
    pub fn open_count(&self) -> usize {
        self.files.count() + self.directories.count()
    }

    /// How many objects the kernel and the resync refer to.
    pub fn inode_count(&self) -> usize {
        self.inodes.live_count()
    }

    /// Lets in a request that only reads.
    fn admit(&self) -> Result<(), Errno> {
        self.role().gate.wait_open().map_err(|_| Errno::IO)
    }

    /// Waits for the gate again before a read value is returned: this server must still have the right to serve after
    /// the reading.
    fn confirm<T>(&self, value: T) -> Result<T, Errno> {
        self.role().gate.wait_open().map_err(|_| Errno::IO)?;
        Ok(value)
    }

    /// Lets in a request that changes something and needs `bytes` on the wire.
    fn admit_change(&self, bytes: usize) -> Result<(), Errno> {
        if self.access() == MountAccess::ReadOnly {
            return Err(Errno::ROFS);
        }
        self.admit()?;
        self.role().shipping.reserve(bytes);
        Ok(())
    }

    /// Takes a share of the journal. The next role waits only for requests that have one, so a request that hung before must end here.
    fn changing(&self) -> Result<ChangeGuard<'_, C>, Errno> {
        let share = self.journal.changing();
        if self.role().gate.is_fenced() {
            return Err(Errno::IO);
        }
        Ok(ChangeGuard {
            _share: share,
            shipping: &*self.role().shipping,
            leading: Some(&self.leading),
        })
    }

    /// Lets in a request that takes `bytes` of the disk, or less.
    fn admit_growth(&self, bytes: usize) -> Result<(), Errno> {
        self.admit_change(SMALL_CHANGE_BYTES + bytes)?;
        self.room.take(bytes)
    }

    /// Makes a brief call to our own disk, which is watched for a hang and [`Fs::checked`].
    fn on_disk<T>(
        &self,
        operation: &'static str,
        call: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        self.checked(operation, self.calls.brief(operation, call))
    }

    /// Reports an error of our own disk, and passes it on to the application either way.
    fn checked<T>(&self, operation: &'static str, result: Result<T, Errno>) -> Result<T, Errno> {
        if let Err(errno) = result {
            self.note_fault(operation, errno);
        }
        result
    }

    fn note_fault(&self, operation: &'static str, errno: Errno) {
        if errno::is_disk_failure(errno) {
            (self.role().on_fault)(DiskFault { operation, errno });
        }
    }

    /// Reports that a sync of the whole copy has failed.
    pub(crate) fn note_failed_sync(&self, errno: Errno) {
        (self.role().on_fault)(DiskFault {
            operation: "syncfs",
            errno,
        });
    }

    /// Syncs `inode`, which is open as `file`, on our own disk. Watched and reported as in [`Fs::on_disk`].
    fn flush_local(
        &self,
        inode: &Inode,
        file: impl std::os::fd::AsFd,
        is_data_only: bool,
    ) -> Result<(), Errno> {
        let operation = "fsync";
        inode.flush.run(is_data_only, |is_data_only| {
            let sync = || match is_data_only {
                true => rustix::fs::fdatasync(file),
                false => rustix::fs::fsync(file),
            };
            self.calls.lengthy(operation, sync).inspect_err(|&errno| {
                if errno::is_failed_sync(errno) {
                    (self.role().on_fault)(DiskFault { operation, errno });
                }
            })
        })
    }

    fn inode(&self, node: NodeId) -> Result<InUse, Errno> {
        let inode = self.inodes.get(node).ok_or(Errno::STALE)?;
        // `fd` opens a closed descriptor again. A failure is reported here for every kind of request.
        let fd = self.on_disk("open", || inode.fd())?;
        Ok(InUse { inode, _fd: fd })
    }

    fn lock_namespace(&self) -> MutexGuard<'_, ()> {
        self.namespace.lock()
    }

    pub(crate) fn next_file_id(&self) -> FileId {
        FileId(self.file_id_next.fetch_add(1, Ordering::Relaxed))
    }

    /// Ships a change of one object, if the secondary knows it. With the object's order lock held.
    fn ship_for<'a>(&self, inode: &Inode, change: impl FnOnce(FileId) -> Change<'a>) -> Ticket {
        let session = self.role().shipping.session();
        match inode.binding.file_in(session) {
            Some(file) => self.role().shipping.ship(session, &change(file)),
            None => Ticket::NotShipped,
        }
    }

    /// Opens the object `name`, without following a link and without leaving the tree.
    fn open_child(&self, parent: &Inode, name: &[u8]) -> Result<(OwnedFd, Stat), Errno> {
        self.refuse_nested(parent)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let parent = parent.fd()?;
        let open = || match openat2(&*parent, name, flags, Mode::empty(), resolve) {
            Err(Errno::XDEV) => covered::open_covered(self.border.as_ref(), &parent, name),
            opened => opened,
        };
        let fd = self
            .calls
            .brief("lookup", || self.inodes.descriptors().with_room(open))?;
        let stat = fstat(&fd)?;
        // Subvolumes have a device of their own without being mounted.
        if self.inodes.is_on_device(&stat) {
            Ok((fd, stat))
        } else {
            Err(Errno::XDEV)
        }
    }

    /// The status of what `path` below `parent` names, without following a link at its end.
    fn stat_child(&self, parent: &Inode, path: &[u8]) -> Result<Stat, Errno> {
        let stat = || statat(&*parent.fd()?, path, AtFlags::SYMLINK_NOFOLLOW);
        self.calls.brief("lookup", stat)
    }

    /// A new descriptor of `inode`, if `path` below `parent` leads to it.
    fn open_as(&self, inode: &Inode, parent: &Inode, path: &[u8]) -> Option<OwnedFd> {
        let (fd, found) = self.open_child(parent, path).ok()?;
        (self.inodes.node_of(found.st_ino) == inode.node).then_some(fd)
    }

    fn attributes_of(&self, mut stat: Stat) -> KernelAttributes {
        let node = self.inodes.node_of(stat.st_ino);
        if node == NodeId::ROOT {
            self.unmarked.hide_stamp(&mut stat);
        }
        KernelAttributes { node, stat }
    }

    /// Gives back references to an object, and ships a `Forget` when the object is gone for good.
    fn release_node(&self, node: NodeId, count: u64) {
        if let inodes::Released::Gone(inode) = self.inodes.release(node, count) {
            let _order = inode.order.lock();
            self.ship_for(&inode, |file| Change::Forget { file });
            // Nobody can reach it by a name, so the namespace lock is not needed.
            inode.binding.unbind();
        }
    }
}

/// An object and its descriptor, which stays open as long as this lives: a request that has changed something here must not fail to open it
/// again before the change is shipped.
#[derive(Debug)]
struct InUse {
    inode: Arc<Inode>,
    _fd: Arc<OwnedFd>,
}

impl Deref for InUse {
    type Target = Arc<Inode>;

    fn deref(&self) -> &Arc<Inode> {
        &self.inode
    }
}

#[cfg(test)]
mod tests;
