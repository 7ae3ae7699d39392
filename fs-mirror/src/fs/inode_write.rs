//! Requests that change the data or attributes of one object. Each holds the object's order lock across the local change
//! and its shipping.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{AtFlags, FallocateFlags, Gid, Mode, Timestamps, Uid};
use rustix::fs::{chmod, chownat, fallocate, ftruncate, utimensat};

use crate::copy::content::{self, CAPABILITY, WriteOutcome};
use crate::copy::errno::Errno;
use crate::fs::attributes::{self, SetAttributes, timespec};
use crate::fs::handles::{HandleId, OpenFile};
use crate::fs::inodes::{Inode, NodeId, Order};
use crate::fs::shipping::{Completion, Ticket, Wait};
use crate::fs::{Caller, Changed, Fs, KernelAttributes, SMALL_CHANGE_BYTES, act_for, xattr};
use crate::stream::change::{AttributeChange, Change};

/// `O_WRONLY` as `open(2)` takes it.
const WRITE_ONLY: u32 = rustix::fs::OFlags::WRONLY.bits();

/// Bytes for a file.
#[derive(Clone, Copy, Debug)]
pub struct Writing<'a> {
    /// Offset in bytes.
    pub offset: u64,
    /// The bytes.
    pub data: &'a [u8],
    /// The writer may not keep setuid and setgid on the file.
    pub clears_privileges: bool,
    /// The current flags of the open file. The kernel adds `O_DSYNC` and `O_SYNC` for `RWF_DSYNC` and `RWF_SYNC`.
    pub flags: u32,
    /// Pages that the kernel has gathered, or that a program changed in memory: no request waits for them, and the caller is not known.
    pub is_writeback: bool,
}

/// The next step after a write.
#[derive(Debug)]
#[must_use]
pub enum Written {
    /// Complete the request with this number of bytes.
    Done(Changed<u32>),
    /// Call [`Fs::sync_write`].
    NeedsSync(UnsyncedWrite),
    /// Complete the request with this error, once the secondary has undone the write.
    Undone(Changed<Errno>),
}

/// A synchronous write that bypassed the page cache. The kernel sends no fsync after it.
#[derive(Debug)]
pub struct UnsyncedWrite {
    ticket: Ticket,
    bytes: u32,
    is_data_only: bool,
}

