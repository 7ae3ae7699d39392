//! Sends a large append before the local write, so that both servers write at the same time.
//!
//! Only appends qualify, because a truncation undoes them on the secondary if the local write fails.

use rustix::fs::{fstat, fstatvfs};

use crate::fs::handles::OpenFile;
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Fs, Writing};
use crate::stream::change::{AttributeChange, Change};
use crate::tuning::CacheMode;

/// A smaller local write is too short to be worth the checks.
const WRITE_BYTES_MIN: usize = 64 << 10;
/// A write that may exceed a limit of the file system must fail here first. A secondary that refuses it would be dropped.
const FREE_BYTES_MIN: u64 = 256 << 20;
const FILE_BYTES_MAX: u64 = 1 << 40;

impl<C: Completion> Fs<C> {
    /// Ships and sends the write if it qualifies. Call it with the order lock held, after the journal has the mark (R9).
    pub(super) fn send_ahead(&self, handle: &OpenFile, writing: Writing<'_>) -> Option<Ticket> {
        let Writing { offset, data, .. } = writing;
        let qualifies = self.cache() == CacheMode::WriteThrough
            && data.len() >= WRITE_BYTES_MIN
            && offset < FILE_BYTES_MAX
            && self
                .role()
                .shipping
                .is_peer_equal(self.role().shipping.session())
            && fstat(&handle.file).is_ok_and(|stat| stat.st_size as u64 == offset)
            && fstatvfs(&handle.file)
                .is_ok_and(|disk| disk.f_bavail * disk.f_frsize >= FREE_BYTES_MIN);
        qualifies.then(|| {
            let ticket = self.ship_for(&handle.inode, |file| Change::Write { file, offset, data });
            self.role().shipping.flush();
            ticket
        })
    }

    /// Truncates the secondary's file where a short or failed local write has ended. Call it under the same order lock.
    pub(super) fn undo_send_ahead(&self, handle: &OpenFile, end: u64) -> Ticket {
        let change = AttributeChange {
            size: Some(end),
            ..AttributeChange::default()
        };
        self.ship_for(&handle.inode, |file| Change::SetAttributes { file, change })
    }
}
