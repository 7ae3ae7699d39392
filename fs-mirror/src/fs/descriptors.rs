//! Descriptors of known objects, fewer than there are objects.
//!
//! The process may have so many files open, and everybody shares them: objects of all modules, files that applications have
//! open, connections and the log. So an object ([`HeldObject`]) keeps its `O_PATH` descriptor only while there is room; the one
//! that was not used for longest gives it up for a file handle, and gets a new one when it is used again. The handle is made
//! when a descriptor is closed, so nothing is paid for it before the room is used up.
//!
//! An object without a name lives as long as its descriptor, which is therefore never closed. A request that removes a
//! name of an object takes the descriptor before ([`HeldObject::fd`]) and gives it back after, because a descriptor in use is
//! not closed either.
//!
//! Where a file system has no handles, or the process may not use them, every object keeps its descriptor, and there
//! can be only so many. The daemon logs that when the directory is opened, and again before the limit is reached.

use std::collections::VecDeque;
use std::ffi::CStr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Weak};

use fanotify::FileHandle;
use parking_lot::Mutex;
use rustix::fs::{CWD, FileType, Mode, OFlags, fstat, openat, readlinkat};
use rustix::process::{Resource, getrlimit};

use crate::cached_pages::CachedPages;
use crate::copy::errno::Errno;
use crate::copy::proc_path::ProcPath;

/// Objects looked at, at most, to make room for one. The next caller goes on from there.
const LOOKED_AT_MAX: usize = 256;
/// Descriptors closed at once when the system refuses another one.
const CLOSED_WHEN_REFUSED: usize = 64;
/// Objects that forgotten ones may outnumber in the queue before it is swept.
const QUEUE_SWEPT_FROM: usize = 1024;

/// The use of the process's descriptors.
#[derive(Debug)]
pub(crate) struct Descriptors {
    /// Files that the process may have open.
    limit: AtomicUsize,
    /// Objects that have a descriptor now.
    objects: AtomicUsize,
    /// Files and directories that applications have open.
    files: AtomicUsize,
    /// Objects whose descriptor may be closed, those that were opened first in front.
    queue: Mutex<VecDeque<Weak<HeldObject>>>,
    is_warned: AtomicBool,
}

impl Descriptors {
    /// For a process that may have `limit` files open.
    pub(crate) fn new(limit: usize) -> Descriptors {
        Descriptors {
            limit: AtomicUsize::new(limit),
            objects: AtomicUsize::new(0),
            files: AtomicUsize::new(0),
            queue: Mutex::default(),
            is_warned: AtomicBool::new(false),
        }
    }

    /// This process's own, with the limit that is in force now.
    pub(crate) fn of_process() -> Arc<Descriptors> {
        static OF_PROCESS: LazyLock<Arc<Descriptors>> =
            LazyLock::new(|| Arc::new(Descriptors::new(0)));
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        OF_PROCESS.limit.store(limit, Ordering::Relaxed);
        Arc::clone(&OF_PROCESS)
    }

    /// The descriptors that objects and applications share. The last quarter belongs to connections, the log and the
    /// copy being applied.
    fn shared_max(&self) -> usize {
        let limit = self.limit.load(Ordering::Relaxed);
        limit - limit / 4
    }

    /// Files that a secondary may keep open to write to; they come out of the last quarter.
    pub(crate) fn content_max(&self) -> usize {
        self.limit.load(Ordering::Relaxed) / 16
    }

    /// Objects may take two thirds of what is shared, and less when applications have more than the rest open.
    fn has_too_many(&self) -> bool {
        let shared = self.shared_max();
        let files = self.files.load(Ordering::Relaxed);
        let objects_max = (shared - shared / 3).min(shared.saturating_sub(files));
        self.objects.load(Ordering::Relaxed) > objects_max
    }

