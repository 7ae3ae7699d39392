//! Requests that change names. Each holds the namespace lock across the local change and its shipping.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::{AtFlags, Dev, FileType, Mode, OFlags, Stat};
use rustix::fs::{linkat, mkdirat, mknodat, openat, symlinkat, unlinkat};

use crate::copy::errno::Errno;
use crate::fs::Caller;
use crate::fs::Changed;
use crate::fs::Fs;
use crate::fs::KernelAttributes;
use crate::fs::SMALL_CHANGE_BYTES;
use crate::fs::creator::set_umask;
use crate::fs::entries::{FollowedDirectory, RegisteredObject};
use crate::fs::handles::HandleId;
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::names;
use crate::fs::shipping::{Completion, Ticket};
use crate::stream::change::Change;

/// Where a new object goes, and for whom.
#[derive(Clone, Copy, Debug)]
pub struct NewObject<'a> {
    /// The directory.
    pub parent: NodeId,
    /// The name.
    pub name: &'a [u8],
    /// Kind and permission bits as in `st_mode`, before the umask.
    pub mode: u32,
    /// The caller's umask; counts only where the directory has no default ACL.
    pub umask: u32,
    /// The caller, who becomes the owner.
    pub caller: Caller,
}

impl NewObject<'_> {
    pub(super) fn permissions(&self) -> Mode {
        Mode::from_raw_mode(self.mode & 0o7777)
    }
}

impl<C: Completion> Fs<C> {
    /// `open(2)` with `O_CREAT`. The reference to the new object counts as one lookup.
    ///
    /// # Errors
    /// As the system call.
    pub fn create(
        &self,
        new: NewObject<'_>,
        flags: u32,
    ) -> Result<Changed<(KernelAttributes, HandleId)>, Errno> {
        let open_flags = OFlags::from_bits_retain(flags);
        let below = self.access_below(open_flags)
            | OFlags::CREATE
            | OFlags::EXCL
            | OFlags::NOFOLLOW
            | OFlags::CLOEXEC;
        let descriptors = self.inodes.descriptors();
        let seat = descriptors.seat()?;
        let made = self.make(new, |parent| {
            let parent = parent.fd()?;
            descriptors.with_room(|| openat(&*parent, new.name, below, new.permissions()))
        });
        match made {
            Ok((file, registered)) => {
                let RegisteredObject {
                    inode,
                    attributes,
                    ticket,
                } = registered;
                let handle = self.add_handle(inode, file, flags, seat);
                Ok(Changed::new(ticket, (attributes, handle)))
            }
            Err(Errno::EXIST) if !open_flags.contains(OFlags::EXCL) => {
                self.open_existing(new, flags)
            }
            Err(e) => Err(e),
        }
    }

    /// Opens a file that another process has created first, when the caller did not ask for `O_EXCL`.
    fn open_existing(
        &self,
        new: NewObject<'_>,
        flags: u32,
    ) -> Result<Changed<(KernelAttributes, HandleId)>, Errno> {
        let attributes = self.lookup(new.parent, new.name)?;
        let opened = self.open(attributes.node, flags).and_then(|handle| {
            let truncates = OFlags::from_bits_retain(flags).contains(OFlags::TRUNC);
            let set = crate::fs::SetAttributes {
                size: truncates.then_some(0),
                ..Default::default()
            };
            let changed = self.set_attributes(attributes.node, Some(handle), set, new.caller)?;
            Ok(changed.map(|attributes| (attributes, handle)))
        });
        if opened.is_err() {
            self.forget(attributes.node, 1);
        }
        opened
    }

    /// `mknod(2)`: a regular file, named pipe, socket or device.
    ///
    /// # Errors
    /// As the system call.
    pub fn make_node(
        &self,
        new: NewObject<'_>,
        device: Dev,
    ) -> Result<Changed<KernelAttributes>, Errno> {
        let kind = FileType::from_raw_mode(new.mode);
        let ((), registered) = self.make(new, |parent| {
            mknodat(&*parent.fd()?, new.name, kind, new.permissions(), device)
        })?;
        Ok(registered.changed())
    }

