//! Enforces the immutable and append-only flags, which the kernel leaves to a FUSE file system. `copy/flags.rs` stores them.
//!
//! Reading the flags of an object may change it, so a request checks them before it takes any lock. The kernel keeps `chattr` from running
//! between that check and a change of names or attributes.

use std::sync::atomic::{AtomicU32, Ordering};

use rustix::fs::{FallocateFlags, IFlags, OFlags, RenameFlags};

use crate::copy::errno::Errno;
use crate::copy::flags::{self, ATTRIBUTE, KEPT};
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Caller, Changed, Fs, MountAccess, Renaming, SMALL_CHANGE_BYTES};
use crate::fs::{SetAttributes, TimeChange, Writing};

/// The flags of an object on the primary, once they have been read. Changed under its order lock.
#[derive(Debug, Default)]
pub(super) struct KnownFlags(AtomicU32);

impl KnownFlags {
    const IS_KNOWN: u32 = 1 << 31;

    fn get(&self) -> Option<IFlags> {
        let bits = self.0.load(Ordering::Acquire);
        (bits != 0).then(|| IFlags::from_bits_retain(bits & !Self::IS_KNOWN))
    }

    fn set(&self, flags: IFlags) {
        self.0
            .store(flags.bits() | Self::IS_KNOWN, Ordering::Release);
    }
}

impl<C: Completion> Fs<C> {
    /// `FS_IOC_GETFLAGS`. The other flags describe how one disk stores a file, and are not shown.
    ///
    /// # Errors
    /// As the system call.
    pub fn flags(&self, node: NodeId) -> Result<IFlags, Errno> {
        self.admit()?;
        let object = self.inode(node)?.fd()?;
        self.confirm(self.on_disk("read flags", || flags::read(&*object))?)
    }

    /// `FS_IOC_SETFLAGS` for `caller`.
    ///
    /// # Errors
    /// As the system call.
    pub fn set_flags(
        &self,
        node: NodeId,
        wanted: IFlags,
        caller: Caller,
    ) -> Result<Changed<()>, Errno> {
        if !KEPT.contains(wanted) {
            return Err(Errno::OPNOTSUPP);
        }
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let inode = self.inode(node)?;
        if self.flags_of(&inode)? == wanted {
            return Ok(Changed::new(Ticket::NotShipped, ()));
        }
        // Before Linux 5.13, the kernel does not check the capability.
        if caller.uid != 0 {
            return Err(Errno::PERM);
        }
        self.change_flags(&inode, Some(wanted))
    }

    /// Lifts the flags of `inode`, replaces them if others are `wanted`, and ships the result.
    fn change_flags(&self, inode: &Inode, wanted: Option<IFlags>) -> Result<Changed<()>, Errno> {
        let _changing = self.changing()?;
        self.bind_on_use(inode);
        let mut order = inode.order.lock();
        self.mark_bytes(inode, &mut order, 0..0)?;
        let object = inode.fd()?;
        let now = self.on_disk("set flags", || {
            self.flag_store.lift(&*object)?;
            wanted.map_or(Ok(()), |wanted| self.flag_store.store(&*object, wanted))?;
            flags::read(&*object)
        })?;
        inode.flags.set(now);
        self.ship_xattr(inode, ATTRIBUTE, flags::value_of(now).as_deref())
    }

    /// On the primary, it also lifts them, so that the disk permits what they permit.
    fn flags_of(&self, inode: &Inode) -> Result<IFlags, Errno> {
        if let Some(known) = inode.flags.get() {
            return Ok(known);
        }
        if !flags::may_have_flags(inode.kind) {
            return Ok(IFlags::empty());
        }
        let (object, is_primary) = (inode.fd()?, self.access() == MountAccess::ReadWrite);
        let on_disk = self.on_disk("read flags", || flags::on_disk(&*object))?;
        if is_primary && !on_disk.is_empty() {
            self.admit_change(SMALL_CHANGE_BYTES)?;
            // If the secondary misses this change, the next resync describes the object.
            let _ = self.change_flags(inode, None)?;
        }
        let _order = inode.order.lock();
        let found = self.on_disk("read flags", || flags::read(&*object))?;
        if is_primary {
            inode.flags.set(found);
        }
        Ok(found)
    }

