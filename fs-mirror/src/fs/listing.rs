//! Telling a secondary that resynchronises which names there are, one directory at a time (see `resync`).
//!
//! A directory is listed under the namespace lock, so no name comes or goes meanwhile. Each object is described under
//! its own order lock, and from then on every change of it is shipped. The objects found are kept here for the resync,
//! because a request may list too: renaming into a directory that is not listed yet lists it at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::FileType;

use crate::copy::errno::Errno;
use crate::fs::Fs;
use crate::fs::attributes;
use crate::fs::entries::FollowedDirectory;
use crate::fs::inode_read;
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::names;
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::xattr;
use crate::journal::marks::{FileMarks, Marked};
use crate::stream::change::{AttributeChange, Change, FileId};

/// An object that a listing has bound. The resync that takes it gives its reference back.
#[derive(Debug)]
pub(crate) struct ListedObject {
    pub(crate) inode: Arc<Inode>,
    pub(crate) file: FileId,
    /// The bytes to compare, within its length when it was bound. Later writes are shipped as they are written.
    pub(crate) bytes: FileMarks,
}

impl<C: Completion> Fs<C> {
    /// Binds the replicated directory itself in `session` and returns it, to be listed first. The copies differ at most in what is
    /// `marked`; unless that is everything, no request may be under way.
    pub(crate) fn begin_resync(&self, session: u64, marked: Marked) -> Arc<Inode> {
        let _namespace = self.lock_namespace();
        self.unlisted.lock().clear();
        self.forgotten.lock().clear();
        self.journal.linked_files.lock().clear();
        if !self.needs_whole_listing.swap(false, Ordering::AcqRel) && !marked.is_whole() {
            self.unlisted.lock().insert(FileId::ROOT, marked);
            self.on_use_session.store(session, Ordering::Release);
        }
        self.inodes.begin_session(session);
        self.listing_session.store(session, Ordering::Relaxed);
        self.listed_count.store(0, Ordering::Relaxed);
        for left in std::mem::take(&mut *self.found.lock()) {
            self.release_node(left.inode.node, 1);
        }
        let root = self.inodes.root();
        let _order = root.order.lock();
        root.binding.bind(session, FileId::ROOT, 1);
        Arc::clone(root)
    }

    /// True when the resync of this session lists only what the journals have marked. Ask before its first listing.
    pub(crate) fn is_from_journals(&self, session: u64) -> bool {
        self.on_use_session.load(Ordering::Acquire) == session
    }

    /// Takes the objects that listings have bound since the last call.
    pub(crate) fn take_found(&self) -> Vec<ListedObject> {
        std::mem::take(&mut *self.found.lock())
    }

    /// The marks of those `directories` that have not been listed. `None` if a request has found more objects, which must be taken first.
    pub(crate) fn unlisted<'a>(
        &self,
        session: u64,
        directories: impl Iterator<Item = (FileId, &'a Inode)>,
    ) -> Option<Vec<(&'a Inode, Marked)>> {
        let _namespace = self.lock_namespace();
        let marks_of = |file| {
            self.unlisted
                .lock()
                .get(&file)
                .cloned()
                .unwrap_or_else(Marked::whole)
        };
        let unlisted = directories.filter(|(_, inode)| inode.binding.listed_in(session).is_none());
        let is_complete = self.found.lock().is_empty();
        is_complete.then(|| {
            unlisted
                .map(|(file, inode)| (inode, marks_of(file)))
                .collect()
        })
    }

    /// Notes that the resync takes no more objects. False when a request has found some meanwhile, which it must take first.
    pub(crate) fn end_listing(&self) -> bool {
        let _namespace = self.lock_namespace();
        let is_over = self.found.lock().is_empty();
        if is_over {
            self.listing_session.store(0, Ordering::Relaxed);
        }
        is_over
    }

    /// True when a resync will compare the content of an object that is described now. With the namespace lock held.
    pub(super) fn is_listing(&self, session: u64) -> bool {
        self.listing_session.load(Ordering::Relaxed) == session
    }

    /// How many names listings have described in the running resync.
    pub(crate) fn listed_count(&self) -> u64 {
        self.listed_count.load(Ordering::Relaxed)
    }

    /// Ships the end of a resync: its acknowledgement says that the secondary has applied and synced everything.
    pub(crate) fn ship_barrier(&self, session: u64) -> Ticket {
        self.sweep_times();
        let ticket = self.role().shipping.ship(session, &Change::Barrier);
        self.role().shipping.flush();
        ticket
    }

    /// Waits while too much is in flight for another listing.
    pub(crate) fn pace(&self) {
        self.role().shipping.reserve(0);
    }

    /// Ends the session, because a part of the tree cannot be described to the secondary.
    pub(crate) fn abandon(&self, session: u64, reason: &'static str) {
        self.role().shipping.abandon(session, reason);
    }

    /// Sends the shipped changes.
    pub(crate) fn flush(&self) {
        self.role().shipping.flush();
    }

