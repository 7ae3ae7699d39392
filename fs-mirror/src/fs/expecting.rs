//! Tells the secondary what it must have, where the primary relies on that and sends only the rest (R9).
//!
//! A part of an object that no journal has marked was on both copies at the checkpoint. If the secondary lacks it, something has
//! damaged its copy, and the journals cannot say what else. Marks alone do not tell an old file from a new one, whose holes have no
//! marks either.

use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::fs::{FileType, Stat};

use crate::copy::content::has_data;
use crate::fs::entries::FollowedDirectory;
use crate::fs::inodes::Inode;
use crate::fs::shipping::Completion;
use crate::fs::{Errno, Fs, names};
use crate::journal::marks::Marked;
use crate::stream::notice::Expected;

impl<C: Completion> Fs<C> {
    /// The secondary has an object of this kind under this name, of at least `size_min` bytes.
    pub(super) fn expect(&self, place: FollowedDirectory, name: &[u8], stat: &Stat, size_min: u64) {
        let expected = Expected {
            parent: place.directory.0,
            name: name.to_vec(),
            mode: stat.st_mode,
            size_min,
        };
        self.role().shipping.expect(place.session, expected);
    }

    /// The size that the secondary's object has at least; `None` when the marks let it be missing. With the namespace lock and the
    /// order lock held.
    pub(super) fn unmarked_size(
        &self,
        inode: &Inode,
        stat: &Stat,
        marked: &Marked,
    ) -> Result<Option<u64>, Errno> {
        if marked.is_whole() {
            return Ok(None);
        }
        if inode.is_directory() {
            return Ok(self.has_unmarked_name(inode, marked)?.then_some(0));
        }
        let size = stat.st_size as u64;
        let gaps = marked.gaps_within(size);
        if inode.kind != FileType::RegularFile || gaps.is_empty() {
            return Ok(None);
        }
        // A marked write makes data of its whole block.
        let block = (stat.st_blksize as u64).max(1);
        let whole_blocks = |gap: &Range<u64>| {
            let end = if gap.end == size {
                size
            } else {
                gap.end / block * block
            };
            gap.start.next_multiple_of(block)..end
        };
        let file = self.open_for_resync(inode)?;
        let mut gaps = gaps.iter().rev().map(whole_blocks);
        Ok(gaps.find_map(|gap| end_of_data(&file, gap)))
    }

    fn has_unmarked_name(&self, directory: &Inode, marked: &Marked) -> Result<bool, Errno> {
        let mut is_found = false;
        self.open_stream(directory)?.read(0, |listed| {
            // Not every file system says here which kind a name has.
            let is_local = |is_directory| self.is_local_name(directory, listed.name, is_directory);
            is_found = names::check(listed.name).is_ok()
                && marked.leaves_out(listed.name)
                && !is_local(false)?
                && !is_local(true)?;
            Ok(!is_found)
        })?;
        Ok(is_found)
    }
}

/// The offset behind the last of these bytes that is no hole.
fn end_of_data(file: &OwnedFd, bytes: Range<u64>) -> Option<u64> {
    let has_data_from = |offset| has_data(file, offset..bytes.end);
    if bytes.is_empty() || !has_data_from(bytes.start) {
        return None;
    }
    let (mut with, mut without) = (bytes.start, bytes.end - 1);
    if has_data_from(without) {
        return Some(bytes.end);
    }
    while with + 1 < without {
        let middle = with.midpoint(without);
        match has_data_from(middle) {
            true => with = middle,
            false => without = middle,
        }
    }
    Some(without)
}