    /// Fails if `inode` has any of the flags `refusing`.
    fn refuse_flags(&self, inode: &Inode, refusing: IFlags) -> Result<(), Errno> {
        match self.flags_of(inode)?.intersects(refusing) {
            true => Err(Errno::PERM),
            false => Ok(()),
        }
    }

    /// An append-only object permits a request that `only_adds`. An immutable one permits none.
    pub(super) fn permit_change(&self, inode: &Inode, only_adds: bool) -> Result<(), Errno> {
        self.refuse_flags(inode, if only_adds { IFlags::IMMUTABLE } else { KEPT })
    }

    pub(super) fn permit_writer(&self, inode: &Inode, flags: OFlags) -> Result<(), Errno> {
        let appends = flags.contains(OFlags::APPEND) && !flags.contains(OFlags::TRUNC);
        self.permit_change(inode, appends)
    }

    /// The file may have been opened before it got a flag, or have lost `O_APPEND` through `fcntl`.
    pub(super) fn permit_write(&self, inode: &Inode, writing: Writing<'_>) -> Result<(), Errno> {
        // A write from the kernel's cache was acknowledged before.
        if writing.is_writeback || self.flags_of(inode)?.is_empty() {
            return Ok(());
        }
        let appends = OFlags::from_bits_retain(writing.flags).contains(OFlags::APPEND)
            || writing.offset >= self.checked("stat", inode.stat())?.st_size as u64;
        self.permit_change(inode, appends)
    }

    pub(super) fn permit_allocation(&self, inode: &Inode, mode: u32) -> Result<(), Errno> {
        let mode = FallocateFlags::from_bits_retain(mode);
        self.permit_change(inode, FallocateFlags::KEEP_SIZE.contains(mode))
    }

    pub(super) fn permit_attributes(&self, inode: &Inode, set: SetAttributes) -> Result<(), Errno> {
        let (atime, mtime) = (Some(TimeChange::Now), Some(TimeChange::Now));
        let touch = SetAttributes {
            atime,
            mtime,
            ..SetAttributes::default()
        };
        let sets_only_times = SetAttributes {
            atime,
            mtime,
            ..set
        } == touch;
        // A kernel that gathers writes passes on their times in the same way.
        if sets_only_times && self.gathers_writes() {
            return self.refuse_flags(inode, IFlags::empty());
        }
        self.permit_change(inode, set == touch)
    }

    /// Fails if `name` exists in `parent`, and must stay.
    pub(super) fn permit_removal(&self, parent: &Inode, name: &[u8]) -> Result<(), Errno> {
        let stat = match self.stat_child(parent, name) {
            Err(Errno::NOENT) => return Ok(()),
            result => self.checked("stat", result)?,
        };
        self.refuse_flags(parent, KEPT)?;
        // The kernel holds a reference to every object that it removes.
        let victim = self.inodes.get(self.inodes.node_of(stat.st_ino));
        match victim.map_or(Ok(()), |victim| self.refuse_flags(&victim, KEPT)) {
            // It was replaced in the real directory.
            Err(Errno::STALE) => Ok(()),
            result => result,
        }
    }

    pub(super) fn permit_rename(
        &self,
        renaming: Renaming<'_>,
        from: &Inode,
        to: &Inode,
    ) -> Result<(), Errno> {
        self.permit_removal(from, renaming.name)?;
        self.permit_change(to, true)?;
        match RenameFlags::from_bits_retain(renaming.flags).contains(RenameFlags::NOREPLACE) {
            true => Ok(()),
            false => self.permit_removal(to, renaming.new_name),
        }
    }
}