    /// Room for one more file that an application opens.
    ///
    /// # Errors
    /// ENFILE: the daemon needs the remaining descriptors itself.
    pub(crate) fn seat(self: &Arc<Self>) -> Result<Seat, Errno> {
        let seat = Seat(Arc::clone(self));
        let before = self.files.fetch_add(1, Ordering::Relaxed);
        if before >= self.shared_max() {
            return Err(Errno::NFILE);
        }
        Ok(seat)
    }

    /// The same for a descriptor that only makes reads cheaper, and so must leave most of the room to applications.
    pub(crate) fn spare_seat(self: &Arc<Self>) -> Result<Seat, Errno> {
        match self.files.load(Ordering::Relaxed) < self.shared_max() / 8 {
            true => self.seat(),
            false => Err(Errno::NFILE),
        }
    }

    fn add(&self, held: &Arc<HeldObject>) {
        self.objects.fetch_add(1, Ordering::Relaxed);
        if held.volume.mount.is_none() {
            self.warn_of_limit();
            return;
        }
        {
            let mut queue = self.queue.lock();
            queue.push_back(Arc::downgrade(held));
            if queue.len() > QUEUE_SWEPT_FROM + 2 * self.objects.load(Ordering::Relaxed) {
                queue.retain(|held| held.strong_count() > 0);
            }
        }
        for _ in 0..LOOKED_AT_MAX {
            if !self.has_too_many() || self.close_oldest().is_none() {
                return;
            }
        }
    }

    /// Closes the oldest descriptor unless it is in use. True when it was closed; `None` when there is none.
    fn close_oldest(&self) -> Option<bool> {
        let oldest = self.queue.lock().pop_front()?;
        let Some(held) = oldest.upgrade() else {
            return Some(false);
        };
        let is_closed = held.close_unless_used();
        if !is_closed {
            self.queue.lock().push_back(oldest);
        }
        Some(is_closed)
    }

    /// Closes the descriptors that read-only mounts keep and do not use right now. The kernel is not told when replication removes a
    /// directory, so one that a reader has looked at keeps its inode until then. For files, see `removed.rs`.
    pub(crate) fn close_those_of_readers(&self) {
        let mut of_readers = Vec::new();
        self.queue.lock().retain(|held| {
            let is_only_read =
                |held: &Arc<HeldObject>| held.volume.is_only_read.load(Ordering::Relaxed);
            held.upgrade()
                .filter(is_only_read)
                .map(|held| of_readers.push(held))
                .is_none()
        });
        for held in of_readers {
            // The first attempt may only take the mark of a recent use away.
            if !held.close_unless_used() && !held.close_unless_used() {
                self.queue.lock().push_back(Arc::downgrade(&held));
            }
        }
    }

    /// Opens something; when the system refuses because too much is open, a few objects give up theirs first.
    pub(crate) fn with_room<T>(&self, open: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
        match open() {
            Err(Errno::MFILE | Errno::NFILE) => {
                let mut closed = 0;
                for _ in 0..LOOKED_AT_MAX {
                    match self.close_oldest() {
                        Some(is_closed) => closed += usize::from(is_closed),
                        None => break,
                    }
                    if closed == CLOSED_WHEN_REFUSED {
                        break;
                    }
                }
                open()
            }
            outcome => outcome,
        }
    }

    /// Warns the administrator before applications get errors, because no descriptor can be closed here.
    fn warn_of_limit(&self) {
        let (objects, shared) = (self.objects.load(Ordering::Relaxed), self.shared_max());
        if objects > shared - shared / 4 && !self.is_warned.swap(true, Ordering::Relaxed) {
            let limit = self.limit.load(Ordering::Relaxed);
            tracing::warn!(
                objects,
                limit,
                "the file system of a replicated directory gives no file handles, so each file in use takes a descriptor, and \
                 few are left: applications will get \"too many open files\"; raise LimitNOFILE of the service"
            );
        }
    }
}

/// The room that one open file of an application takes.
#[derive(Debug)]
pub(crate) struct Seat(Arc<Descriptors>);

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.files.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The file system that a copy is on.
#[derive(Debug)]
pub(crate) struct Volume {
    descriptors: Arc<Descriptors>,
    /// A real descriptor to open handles with; none where handles cannot be used.
    mount: Option<OwnedFd>,
    /// Its objects are those of a read-only mount, so none has to outlive its names.
    is_only_read: AtomicBool,
}

