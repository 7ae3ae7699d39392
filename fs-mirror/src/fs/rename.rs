//! Moving names.

use std::sync::Arc;

use rustix::fs::{FileType, RenameFlags, renameat_with};

use crate::copy::errno::Errno;
use crate::fs::Caller;
use crate::fs::Changed;
use crate::fs::Fs;
use crate::fs::SMALL_CHANGE_BYTES;
use crate::fs::entries::FollowedDirectory;
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::marking::NameIn;
use crate::fs::names;
use crate::fs::shipping::{Completion, Ticket};
use crate::journal::marks::joined;
use crate::journal::renames::{MOVED_BYTES_MIN, Missed, Rename};
use crate::stream::change::Change;

/// The arguments of a rename.
#[derive(Clone, Copy, Debug)]
pub struct Renaming<'a> {
    /// Directory of the old name.
    pub parent: NodeId,
    /// The old name.
    pub name: &'a [u8],
    /// Directory of the new name.
    pub new_parent: NodeId,
    /// The new name.
    pub new_name: &'a [u8],
    /// The flags of `renameat2(2)`.
    pub flags: u32,
}

impl<C: Completion> Fs<C> {
    /// `renameat2(2)`.
    ///
    /// # Errors
    /// As the system call; EINVAL for `RENAME_WHITEOUT` unless the tuning allows it; EXDEV between local and replicated files.
    pub fn rename(&self, renaming: Renaming<'_>) -> Result<Changed<()>, Errno> {
        let Renaming {
            parent,
            name,
            new_parent,
            new_name,
            flags,
        } = renaming;
        names::check(name)?;
        names::check(new_name)?;
        let mode = RenameFlags::from_bits_retain(flags);
        let mut allowed = RenameFlags::NOREPLACE | RenameFlags::EXCHANGE;
        allowed.set(RenameFlags::WHITEOUT, self.role().allows_whiteouts);
        if !allowed.contains(mode) {
            return Err(Errno::INVAL);
        }
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let (from, to) = (self.inode(parent)?, self.inode(new_parent)?);
        self.permit_rename(renaming, &from, &to)?;
        let _changing = self.changing()?;
        let _namespace = self.lock_namespace();
        let is_local = self.is_local_rename(renaming, &from, &to)?;
        let place = if is_local {
            // Bound for their times.
            self.place(&from);
            self.place(&to);
            None
        } else {
            self.list_both(&from, &to);
            self.place(&to)
        };
        let ship = || match is_local {
            true => Ticket::NotShipped,
            false => self.ship_rename(renaming, &from, &to),
        };
        let replaced = self.replaced(renaming, place, &from, &to);
        let victim = self.checked("stat", replaced)?;
        let (old, new) = ((&**from, name), (&**to, new_name));
        self.mark_move(old, Some(new))?;
        self.mark_move(new, mode.contains(RenameFlags::EXCHANGE).then_some(old))?;
        if mode.contains(RenameFlags::WHITEOUT) {
            self.mark_creation(old, false)?;
        }
        let rename = || renameat_with(&*from.fd()?, name, &*to.fd()?, new_name, mode);
        // ext4 begins to write a file back when it replaces another one.
        self.checked("rename", self.calls.lengthy("rename", rename))?;
        let ticket = match victim {
            Replaced::Same => {
                return Ok(Changed::new(Ticket::NotShipped, ()));
            }
            Replaced::Object(victim) => {
                let ticket = ship();
                self.after_removal(Some(victim));
                ticket
            }
            Replaced::Nothing => ship(),
        };
        if ticket == Ticket::NotShipped && !is_local {
            self.note_missed(old, new, mode.contains(RenameFlags::EXCHANGE));
        }
        self.note_moved_name(old, new);
        if mode.contains(RenameFlags::EXCHANGE) {
            self.note_moved_name(new, old);
            if from.node != to.node {
                self.mark_times_of_directory(old);
                self.mark_times_of_directory(new);
            }
        }
        self.mark_times(&from);
        self.mark_times(&to);
        if mode.contains(RenameFlags::WHITEOUT) {
            return Ok(Changed::new(
                self.register_whiteout(&from, name, ticket)?,
                (),
            ));
        }
        Ok(Changed::new(ticket, ()))
    }