    /// Gives back the reference of something found.
    pub(crate) fn release_found(&self, inode: &Arc<Inode>) {
        // A pending time would keep the file and its descriptor until the next sweep.
        if !inode.is_directory() {
            self.ship_times(inode);
        }
        self.release_node(inode.node, 1);
    }

    /// Lists `directory` unless it was listed already. With no lock held.
    pub(crate) fn list(&self, directory: &Arc<Inode>, session: u64) {
        let _namespace = self.lock_namespace();
        self.list_or_abandon(directory, session);
    }

    /// Lists `directory`, and before it every directory above that is not listed. With the namespace lock held.
    pub(super) fn list_upwards(&self, directory: &Arc<Inode>, session: u64) {
        let listed = self.list_path(directory, session);
        let is_listed = directory.binding.listed_in(session).is_some();
        match listed {
            Ok(()) if is_listed => {}
            Ok(()) => self.abandon_listing(session, Errno::NOENT),
            Err(errno) => self.abandon_listing(session, errno),
        }
    }

    fn list_path(&self, directory: &Arc<Inode>, session: u64) -> Result<(), Errno> {
        let mut parent = Arc::clone(self.inodes.root());
        self.list_or_abandon(&parent, session);
        if directory.node == NodeId::ROOT {
            return Ok(());
        }
        for name in self.path_below_root(directory)?.split(|byte| *byte == b'/') {
            let (fd, stat) = self.open_child(&parent, name)?;
            parent = self.inodes.acquire(fd, &stat);
            self.list_or_abandon(&parent, session);
            // The kernel refers to everything on the way to `directory`.
            self.release_node(parent.node, 1);
        }
        Ok(())
    }

    /// Lists `directory` unless it was listed already. With the namespace lock held.
    pub(super) fn list_or_abandon(&self, directory: &Inode, session: u64) {
        if directory.binding.listed_in(session).is_some() {
            return;
        }
        if let Err(errno) = self.checked("list", self.list_locked(directory, session)) {
            self.abandon_listing(session, errno);
        }
    }

    fn abandon_listing(&self, session: u64, errno: Errno) {
        tracing::warn!(%errno, "could not list a directory for the secondary: closing the session");
        self.role()
            .shipping
            .abandon(session, "a directory cannot be listed");
    }

    fn list_locked(&self, directory: &Inode, session: u64) -> Result<(), Errno> {
        let Some(file) = directory.binding.file_in(session) else {
            return Ok(());
        };
        let mut marked = self
            .unlisted
            .lock()
            .remove(&file)
            .unwrap_or_else(Marked::whole);
        if directory.is_gone() {
            return Ok(());
        }
        let place = FollowedDirectory {
            session,
            directory: file,
        };
        let Some(names) = marked.names() else {
            return self.list_all(place, directory, marked);
        };
        // Some of the names come from the peer.
        for name in names.iter().filter(|name| names::check(name).is_ok()) {
            if !self.list_name(place, directory, name, marked.take_child(name))? {
                self.role()
                    .shipping
                    .ship(session, &Change::Absent { parent: file, name });
            }
        }
        let _order = directory.order.lock();
        let change = AttributeChange {
            mtime: Some(attributes::mtime(&directory.stat()?)),
            ..AttributeChange::default()
        };
        self.role()
            .shipping
            .ship(session, &Change::SetAttributes { file, change });
        directory.binding.set_listed(session);
        Ok(())
    }

    fn list_all(
        &self,
        place: FollowedDirectory,
        directory: &Inode,
        mut marked: Marked,
    ) -> Result<(), Errno> {
        let FollowedDirectory {
            session,
            directory: file,
        } = place;
        {
            let _order = directory.order.lock();
            let attributes = attributes::on_wire(&directory.stat()?);
            self.role().shipping.ship(
                session,
                &Change::DirectoryBegin {
                    directory: file,
                    attributes,
                },
            );
            if file == FileId::ROOT {
                // No entry describes the root, so its attributes have no other place.
                self.flag_store.lift(&*directory.fd()?)?;
                self.ship_xattr_values(directory, file, session, &replicated_names(directory)?)?;
            }
        }

        self.open_stream(directory)?.read(0, |listed| {
            if names::check(listed.name).is_ok() {
                self.list_name(
                    place,
                    directory,
                    listed.name,
                    marked.take_child(listed.name),
                )?;
            }
            Ok(true)
        })?;
        let _order = directory.order.lock();
        let attributes = attributes::on_wire(&directory.stat()?);
        self.role().shipping.ship(
            session,
            &Change::DirectoryEnd {
                directory: file,
                attributes,
            },
        );
        directory.binding.set_listed(session);
        Ok(())
    }