impl Volume {
    /// `root` is the replicated directory, perhaps an `O_PATH` descriptor.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub(crate) fn new(
        root: impl AsFd,
        descriptors: Arc<Descriptors>,
    ) -> Result<Arc<Volume>, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mount = openat(root, c".", flags, Mode::empty())?;
        let opened = FileHandle::of(&mount).and_then(|handle| handle.open(&mount, OFlags::PATH));
        let mount = match opened {
            Ok(_) => Some(mount),
            Err(errno) => {
                let files_max = descriptors.shared_max();
                tracing::info!(%errno, files_max, "this file system or container has no file handles: at most files_max files can be in use at once");
                None
            }
        };
        Ok(Arc::new(Volume {
            descriptors,
            mount,
            is_only_read: AtomicBool::new(false),
        }))
    }

    /// How many objects one part of a resync may retain, given that each keeps its descriptor on a volume without file handles.
    pub(crate) fn retained_max(&self) -> usize {
        match self.mount {
            Some(_) => usize::MAX,
            None => (self.descriptors.shared_max() / 8).max(1),
        }
    }

    pub(crate) fn set_only_read(&self, is_read_only: bool) {
        self.is_only_read.store(is_read_only, Ordering::Relaxed);
    }

    pub(crate) fn descriptors(&self) -> &Arc<Descriptors> {
        &self.descriptors
    }

    /// The whole path of an object, if it is below the directory.
    fn path_below(&self, object: &OwnedFd) -> Option<Box<[u8]>> {
        let path_of = |fd| readlinkat(CWD, ProcPath::of(fd).as_c_str(), Vec::new()).ok();
        let (root, path) = (path_of(self.mount.as_ref()?)?, path_of(object)?);
        let is_below = path.as_bytes().strip_prefix(root.as_bytes())?.first() == Some(&b'/');
        is_below.then(|| path.into_bytes().into())
    }

    /// Takes care of an object that was just opened with `O_PATH`.
    pub(crate) fn hold(self: &Arc<Self>, fd: OwnedFd) -> Arc<HeldObject> {
        let held = Arc::new(HeldObject {
            volume: Arc::clone(self),
            cached: Mutex::default(),
            state: Mutex::new(DescriptorState {
                fd: Some(Arc::new(fd)),
                handle: None,
                path: None,
                was_used: false,
                stays_open: false,
            }),
        });
        self.descriptors.add(&held);
        held
    }
}

/// One object, by its descriptor or by its handle.
#[derive(Debug)]
pub(crate) struct HeldObject {
    volume: Arc<Volume>,
    state: Mutex<DescriptorState>,
    pub(crate) cached: Mutex<CachedPages>,
}

#[derive(Debug)]
struct DescriptorState {
    fd: Option<Arc<OwnedFd>>,
    /// Made when the descriptor was closed for the first time.
    handle: Option<FileHandle>,
    /// The object's path at that time, because a file that is opened by its handle need not know its name.
    path: Option<Box<[u8]>>,
    was_used: bool,
    stays_open: bool,
}

impl HeldObject {
    /// The object's `O_PATH` descriptor, which stays open as long as the answer lives.
    ///
    /// # Errors
    /// ESTALE: the object went away behind our back. Otherwise as `open(2)`.
    pub(crate) fn fd(self: &Arc<Self>) -> Result<Arc<OwnedFd>, Errno> {
        let fd = {
            let mut state = self.state.lock();
            if let Some(fd) = &state.fd {
                let fd = Arc::clone(fd);
                state.was_used = true;
                return Ok(fd);
            }
            let (Some(handle), Some(mount)) = (&state.handle, &self.volume.mount) else {
                // It was released.
                return Err(Errno::STALE);
            };
            let flags = OFlags::PATH | OFlags::NOFOLLOW;
            let open = || handle.open(mount, flags);
            let fd = Arc::new(self.volume.descriptors.with_room(open)?);
            state.fd = Some(Arc::clone(&fd));
            fd
        };
        self.volume.descriptors.add(self);
        Ok(fd)
    }

