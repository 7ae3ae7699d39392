//! Finds names that are one file on one copy and two files on the other. Pure.

use std::collections::HashMap;

use crate::stream::probe::ObjectStatus;

/// The memory for files of which some names are still to come, and what one costs besides its path.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
const ENTRY_BYTES: usize = 96;

/// The files of one copy that have several names, by inode number.
#[derive(Default)]
pub(super) struct Links {
    open: HashMap<u64, FirstName>,
    bytes: usize,
}

struct FirstName {
    path: Vec<u8>,
    inode_on_other: u64,
    names_left: u64,
}

pub(super) enum LinkVerdict {
    Fits,
    /// This earlier name seems to be the same file here, and another one on the other copy.
    Suspect(Vec<u8>),
    NoRoom,
}

impl Links {
    pub(super) fn see(
        &mut self,
        path: &[u8],
        here: &ObjectStatus,
        inode_on_other: u64,
    ) -> LinkVerdict {
        if here.links < 2 {
            return LinkVerdict::Fits;
        }
        let Some(first) = self.open.get_mut(&here.inode) else {
            if self.bytes >= REMEMBERED_BYTES_MAX {
                return LinkVerdict::NoRoom;
            }
            self.bytes += ENTRY_BYTES + path.len();
            let first = FirstName {
                path: path.to_vec(),
                inode_on_other,
                names_left: here.links - 1,
            };
            self.open.insert(here.inode, first);
            return LinkVerdict::Fits;
        };
        let verdict = match first.inode_on_other == inode_on_other {
            true => LinkVerdict::Fits,
            false => LinkVerdict::Suspect(first.path.clone()),
        };
        first.names_left -= 1;
        if first.names_left == 0 {
            self.bytes -= ENTRY_BYTES + first.path.len();
            self.open.remove(&here.inode);
        }
        verdict
    }
}