    /// False when nothing that is replicated has this name.
    fn list_name(
        &self,
        place: FollowedDirectory,
        directory: &Inode,
        name: &[u8],
        marked: Marked,
    ) -> Result<bool, Errno> {
        let (fd, stat) = match self.open_child(directory, name) {
            Ok(child) => child,
            Err(Errno::XDEV) => {
                tracing::warn!(name = %name.escape_ascii(), "another file system is mounted inside: not replicated");
                return Ok(false);
            }
            Err(Errno::NOENT) => return Ok(false),
            Err(e) => return Err(e),
        };
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if self.is_local_name(directory, name, is_directory)? {
            return Ok(false);
        }
        let inode = self.inodes.acquire(fd, &stat);
        let shipped = self.try_ship_entry(place, name, &inode, marked);
        self.release_node(inode.node, 1);
        shipped.map(|_| true)
    }

    /// Describes an object under a name. With the namespace lock held.
    pub(super) fn ship_entry(
        &self,
        place: FollowedDirectory,
        name: &[u8],
        inode: &Arc<Inode>,
    ) -> Ticket {
        self.checked(
            "describe",
            self.try_ship_entry(place, name, inode, Marked::whole()),
        )
        .unwrap_or_else(|errno| {
            self.abandon_listing(place.session, errno);
            Ticket::NotShipped
        })
    }

    fn try_ship_entry(
        &self,
        place: FollowedDirectory,
        name: &[u8],
        inode: &Arc<Inode>,
        marked: Marked,
    ) -> Result<Ticket, Errno> {
        let FollowedDirectory {
            session,
            directory: parent,
        } = place;
        let _order = inode.order.lock();
        let stat = inode.stat()?;
        let target = inode_read::target_if_link(inode, &stat)?;
        let Some(kind) = attributes::kind(&stat, &target) else {
            return Ok(Ticket::NotShipped);
        };
        let attributes = attributes::on_wire(&stat);
        self.flag_store.lift(&*inode.fd()?)?;
        let xattrs = replicated_names(inode)?;
        let is_linked = stat.st_nlink > 1 && !inode.is_directory();
        if is_linked {
            self.journal.linked_files.lock().insert(stat.st_ino);
        }
        let known = inode.binding.file_in(session);
        let file = known.unwrap_or_else(|| self.next_file_id());
        let is_forgotten = known.is_none() && self.forgotten.lock().remove(&inode.node);
        if known.is_none()
            && !is_forgotten
            && let Some(size) = self.unmarked_size(inode, &stat, &marked)?
        {
            self.expect(place, name, &stat, size);
        }
        self.listed_count.fetch_add(1, Ordering::Relaxed);
        let entry = Change::Entry {
            parent,
            name,
            file,
            kind,
            attributes,
            xattrs: &xattrs,
        };
        let ticket = self.role().shipping.ship(session, &entry);
        let last = self.ship_xattr_values(inode, file, session, &xattrs)?;
        if known.is_some() {
            inode.binding.add_name();
        } else {
            inode.binding.bind(session, file, 1);
            // The secondary may make such a file anew, while its marks are those of this name alone.
            let is_whole = is_linked || is_forgotten;
            self.remember(
                inode,
                file,
                attributes.size,
                if is_whole { Marked::whole() } else { marked },
            );
        }
        Ok(last.unwrap_or(ticket))
    }

    /// Keeps directories, to be listed, and files with content, to be compared.
    fn remember(&self, inode: &Arc<Inode>, file: FileId, size: u64, marked: Marked) {
        let mut bytes = FileMarks::default();
        if inode.kind == FileType::RegularFile {
            bytes = marked.bytes_within(size);
        } else if inode.is_directory() && !marked.is_whole() {
            self.unlisted.lock().insert(file, marked);
        }
        if (inode.is_directory() || !bytes.is_empty()) && self.inodes.pin(inode) {
            self.found.lock().push(ListedObject {
                inode: Arc::clone(inode),
                file,
                bytes,
            });
        }
    }

    pub(super) fn ship_xattr_values(
        &self,
        inode: &Inode,
        file: FileId,
        session: u64,
        names: &[u8],
    ) -> Result<Option<Ticket>, Errno> {
        let mut last = None;
        for name in names
            .split(|byte| *byte == 0)
            .filter(|name| !name.is_empty())
        {
            let value = xattr::value(inode, name)?;
            last = Some(self.role().shipping.ship(
                session,
                &Change::SetXattr {
                    file,
                    name,
                    value: &value,
                },
            ));
        }
        Ok(last)
    }
}

/// The names of the attributes that are compared, each followed by NUL.
pub(super) fn replicated_names(inode: &Inode) -> Result<Vec<u8>, Errno> {
    let mut kept = xattr::names(inode)?;
    if kept.split(|byte| *byte == 0).all(xattr::is_replicated) {
        return Ok(kept);
    }
    let all = std::mem::take(&mut kept);
    for name in all
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty() && xattr::is_replicated(name))
    {
        kept.extend_from_slice(name);
        kept.push(0);
    }
    Ok(kept)
}