    /// Each server has created its own whiteout in the same step as the rename. The creation that follows only binds that of the
    /// secondary, and gives it the same attributes. Returns the last ticket.
    fn register_whiteout(
        &self,
        parent: &Arc<Inode>,
        name: &[u8],
        renamed: Ticket,
    ) -> Result<Ticket, Errno> {
        if renamed == Ticket::NotShipped {
            return Ok(renamed);
        }
        let stat = self.checked("stat", self.stat_child(parent, name))?;
        let owner = Caller {
            uid: stat.st_uid,
            gid: stat.st_gid,
        };
        let whiteout = self.register(parent, name, stat.st_mode, owner)?;
        self.release_node(whiteout.inode.node, 1);
        Ok(match whiteout.ticket {
            Ticket::NotShipped => renamed,
            created => created,
        })
    }

    /// XFS moves the time of a directory that an exchange gives another parent.
    fn mark_times_of_directory(&self, (parent, name): NameIn<'_>) {
        if let Ok(stat) = self.stat_child(parent, name)
            && let Some(moved) = self.inodes.get(self.inodes.node_of(stat.st_ino))
            && moved.is_directory()
        {
            self.place(&moved);
            self.mark_times(&moved);
        }
    }

    /// Remembers a rename that the secondary has missed, if that may spare its resync much.
    fn note_missed(&self, old: NameIn<'_>, new: NameIn<'_>, is_exchange: bool) {
        if self.journal.generation().is_none() {
            return;
        }
        let bytes_of = |(parent, name): NameIn<'_>| match self.stat_child(parent, name) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode).is_dir() => u64::MAX,
            Ok(stat) => stat.st_size as u64,
            Err(_) => 0,
        };
        let bytes = bytes_of(new).max(if is_exchange { bytes_of(old) } else { 0 });
        // The paths that marks remember are out of date below a directory that has moved.
        let path_of = |(parent, name): NameIn<'_>| {
            let directory = self.checked_path(parent);
            directory.map(|directory| joined(&directory, name))
        };
        if bytes >= MOVED_BYTES_MIN
            && let (Some(from), Some(to)) = (path_of(old), path_of(new))
        {
            self.journal.renames.lock().note(Missed {
                rename: Rename { from, to },
                bytes,
                is_exchange,
            });
        }
    }

    /// True when both names are local; EXDEV when anything would cross the border.
    fn is_local_rename(
        &self,
        renaming: Renaming<'_>,
        from: &Inode,
        to: &Inode,
    ) -> Result<bool, Errno> {
        let Some(border) = &self.border else {
            return Ok(false);
        };
        let (from, to) = (from.fd()?, to.fd()?);
        let flags = RenameFlags::from_bits_retain(renaming.flags);
        border.check_rename((&*from, renaming.name), (&*to, renaming.new_name), flags)?;
        border.is_local((&*from, renaming.name))
    }

    /// Lists the other directory first when the secondary follows only one of the two: a rename is shipped only between
    /// directories that it follows.
    fn list_both(&self, from: &Arc<Inode>, to: &Arc<Inode>) {
        match (self.place(from), self.place(to)) {
            (None, None) | (Some(_), Some(_)) => {}
            (Some(place), None) => self.list_upwards(to, place.session),
            (None, Some(place)) => self.list_upwards(from, place.session),
        }
    }

    /// The object that the new name leads to before the rename.
    fn replaced(
        &self,
        renaming: Renaming<'_>,
        place: Option<FollowedDirectory>,
        from: &Inode,
        to: &Inode,
    ) -> Result<Replaced, Errno> {
        if renaming.flags & !RenameFlags::WHITEOUT.bits() != 0 {
            return Ok(Replaced::Nothing);
        }
        let Some(victim) = self.victim(place, to, renaming.new_name)? else {
            return Ok(Replaced::Nothing);
        };
        if place.is_none() {
            return Ok(Replaced::Object(victim));
        }
        let moved = self.stat_child(from, renaming.name)?;
        // Two names of one object: rename(2) does nothing, and says it succeeded.
        Ok(if moved.st_ino == victim.stat.st_ino {
            Replaced::Same
        } else {
            Replaced::Object(victim)
        })
    }

    fn ship_rename(&self, renaming: Renaming<'_>, from: &Inode, to: &Inode) -> Ticket {
        let Renaming {
            name,
            new_name,
            flags,
            ..
        } = renaming;
        let session = self.role().shipping.session();
        let (Some(parent), Some(new_parent)) = (
            from.binding.listed_in(session),
            to.binding.listed_in(session),
        ) else {
            return Ticket::NotShipped;
        };
        self.role().shipping.ship(
            session,
            &Change::Rename {
                parent,
                name,
                new_parent,
                new_name,
                flags,
            },
        )
    }
}

#[derive(Debug)]
enum Replaced {
    Nothing,
    /// The name already leads to the object that is moved.
    Same,
    Object(crate::fs::dir_write::Victim),
}
