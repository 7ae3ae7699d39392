//! `copy_file_range(2)`: each server copies within its own disk, where the file system may share the blocks.

use parking_lot::MutexGuard;
use rustix::fs::copy_file_range;

use crate::fs::inodes::{Inode, Order};
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Caller, Changed, Errno, Fs, HandleId, SMALL_CHANGE_BYTES};
use crate::stream::change::{COPIED_BYTES_MAX, Change, FileId};

/// The arguments of a copy.
#[derive(Clone, Copy, Debug)]
pub struct Copying {
    /// The file that is read.
    pub source: HandleId,
    /// Offset in `source`, in bytes.
    pub source_offset: u64,
    /// The file that is written.
    pub target: HandleId,
    /// Offset in `target`, in bytes.
    pub offset: u64,
    /// Bytes.
    pub length: u64,
}

impl<C: Completion> Fs<C> {
    /// `copy_file_range(2)` for `caller`. The value is the number of bytes copied.
    ///
    /// # Errors
    /// As the system call. EOPNOTSUPP when the secondary needs the bytes: the kernel then copies by reading and writing.
    pub fn copy_range(&self, copying: Copying, caller: Caller) -> Result<Changed<u32>, Errno> {
        let Copying {
            source_offset,
            offset,
            ..
        } = copying;
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let (from, to) = (
            self.files.get(copying.source)?,
            self.files.get(copying.target)?,
        );
        if to.is_synchronous {
            // The kernel sends no fsync after a copy.
            return Err(Errno::OPNOTSUPP);
        }
        self.permit_change(&to.inode, false)?;
        let _changing = self.changing()?;
        self.bind_source(&from.inode);
        self.bind_on_use(&to.inode);
        let (_source_order, mut order) = lock_both(&from.inode, &to.inode);
        let session = self.role().shipping.session();
        let on_wire = self.numbers_for_copy(session, &from.inode, &to.inode)?;
        let size = self.checked("stat", from.inode.stat())?.st_size as u64;
        let length = copying
            .length
            .min(size.saturating_sub(source_offset))
            .min(COPIED_BYTES_MAX.into());
        self.room
            .take_in(&to.file, offset + length, length as usize)?;
        self.mark_bytes(&to.inode, &mut order, offset..offset + length)?;
        if caller.uid != 0 {
            self.clear_privileges(&to.inode, &mut order)?;
        }
        order.version += 1;
        let (mut read_at, mut write_at) = (source_offset, offset);
        let copied = self.calls.lengthy("copy", || {
            copy_file_range(
                &from.file,
                Some(&mut read_at),
                &to.file,
                Some(&mut write_at),
                length as usize,
            )
        });
        let copied = self.checked("copy", copied);
        let copied = self.check_writeback(&from.inode, &from.file).and(copied);
        let length = copied.inspect_err(|_| self.ship_failure(&to.inode))? as u32;
        let ticket = on_wire.map_or(Ticket::NotShipped, |(source, file)| {
            self.role().shipping.ship(
                session,
                &Change::CopyRange {
                    source,
                    source_offset,
                    file,
                    offset,
                    length,
                },
            )
        });
        self.mark_times(&to.inode);
        for inode in [&from.inode, &to.inode] {
            self.early_writeback.count(&inode.held, length.into());
        }
        Ok(Changed::new(ticket, length))
    }

    /// Binds a file that is only read, unless the attempt would end the session.
    fn bind_source(&self, source: &Inode) {
        let session = self.role().shipping.session();
        if self.is_bound(source) || !self.binds_on_use(session) {
            return;
        }
        let _namespace = self.lock_namespace();
        if self.checked_path(source).is_some() && self.is_local_object(source) == Some(false) {
            self.bind_locked(source, session);
        }
    }

    /// The numbers of source and target; `None` when the secondary does not follow the target. With both order locks held.
    fn numbers_for_copy(
        &self,
        session: u64,
        source: &Inode,
        target: &Inode,
    ) -> Result<Option<(FileId, FileId)>, Errno> {
        let Some(target) = target.binding.file_in(session) else {
            return Ok(None);
        };
        // The content of a file without a name may still be on its way.
        let is_there = self.role().shipping.is_peer_equal(session) && !source.is_gone();
        match source.binding.file_in(session) {
            Some(source) if is_there => Ok(Some((source, target))),
            Some(_) | None => Err(Errno::OPNOTSUPP),
        }
    }
}

/// Takes the lock of the lower number first, because another request may copy the other way.
fn lock_both<'a>(
    source: &'a Inode,
    target: &'a Inode,
) -> (Option<MutexGuard<'a, Order>>, MutexGuard<'a, Order>) {
    let before = (source.node.0 < target.node.0).then(|| source.order.lock());
    let of_target = target.order.lock();
    let after = (source.node.0 > target.node.0).then(|| source.order.lock());
    (before.or(after), of_target)
}