impl<C: Completion> Fs<C> {
    /// `pwrite(2)`.
    ///
    /// # Errors
    /// As the system call. After a partial write (no space) that part is shipped and counts as success, except in a writeback.
    pub fn write(&self, id: HandleId, writing: Writing<'_>) -> Result<Written, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES + writing.data.len())?;
        let handle = self.files.get(id)?;
        self.permit_write(&handle.inode, writing)?;
        if writing.is_writeback {
            act_for(handle.opened_by);
        }
        let (end, length) = (
            writing.offset + writing.data.len() as u64,
            writing.data.len(),
        );
        self.room.take_in(&handle.file, end, length)?;
        let is_gathered = writing.is_writeback && self.gathers_writes();
        let (ticket, written) = {
            let mut changing = self.changing()?;
            changing.leading = None;
            self.bind_on_use(&handle.inode);
            let mut order = handle.inode.order.lock();
            self.mark_bytes(&handle.inode, &mut order, writing.offset..end)?;
            if writing.clears_privileges {
                self.clear_privileges(&handle.inode, &mut order)?;
            }
            order.version += 1;
            let data = &*self.without_stale_bytes(&handle, writing)?;
            let writing = Writing { data, ..writing };
            let sent = self.send_ahead(&handle, writing);
            let written = self.on_disk("write", || {
                let write = || write_full(&handle.file, writing.offset, writing.data);
                // The pages of such a handle are only below the mount.
                let pages = (!handle.is_uncached).then_some(&handle.inode.held);
                self.early_writeback
                    .after(&handle.file, pages, writing.offset..end, write)
            });
            let sent = sent.map(|ticket| match written == Ok(length) {
                true => ticket,
                false => {
                    self.undo_send_ahead(&handle, writing.offset + written.unwrap_or(0) as u64)
                }
            });
            let written = written.inspect_err(|_| self.ship_failure(&handle.inode));
            if let (Err(errno), Some(ticket)) = (written, sent) {
                return Ok(Written::Undone(Changed::new(ticket, errno)));
            }
            let written = written?;
            let (offset, data) = (writing.offset, &writing.data[..written]);
            let ticket = sent.unwrap_or_else(|| {
                self.ship_for(&handle.inode, |file| Change::Write { file, offset, data })
            });
            if is_gathered {
                order.note_gathered(ticket);
            }
            self.mark_times(&handle.inode);
            if handle.is_direct {
                self.early_writeback
                    .after_direct_write(&handle.file, &handle.inode.held);
            }
            (ticket, written)
        };
        if writing.is_writeback && written < length {
            // The kernel would call all of these pages clean. The attempt to write the rest gives the error for the next fsync.
            self.role().shipping.flush();
            let (offset, data) = (writing.offset + written as u64, &writing.data[written..]);
            let rest = self.write(
                id,
                Writing {
                    offset,
                    data,
                    ..writing
                },
            )?;
            return Ok(match rest {
                Written::Done(rest) => Written::Done(rest.map(|_| length as u32)),
                other => other,
            });
        }
        let has = |flag: i32| writing.flags as i32 & flag == flag;
        let is_synchronous = !writing.is_writeback && (handle.is_synchronous || has(libc::O_DSYNC));
        let bytes = written as u32;
        if is_synchronous && (handle.is_direct || handle.is_uncached || has(libc::O_DIRECT)) {
            let is_data_only = !has(libc::O_SYNC);
            return Ok(Written::NeedsSync(UnsyncedWrite {
                ticket,
                bytes,
                is_data_only,
            }));
        }
        let wait = if is_gathered || is_synchronous {
            Wait::Later
        } else {
            Wait::of_content(writing.offset)
        };
        Ok(Written::Done(Changed::new(ticket, bytes).waiting(wait)))
    }

    /// Makes a synchronous write durable. The value is the number of bytes written.
    ///
    /// # Errors
    /// As [`Fs::sync`].
    pub fn sync_write(
        &self,
        handle: HandleId,
        write: UnsyncedWrite,
    ) -> Result<Changed<u32>, Errno> {
        let mut synced = self.sync(handle, write.is_data_only)?;
        synced.ticket = synced.ticket.unless_none(write.ticket);
        Ok(synced.map(|()| write.bytes))
    }

