//! With `cache="writeback"`, the pages and times that the kernel has gathered arrive ahead of an `fsync` or a `close`. They are only queued,
//! and that call waits once for all of them.

use crate::copy::errno::Errno;
use crate::fs::attributes::{self, SetAttributes, TimeChange};
use crate::fs::inodes::{Inode, Order};
use crate::fs::shipping::{Completion, Ticket, Wait};
use crate::fs::{Changed, Fs, HandleId, SMALL_CHANGE_BYTES};
use crate::stream::change::{AttributeChange, Change};

impl<C: Completion> Fs<C> {
    /// `close(2)` of any descriptor. `None`: there is nothing to wait for.
    ///
    /// # Errors
    /// This server may not serve any more.
    pub fn close(&self, handle: HandleId) -> Result<Option<Changed<()>>, Errno> {
        if !self.gathers_writes() {
            return Ok(None);
        }
        let inode = &self.files.get(handle)?.inode;
        let gathered = inode.order.lock().gathered;
        if gathered.is_none_or(|ticket| self.role().shipping.is_acknowledged(ticket)) {
            return Ok(None);
        }
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let mut order = inode.order.lock();
        // A change of nothing, which the secondary acknowledges after the others of this file.
        let change = AttributeChange::default();
        let ticket = self.ship_for(inode, |file| Change::SetAttributes { file, change });
        order.note_gathered(ticket);
        Ok(Some(Changed::new(ticket, ()).waiting(Wait::Always)))
    }

    /// True when the kernel passes on the time that it has kept for a file. It names an open file then, which `utimensat` never does, or
    /// repeats the time that the file has, as after each change of its names. With the order lock held.
    pub(super) fn is_gathered_time(
        &self,
        inode: &Inode,
        has_handle: bool,
        set: SetAttributes,
    ) -> bool {
        let others = SetAttributes { mtime: None, ..set };
        if !self.gathers_writes() || others != SetAttributes::default() {
            return false;
        }
        let is_repeated = |time| {
            inode
                .stat()
                .is_ok_and(|now| attributes::mtime(&now) == time)
        };
        match set.mtime {
            Some(TimeChange::To(time)) => has_handle || is_repeated(time),
            Some(TimeChange::Now) | None => false,
        }
    }
}

impl Order {
    pub(super) fn note_gathered(&mut self, ticket: Ticket) {
        if ticket != Ticket::NotShipped {
            self.gathered = Some(ticket);
        }
    }
}