    /// A path that leads to this very object, whatever its names are.
    ///
    /// # Errors
    /// As [`HeldObject::fd`].
    pub(crate) fn path(self: &Arc<Self>) -> Result<ObjectPath, Errno> {
        let fd = self.fd()?;
        Ok(ObjectPath {
            path: ProcPath::of(&*fd),
            _fd: fd,
        })
    }

    /// Opens something of this object; see [`Descriptors::with_room`].
    pub(crate) fn with_room<T>(&self, open: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
        self.volume.descriptors.with_room(open)
    }

    /// The descriptor, if the object has one.
    pub(crate) fn open_fd(&self) -> Option<Arc<OwnedFd>> {
        self.state.lock().fd.clone()
    }

    /// The object was found again as `fd`: saves opening it when it has no descriptor.
    ///
    /// # Errors
    /// Gives `fd` back when that is another object, which has got the inode number of this one.
    pub(crate) fn find_again(self: &Arc<Self>, fd: OwnedFd) -> Result<(), OwnedFd> {
        {
            let mut state = self.state.lock();
            if state.fd.is_some() {
                return Ok(());
            }
            if state.handle.is_none() || FileHandle::of(&fd).ok() != state.handle {
                return Err(fd);
            }
            state.fd = Some(Arc::new(fd));
        }
        self.volume.descriptors.add(self);
        Ok(())
    }

    /// Closes the descriptor of an object that has left the tree. A request in progress keeps its own reference.
    pub(crate) fn release(&self) {
        if self.state.lock().fd.take().is_some() {
            self.volume
                .descriptors
                .objects
                .fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Puts another descriptor of the object in the place of the open one.
    pub(crate) fn replace(&self, fd: OwnedFd) {
        if let Some(open) = &mut self.state.lock().fd {
            *open = Arc::new(fd);
        }
    }

    /// The descriptor is not closed from now on, whatever the file system says of names.
    pub(crate) fn stay_open(&self) {
        self.state.lock().stays_open = true;
    }

    /// Where the object was when its descriptor was closed last.
    pub(crate) fn former_path(&self) -> Option<Box<[u8]>> {
        self.state.lock().path.clone()
    }

    /// True when the descriptor is closed now.
    fn close_unless_used(&self) -> bool {
        // A thread that holds the lock uses the descriptor.
        let Some(mut state) = self.state.try_lock() else {
            return false;
        };
        let DescriptorState {
            fd,
            handle,
            path,
            was_used,
            stays_open,
        } = &mut *state;
        let Some(open) = fd else { return true };
        let is_in_use = std::mem::take(was_used) || *stays_open || Arc::strong_count(open) > 1;
        let Ok(stat) = fstat(&**open) else {
            return false;
        };
        if is_in_use || (stat.st_nlink == 0 && !self.volume.is_only_read.load(Ordering::Relaxed)) {
            return false;
        }
        if handle.is_none() {
            *handle = FileHandle::of(&**open).ok();
        }
        if handle.is_none() {
            return false;
        }
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            // The kernel may not know the name of a file that was opened by its handle: it returns `/` then.
            *path = self.volume.path_below(open).or_else(|| path.take());
        }
        *fd = None;
        self.volume
            .descriptors
            .objects
            .fetch_sub(1, Ordering::Relaxed);
        true
    }
}

/// A path below `/proc/self/fd`, valid as long as this lives.
pub(crate) struct ObjectPath {
    path: ProcPath,
    _fd: Arc<OwnedFd>,
}

impl ObjectPath {
    pub(crate) fn as_c_str(&self) -> &CStr {
        self.path.as_c_str()
    }
}

impl Drop for HeldObject {
    fn drop(&mut self) {
        if self.state.get_mut().fd.is_some() {
            self.volume
                .descriptors
                .objects
                .fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