    /// `fallocate(2)` with its mode bits, for `caller`.
    ///
    /// # Errors
    /// As the system call.
    pub fn allocate(
        &self,
        handle: HandleId,
        mode: u32,
        range: std::ops::Range<u64>,
        caller: Caller,
    ) -> Result<Changed<()>, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let handle = self.files.get(handle)?;
        self.permit_allocation(&handle.inode, mode)?;
        let _changing = self.changing()?;
        self.bind_on_use(&handle.inode);
        let (offset, length) = (range.start, range.end.saturating_sub(range.start));
        let flags = FallocateFlags::from_bits_retain(mode);
        if !flags.contains(FallocateFlags::PUNCH_HOLE) {
            let bytes = usize::try_from(length).unwrap_or(usize::MAX);
            self.room.take_in(&handle.file, range.end, bytes)?;
        }
        let mut order = handle.inode.order.lock();
        let shifts =
            flags.intersects(FallocateFlags::COLLAPSE_RANGE | FallocateFlags::INSERT_RANGE);
        let end = if shifts { u64::MAX } else { range.end };
        self.mark_bytes(&handle.inode, &mut order, offset..end)?;
        if caller.uid != 0 {
            self.clear_privileges(&handle.inode, &mut order)?;
        }
        order.version += 1;
        let allocate = || fallocate(&handle.file, flags, offset, length);
        let allocated = self.checked("fallocate", self.calls.lengthy("fallocate", allocate));
        if let Err(Errno::NOSPC | Errno::DQUOT) = allocated {
            self.ship_partial_allocation(&handle.inode, flags)?;
        }
        allocated.inspect_err(|_| self.ship_failure(&handle.inode))?;
        let ticket = self.ship_for(&handle.inode, |file| Change::Allocate {
            file,
            mode,
            offset,
            length,
        });
        self.mark_times(&handle.inode);
        Ok(Changed::new(ticket, ()).waiting(Wait::of_content(offset)))
    }

    /// A file system that runs out of room keeps what it has allocated or zeroed so far. With the order lock held.
    fn ship_partial_allocation(&self, inode: &Inode, flags: FallocateFlags) -> Result<(), Errno> {
        if FallocateFlags::KEEP_SIZE.contains(flags) {
            let stat = self.checked("stat", inode.stat())?;
            let change = AttributeChange {
                size: Some(stat.st_size as u64),
                ..AttributeChange::default()
            };
            self.ship_for(inode, |file| Change::SetAttributes { file, change });
        } else if self.is_bound(inode) {
            self.abandon(
                self.role().shipping.session(),
                "a range may be zeroed in part",
            );
        }
        Ok(())
    }

    /// A change that fails may have moved the time and removed the capabilities before. With the order lock held.
    pub(super) fn ship_failure(&self, inode: &Arc<Inode>) {
        self.mark_times(inode);
        if !self.ship_capability(inode) {
            let name = CAPABILITY;
            self.ship_for(inode, |file| Change::RemoveXattr { file, name });
        }
    }

    /// Gives the secondary back the capabilities that a change has removed there and not here. False when the file has none. With the
    /// order lock held.
    pub(super) fn ship_capability(&self, inode: &Inode) -> bool {
        let name = CAPABILITY;
        match self.checked("getxattr", xattr::value(inode, name)) {
            Ok(value) => {
                let value = &value;
                self.ship_for(inode, |file| Change::SetXattr { file, name, value });
                true
            }
            Err(Errno::NODATA | Errno::OPNOTSUPP) => false,
            Err(_) => {
                self.abandon(
                    self.role().shipping.session(),
                    "an attribute cannot be read",
                );
                true
            }
        }
    }

    /// `fsync(2)` or `fdatasync(2)`: both copies have the file on disk before the request is answered.
    ///
    /// # Errors
    /// As the system call; the copy is given up then (R11).
    pub fn sync(&self, handle: HandleId, is_data_only: bool) -> Result<Changed<()>, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let handle = self.files.get(handle)?;
        // The file may have been unbound since its last write.
        self.bind_on_use(&handle.inode);
        if !is_data_only {
            self.ship_times(&handle.inode);
        }
        self.sync_file(&handle, is_data_only)
    }

    /// The secondary syncs while we do.
    fn sync_file(&self, handle: &OpenFile, is_data_only: bool) -> Result<Changed<()>, Errno> {
        let way = self.ship_way(&handle.inode);
        let ticket = self.ship_sync(&handle.inode, is_data_only);
        self.flush_local(&handle.inode, &handle.file, is_data_only)?;
        self.early_writeback
            .after_sync(&handle.file, &handle.inode.held);
        let others = self.sync_way(&handle.inode, way)?;
        Ok(Changed::of_sync(ticket, others, ()))
    }

    pub(crate) fn ship_sync(&self, inode: &Inode, is_data_only: bool) -> Ticket {
        let ticket = {
            let _order = inode.order.lock();
            self.ship_for(inode, |file| Change::Sync {
                file,
                data_only: is_data_only,
            })
        };
        if ticket != Ticket::NotShipped {
            self.role().shipping.flush();
        }
        ticket
    }

    /// `close(2)` of the last descriptor. Never fails.
    pub fn release(&self, id: HandleId) {
        let Ok(handle) = self.files.get(id) else {
            return;
        };
        handle
            .inode
            .cache_users
            .release(handle.is_uncached && handle.is_writable);
        if handle.is_writable {
            if handle.inode.has_times_pending.load(Ordering::Relaxed) {
                self.ship_times(&handle.inode);
                self.role().shipping.flush_soon();
            }
            self.write_back_replaced(&handle);
        }
        self.files.remove(id);
        self.release_if_removed(&handle.inode);
    }

    /// ext4 and XFS start writeback when a file that was truncated and rewritten is closed, so that a power cut does not leave it empty.
    /// Neither copy opens and closes its file when the application does, so both have to ask for it.
    fn write_back_replaced(&self, handle: &OpenFile) {
        let inode = &handle.inode;
        let has_content = |stat: rustix::fs::Stat| stat.st_size > 0 && stat.st_nlink > 0;
        {
            let mut order = inode.order.lock();
            if !order.is_emptied || !inode.stat().is_ok_and(has_content) {
                return;
            }
            order.is_emptied = false;
            let change = AttributeChange::default();
            self.ship_for(inode, |file| Change::SetAttributes { file, change });
        }
        self.role().shipping.flush_soon();
        self.calls
            .lengthy("fadvise", || content::start_writeback(&handle.file));
    }

    /// `truncate(2)`, `chown(2)`, `chmod(2)` and `utimensat(2)` in one, in this order.
    ///
    /// # Errors
    /// As the system calls. Changes that were made before one of them failed stay, and are shipped.
    pub fn set_attributes(
        &self,
        node: NodeId,
        handle: Option<HandleId>,
        set: SetAttributes,
        caller: Caller,
    ) -> Result<Changed<KernelAttributes>, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let inode = self.inode(node)?;
        if handle.is_none() && set == SetAttributes::default() {
            // The kernel sends this ahead of a write that clears setuid or setgid. It changes nothing, so only the write waits.
            let stat = self.checked("stat", inode.stat())?;
            return Ok(Changed::new(Ticket::NotShipped, self.attributes_of(stat)));
        }
        if set != SetAttributes::default() {
            self.permit_attributes(&inode, set)?;
        }
        let handle = handle.map(|handle| self.files.get(handle)).transpose()?;
        let _changing = self.changing()?;
        self.bind_on_use(&inode);
        let mut order = inode.order.lock();
        self.owners.add(
            set.uid
                .map(|it| (it, false))
                .into_iter()
                .chain(set.gid.map(|it| (it, true))),
        );
        let cut_off = match set.size {
            Some(size) => size..size.max(self.checked("stat", inode.stat())?.st_size as u64),
            None => 0..0,
        };
        order.is_emptied |= cut_off.contains(&0);
        self.mark_bytes(&inode, &mut order, cut_off)?;
        let is_gathered = self.is_gathered_time(&inode, handle.is_some(), set);
        let apply = || self.apply_attributes(&inode, handle.as_deref(), set, caller, &mut order);
        let applied = match set.size {
            Some(_) => self.calls.lengthy("truncate", apply),
            None => self.calls.brief("setattr", apply),
        };
        let stat = self.checked("stat", inode.stat())?;
        let change = shipped_change(set, &stat);
        let ticket = self.ship_for(&inode, |file| Change::SetAttributes { file, change });
        self.checked("set attributes", applied).inspect_err(|_| {
            self.ship_capability(&inode);
        })?;
        let changed = Changed::new(ticket, self.attributes_of(stat));
        if !is_gathered {
            return Ok(changed);
        }
        order.note_gathered(ticket);
        Ok(changed.waiting(Wait::Later))
    }

    fn apply_attributes(
        &self,
        inode: &Inode,
        handle: Option<&OpenFile>,
        set: SetAttributes,
        caller: Caller,
        order: &mut Order,
    ) -> Result<(), Errno> {
        if let Some(size) = set.size {
            order.version += 1;
            self.truncate(inode, handle, size)?;
            inode.held.cached.lock().on_truncate(size);
            if caller.uid != 0 {
                self.clear_privileges(inode, order)?;
            }
        }
        if set.uid.is_some() || set.gid.is_some() {
            let (uid, gid) = (set.uid.map(Uid::from_raw), set.gid.map(Gid::from_raw));
            chownat(&*inode.fd()?, c"", uid, gid, AtFlags::EMPTY_PATH)?;
        }
        if let Some(mode) = set.mode {
            order.lacks_privileges = false;
            chmod(inode.path()?.as_c_str(), Mode::from_raw_mode(mode & 0o7777))?;
        }
        if set.atime.is_some() || set.mtime.is_some() {
            let times = Timestamps {
                last_access: timespec(set.atime),
                last_modification: timespec(set.mtime),
            };
            utimensat(&*inode.fd()?, c"", &times, AtFlags::EMPTY_PATH)?;
        }
        Ok(())
    }

    fn truncate(&self, inode: &Inode, handle: Option<&OpenFile>, size: u64) -> Result<(), Errno> {
        match handle.filter(|handle| handle.is_writable) {
            Some(handle) => ftruncate(&handle.file, size),
            None => ftruncate(self.reopen(inode, WRITE_ONLY)?, size),
        }
    }

    /// Clears setuid and setgid after a write by a user who may not keep them, and ships the new mode. The kernel does
    /// not do that here, because the daemon writes with every right. With the order lock held.
    pub(super) fn clear_privileges(&self, inode: &Inode, order: &mut Order) -> Result<(), Errno> {
        const SETUID: u32 = 0o4000;
        const SETGID: u32 = 0o2000;
        const GROUP_EXECUTE: u32 = 0o010;
        if order.lacks_privileges {
            return Ok(());
        }
        let mode = attributes::permissions(&inode.stat()?);
        // Setgid without group execute used to mean mandatory locking, and stays.
        let setgid = if mode & GROUP_EXECUTE != 0 { SETGID } else { 0 };
        let kept = mode & !(SETUID | setgid);
        if kept != mode {
            chmod(inode.path()?.as_c_str(), Mode::from_raw_mode(kept))?;
            let change = AttributeChange {
                mode: Some(kept),
                ..AttributeChange::default()
            };
            self.ship_for(inode, |file| Change::SetAttributes { file, change });
            // The answer to a write carries no attributes, and a program must not be started with the old ones.
            if let Some(on_stale) = self.on_stale.get() {
                on_stale(inode.node);
            }
        }
        order.lacks_privileges = true;
        Ok(())
    }
}

