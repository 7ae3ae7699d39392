//! New objects: giving them to their owner, knowing them, telling the secondary.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Gid, Mode, Stat, Uid, chmod, chownat};

use crate::copy::errno::Errno;
use crate::copy::proc_path::ProcPath;
use crate::fs::Caller;
use crate::fs::Changed;
use crate::fs::Fs;
use crate::fs::KernelAttributes;
use crate::fs::attributes;
use crate::fs::inode_read;
use crate::fs::inodes::Inode;
use crate::fs::shipping::{Completion, Ticket};
use crate::stream::change::{Change, FileId};

/// A directory whose names the secondary follows.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowedDirectory {
    pub(super) session: u64,
    pub(super) directory: FileId,
}

impl<C: Completion> Fs<C> {
    /// The place in the stream for changes of names in `directory`, if the secondary follows them. With the namespace
    /// lock held.
    pub(super) fn place(&self, directory: &Inode) -> Option<FollowedDirectory> {
        let session = self.role().shipping.session();
        if self.binds_on_use(session) {
            self.bind_locked(directory, session);
            self.list_or_abandon(directory, session);
        }
        directory
            .binding
            .listed_in(session)
            .map(|directory| FollowedDirectory { session, directory })
    }

    /// Registers the object just made as `name` with the `mode` the caller asked for. With the namespace lock held.
    pub(super) fn register(
        &self,
        parent: &Arc<Inode>,
        name: &[u8],
        mode: u32,
        caller: Caller,
    ) -> Result<RegisteredObject, Errno> {
        let (fd, stat) = self.open_child(parent, name)?;
        let stat = give_to(parent, &fd, stat, mode, caller)?;
        self.note_creator(caller);
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let place = self.place_of_name(parent, name, is_directory)?;
        let inode = self.inodes.acquire(fd, &stat);
        let ticket = match place {
            Some(place) => self.ship_creation(place, name, &inode, &stat)?,
            None => Ticket::NotShipped,
        };
        self.mark_times(parent);
        self.note_fresh_name(parent, &inode);
        Ok(RegisteredObject {
            attributes: self.attributes_of(stat),
            inode,
            ticket,
        })
    }

    /// A group that is inherited from the directory says nothing about the accounts of this server.
    pub(super) fn note_creator(&self, caller: Caller) {
        self.owners.add([(caller.uid, false), (caller.gid, true)]);
    }

    fn ship_creation(
        &self,
        place: FollowedDirectory,
        name: &[u8],
        inode: &Inode,
        stat: &Stat,
    ) -> Result<Ticket, Errno> {
        let target = inode_read::target_if_link(inode, stat)?;
        let Some(kind) = attributes::kind(stat, &target) else {
            return Ok(Ticket::NotShipped);
        };
        let file = self.next_file_id();
        let create = Change::Create {
            parent: place.directory,
            name,
            file,
            kind,
            attributes: attributes::on_wire(stat),
        };
        let _order = inode.order.lock();
        let ticket = self.role().shipping.ship(place.session, &create);
        inode.binding.bind(place.session, file, 1);
        if inode.is_directory() {
            inode.binding.set_listed(place.session);
        }
        Ok(ticket)
    }
}

/// A new object that is known now.
#[derive(Debug)]
pub(super) struct RegisteredObject {
    pub(super) inode: Arc<Inode>,
    pub(super) attributes: KernelAttributes,
    pub(super) ticket: Ticket,
}

impl RegisteredObject {
    pub(super) fn changed(self) -> Changed<KernelAttributes> {
        Changed::new(self.ticket, self.attributes)
    }
}

/// Makes the caller the owner of an object that the daemon has created. The group comes from a setgid directory; the
/// file system below has seen to that.
pub(super) fn give_to(
    parent: &Inode,
    fd: &OwnedFd,
    stat: Stat,
    mode: u32,
    caller: Caller,
) -> Result<Stat, Errno> {
    const SETGID: u32 = 0o2000;
    const LOST_WITH_OWNER: u32 = 0o6000;
    let uid = (stat.st_uid != caller.uid).then_some(caller.uid);
    let takes_group =
        stat.st_gid != caller.gid && attributes::permissions(&parent.stat()?) & SETGID == 0;
    let gid = takes_group.then_some(caller.gid);
    if uid.is_none() && gid.is_none() {
        return Ok(stat);
    }
    chownat(
        fd,
        c"",
        uid.map(Uid::from_raw),
        gid.map(Gid::from_raw),
        AtFlags::EMPTY_PATH,
    )?;
    let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
    if is_file && mode & LOST_WITH_OWNER != 0 {
        chmod(
            ProcPath::of(fd).as_c_str(),
            Mode::from_raw_mode(attributes::permissions(&stat)),
        )?;
    }
    rustix::fs::fstat(fd)
}