    /// `mkdir(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn make_directory(&self, new: NewObject<'_>) -> Result<Changed<KernelAttributes>, Errno> {
        let new = NewObject {
            mode: new.mode | FileType::Directory.as_raw_mode(),
            ..new
        };
        let ((), registered) = self.make(new, |parent| {
            mkdirat(&*parent.fd()?, new.name, new.permissions())
        })?;
        Ok(registered.changed())
    }

    /// `symlink(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn make_link(
        &self,
        new: NewObject<'_>,
        target: &[u8],
    ) -> Result<Changed<KernelAttributes>, Errno> {
        let ((), registered) =
            self.make(new, |parent| symlinkat(target, &*parent.fd()?, new.name))?;
        Ok(registered.changed())
    }

    /// The steps that all creations share. If the new object cannot be taken in, it is removed again.
    fn make<T>(
        &self,
        new: NewObject<'_>,
        make: impl FnOnce(&Inode) -> Result<T, Errno>,
    ) -> Result<(T, RegisteredObject), Errno> {
        names::check(new.name)?;
        self.admit_growth(0)?;
        let parent = self.inode(new.parent)?;
        self.permit_change(&parent, true)?;
        set_umask(new.umask)?;
        let _changing = self.changing()?;
        let _namespace = self.lock_namespace();
        let is_directory = FileType::from_raw_mode(new.mode) == FileType::Directory;
        let paths = self.mark_creation((&parent, new.name), is_directory)?;
        // A listing that this request causes must not find the new name.
        self.place_of_name(&parent, new.name, is_directory)?;
        // Before, because a creation that fails may move the time too.
        self.mark_times(&parent);
        let made = self.on_disk("create", || make(&parent))?;
        match self.register(&parent, new.name, new.mode, new.caller) {
            Ok(registered) => {
                registered.inode.order.lock().paths = paths;
                Ok((made, registered))
            }
            Err(e) => {
                let flags = if is_directory {
                    AtFlags::REMOVEDIR
                } else {
                    AtFlags::empty()
                };
                unlinkat(&*parent.fd()?, new.name, flags)?;
                Err(e)
            }
        }
    }

    /// `link(2)`: one more name for an object. The reference given counts as one lookup.
    ///
    /// # Errors
    /// As the system call.
    pub fn link(
        &self,
        node: NodeId,
        parent: NodeId,
        name: &[u8],
    ) -> Result<Changed<KernelAttributes>, Errno> {
        names::check(name)?;
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let (inode, parent) = (self.inode(node)?, self.inode(parent)?);
        self.permit_change(&inode, false)?;
        self.permit_change(&parent, true)?;
        let is_unnamed = inode.is_gone();
        if is_unnamed {
            self.ship_unnamed(&inode, &parent, name)?;
        }
        let _changing = self.changing()?;
        let _namespace = self.lock_namespace();
        let is_local = self.is_local_name(&parent, name, false)?;
        let was_local = self.is_local_object(&inode);
        if was_local.is_some_and(|was_local| was_local != is_local) {
            return Err(Errno::XDEV);
        }
        let place = if is_local {
            if was_local.is_some() && inode.stat()?.st_nlink == 1 {
                // Saves the search for a replicated name that a file with several names needs.
                inode.is_left_out.store(true, Ordering::Relaxed);
            }
            self.place_of_name(&parent, name, false)?
        } else {
            self.place_for_link(&inode, &parent)
        };
        if was_local.is_none() && !is_local && !is_unnamed && self.was_left_out(&inode) {
            return Err(Errno::XDEV);
        }
        self.mark_link(&inode, (&parent, name))?;
        self.on_disk("link", || {
            linkat(
                &*inode.fd()?,
                c"",
                &*parent.fd()?,
                name,
                AtFlags::EMPTY_PATH,
            )
        })?;
        let ticket = place.map_or(Ticket::NotShipped, |place| {
            self.ship_link(place, &inode, name)
        });
        if is_unnamed && let Ok((named, _)) = self.open_child(&parent, name) {
            // The first descriptor never learns the name, which marks and bindings need.
            inode.replace_descriptor(named);
        }
        self.mark_times(&parent);
        self.note_fresh_name(&parent, &inode);
        let stat = inode.stat()?;
        inode.note_name(&stat, &parent, name);
        if !self.inodes.pin(&inode) {
            return Err(Errno::STALE);
        }
        Ok(Changed::new(ticket, self.attributes_of(stat)))
    }

    /// Lists the directory of the new name first when the secondary knows the object. Otherwise the secondary would
    /// lose the object if its other names were removed before that listing.
    fn place_for_link(&self, inode: &Inode, parent: &Arc<Inode>) -> Option<FollowedDirectory> {
        let session = self.role().shipping.session();
        if self.binds_on_use(session) {
            self.bind_locked(inode, session);
        }
        let place = self.place(parent);
        if place.is_none() && inode.binding.file_in(session).is_some() {
            self.list_upwards(parent, session);
        }
        self.place(parent)
    }

    fn ship_link(&self, place: FollowedDirectory, inode: &Arc<Inode>, name: &[u8]) -> Ticket {
        match inode.binding.file_in(place.session) {
            Some(file) => {
                inode.binding.add_name();
                self.role().shipping.ship(
                    place.session,
                    &Change::Link {
                        file,
                        parent: place.directory,
                        name,
                    },
                )
            }
            // The object was local under a name that is gone, or had none when the session began. No resync would send its content.
            None if !self.is_listing(place.session) => {
                self.abandon(place.session, "a local file got a replicated name");
                Ticket::NotShipped
            }
            // The object's other names are in directories that are not listed yet, so the secondary does not know it.
            None => self.ship_entry(place, name, inode),
        }
    }

    /// `unlink(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn unlink(&self, parent: NodeId, name: &[u8]) -> Result<Changed<()>, Errno> {
        self.remove(parent, name, AtFlags::empty())
    }

    /// `rmdir(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn remove_directory(&self, parent: NodeId, name: &[u8]) -> Result<Changed<()>, Errno> {
        self.remove(parent, name, AtFlags::REMOVEDIR)
    }

    fn remove(&self, parent: NodeId, name: &[u8], flags: AtFlags) -> Result<Changed<()>, Errno> {
        names::check(name)?;
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let parent = self.inode(parent)?;
        self.permit_removal(&parent, name)?;
        let _changing = self.changing()?;
        let _namespace = self.lock_namespace();
        let is_directory = flags.contains(AtFlags::REMOVEDIR);
        let place = self.place_of_name(&parent, name, is_directory)?;
        let victim = self.checked("stat", self.victim(place, &parent, name))?;
        self.mark_move((&parent, name), None)?;
        let unlink = || unlinkat(&*parent.fd()?, name, flags);
        self.checked("unlink", self.calls.lengthy("unlink", unlink))?;
        let ticket = place.map_or(Ticket::NotShipped, |place| {
            let parent = place.directory;
            let change = if is_directory {
                Change::Rmdir { parent, name }
            } else {
                Change::Unlink { parent, name }
            };
            self.role().shipping.ship(place.session, &change)
        });
        self.after_removal(victim);
        self.mark_times(&parent);
        Ok(Changed::new(ticket, ()))
    }

    /// The object that is about to lose the name `name` in a directory that the secondary follows as `place`, if it does.
    /// The kernel holds a reference to every object that it removes.
    pub(super) fn victim(
        &self,
        place: Option<FollowedDirectory>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Option<Victim>, Errno> {
        let stat = match self.stat_child(parent, name) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Ok(None),
            Err(errno) => return Err(errno),
        };
        let Some(inode) = self.inodes.get(self.inodes.node_of(stat.st_ino)) else {
            return Ok(None);
        };
        // Now, because the descriptor that is taken below must stay the object's own.
        self.regain_name(&inode);
        inode.forget_name(parent, name);
        let fd = match inode.fd() {
            Ok(fd) => fd,
            // Somebody replaced it in the real directory: nobody can be using this one.
            Err(Errno::STALE) => return Ok(None),
            Err(errno) => return Err(errno),
        };
        if let Some(place) = place {
            if inode.is_directory() {
                // The directory is empty here, or rmdir(2) refuses. The secondary's may hold names until it is listed.
                self.list_or_abandon(&inode, place.session);
            } else if stat.st_nlink > 1 && self.binds_on_use(place.session) {
                // Bound now, while it has this name: it may live on under others.
                self.bind_locked(&inode, place.session);
            }
        }
        Ok(Some(Victim {
            inode,
            stat,
            is_told: place.is_some(),
            _fd: fd,
        }))
    }

    /// The name was removed, here and on the wire.
    pub(super) fn after_removal(&self, victim: Option<Victim>) {
        let Some(victim) = victim else { return };
        let Victim { inode, stat, .. } = &victim;
        if inode.is_directory() {
            inode.mark_removed();
            self.note_removed_directory(inode);
            return;
        }
        if stat.st_nlink > 1 {
            inode.doubt_name();
        }
        if !victim.is_told {
            return;
        }
        let session = self.role().shipping.session();
        let is_unknown = inode.binding.file_in(session).is_some() && inode.binding.remove_name();
        // The remaining names are in directories that the resync has yet to list: it will find a new object there.
        // After a resync from the journals they are names that it had no need to list.
        let is_listed_later = self.is_listing(session) || !self.binds_on_use(session);
        if is_unknown && stat.st_nlink > 1 && is_listed_later {
            let _order = inode.order.lock();
            self.ship_for(inode, |file| Change::Forget { file });
            inode.binding.unbind();
            if self.is_listing(session) {
                self.forgotten.lock().insert(inode.node);
            }
        }
    }
}

/// An object before it loses a name.
#[derive(Debug)]
pub(super) struct Victim {
    pub(super) inode: Arc<Inode>,
    pub(super) stat: Stat,
    /// The secondary knows the name.
    is_told: bool,
    /// Without a descriptor the object would go with its last name, though somebody may use it still.
    _fd: Arc<OwnedFd>,
}