impl Ticket {
    /// The later of two tickets of one request, where this one may be missing.
    fn unless_none(self, earlier: Ticket) -> Ticket {
        match self {
            Ticket::NotShipped => earlier,
            Ticket::Shipped { .. } => self,
        }
    }
}

/// The attributes that the secondary must set to equal this copy. They are the results, not the request, because "now"
/// and cleared bits were decided here, and one of several changes may have failed.
fn shipped_change(set: SetAttributes, stat: &rustix::fs::Stat) -> AttributeChange {
    let changes_owner = set.uid.is_some() || set.gid.is_some();
    let sets_mode = set.mode.is_some() || set.size.is_some() || changes_owner;
    let sets_mtime = set.mtime.is_some() || set.size.is_some();
    AttributeChange {
        mode: sets_mode.then(|| attributes::permissions(stat)),
        uid: set.uid.map(|_| stat.st_uid),
        gid: set.gid.map(|_| stat.st_gid),
        size: set.size.map(|_| stat.st_size as u64),
        atime: set.atime.map(|_| attributes::atime(stat)),
        mtime: sets_mtime.then(|| attributes::mtime(stat)),
    }
}

/// Writes `data` and returns the length written, which is shorter when the file system becomes full.
fn write_full(file: impl AsFd, offset: u64, data: &[u8]) -> Result<usize, Errno> {
    match content::write(file, offset, data) {
        WriteOutcome {
            bytes: 0,
            failure: Some(errno),
        } => Err(errno),
        WriteOutcome { bytes, .. } => Ok(bytes),
    }
}
