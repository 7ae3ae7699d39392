//! Objects of the tree that the primary can name, and the operations on them.
//!
//! An object is held by an `O_PATH` descriptor or a file handle (see `fs/descriptors.rs`): no rename can redirect it and no
//! symbolic link is followed. Content is opened through that, when first needed, and at most [`OPEN_FILES_MAX`] files stay
//! open.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Gid, Mode, OFlags, Stat, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use crate::Copy;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::Keeper;
use crate::copy::content::{self, CAPABILITY};
use crate::copy::probing::LOCAL_XATTRS;
use crate::copy::{InodeKey, MovedIn, OWN_ATTRIBUTE};
use crate::fs::descriptors::{HeldObject, ObjectPath};
use crate::fs::{TimeChange, timespec};
use crate::stream::change::{AttributeChange, Attributes, FileId, Time};

/// Files that stay open for reading and writing.
pub(crate) const OPEN_FILES_MAX: usize = 1024;

/// Capabilities have 24 bytes at the most so far.
const CAPABILITY_BYTES_MAX: usize = 256;

/// One object.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) id: FileId,
    pub(crate) inode: InodeKey,
    pub(crate) file_type: FileType,
    pub(super) held: Arc<HeldObject>,
    content: Mutex<Option<Arc<OwnedFd>>>,
    was_used: AtomicBool,
    /// It was truncated to nothing, and the application has not closed it since.
    is_emptied: AtomicBool,
    risk: Option<Risk>,
    doubted: Option<Doubted>,
    /// The move that brought this directory into the copy, if somebody moved it.
    pub(crate) moved_in: Option<MovedIn>,
}

/// Only this copy may have the content: it is set aside before its first change.
#[derive(Debug)]
struct Risk {
    keeper: Arc<Keeper>,
    is_kept: Mutex<bool>,
    are_attributes_kept: Mutex<bool>,
}

/// The content may not be on the disk: it is given up before it is compared.
#[derive(Debug)]
struct Doubted {
    copy: Arc<Copy>,
    is_given_up: Mutex<bool>,
}

/// Files that are open now. When there are too many, one that was not used lately is closed.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    queue: Mutex<VecDeque<Weak<Object>>>,
    max: usize,
}

impl Object {
    pub(crate) fn new(id: FileId, held: Arc<HeldObject>, stat: &Stat) -> Object {
        Object {
            id,
            inode: InodeKey::of(stat),
            file_type: FileType::from_raw_mode(stat.st_mode),
            held,
            content: Mutex::new(None),
            was_used: AtomicBool::new(true),
            is_emptied: AtomicBool::new(false),
            risk: None,
            doubted: None,
            moved_in: None,
        }
    }

    /// The same for an object that this session has found and not made. Content that only this copy has goes to
    /// `keeper`, if there is one. Content that may not be on the disk of `doubted` is rewritten.
    pub(crate) fn found(self, keeper: Option<&Arc<Keeper>>, doubted: Option<&Arc<Copy>>) -> Object {
        let is_file = self.file_type == FileType::RegularFile;
        let risk = keeper.map(|keeper| Risk {
            keeper: keeper.clone(),
            // Only a regular file has content.
            is_kept: Mutex::new(!is_file),
            are_attributes_kept: Mutex::new(false),
        });
        let doubted = doubted.filter(|copy| is_file && copy.must_be_rewritten(self.inode));
        let doubted = doubted.map(|copy| Doubted {
            copy: copy.clone(),
            is_given_up: Mutex::new(false),
        });
        Object {
            risk,
            doubted,
            ..self
        }
    }

    /// Sets aside content that only this copy may have. Call it before the content is changed or the last name is
    /// removed.
    pub(crate) fn keep_own_content(&self) -> Result<(), ApplyError> {
        let Some(risk) = self.risk.as_ref().filter(|risk| !risk.keeper.is_over()) else {
            return Ok(());
        };
        let mut is_kept = risk.is_kept.lock();
        if !*is_kept {
            let former = self.held.former_path();
            let keeper = &risk.keeper;
            keeper.keep_content(&*self.fd()?, self.inode, former.as_deref())?;
            *is_kept = true;
            *risk.are_attributes_kept.lock() = true;
        }
        Ok(())
    }

    /// Saves the owner, mode and extended attributes that only this copy may have, if `will_change` says so.
    fn keep_own_attributes(&self, will_change: impl FnOnce() -> bool) -> Result<(), ApplyError> {
        let Some(risk) = self.risk.as_ref().filter(|risk| !risk.keeper.is_over()) else {
            return Ok(());
        };
        let mut are_kept = risk.are_attributes_kept.lock();
        if !*are_kept && will_change() {
            risk.keeper
                .keep_attributes(&*self.fd()?, self.held.former_path().as_deref())?;
            *are_kept = true;
        }
        Ok(())
    }

    /// To be called before anything of the content is compared or changed. After a failed writeback it is not enough to write it again
    /// in place: ext4 may count a block as never written although a later write of it, and a sync, succeeded.
    pub(crate) fn give_up_doubted(
        self: &Arc<Self>,
        open_files: &OpenFiles,
    ) -> Result<(), ApplyError> {
        let Some(doubted) = &self.doubted else {
            return Ok(());
        };
        let mut is_given_up = doubted.is_given_up.lock();
        if *is_given_up {
            return Ok(());
        }
        self.keep_own_content()?;
        let before = self.stat()?;
        let capability = self.capability()?;
        let content = self.content(open_files)?;
        for size in [0, before.st_size as u64] {
            rustix::fs::ftruncate(&content, size).map_err(during("truncate"))?;
        }
        // Takes the error of the failed writeback, whose content is gone now.
        let _ = rustix::fs::fdatasync(&content);
        if let Some(capability) = capability {
            self.set_xattr(CAPABILITY, &capability)?;
        }
        let mtime = Time {
            seconds: before.st_mtime,
            nanoseconds: before.st_mtime_nsec as u32,
        };
        self.set_times(None, Some(mtime))?;
        doubted.copy.set_rewritten(self.inode);
        *is_given_up = true;
        Ok(())
    }

    /// The capabilities of a program, which the kernel removes when the content changes.
    fn capability(&self) -> Result<Option<Vec<u8>>, ApplyError> {
        let mut value = vec![0; CAPABILITY_BYTES_MAX];
        match rustix::fs::getxattr(self.proc_path()?.as_c_str(), CAPABILITY, &mut value[..]) {
            Ok(length) => {
                value.truncate(length);
                Ok(Some(value))
            }
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            Err(errno) => Err(during("read extended attribute")(errno)),
        }
    }

    /// The `O_PATH` descriptor; the object keeps it while the answer lives.
    pub(crate) fn fd(&self) -> Result<Arc<OwnedFd>, ApplyError> {
        self.held.fd().map_err(during("open again"))
    }

    /// Notes that the object has no name any more, whatever the file system says: it lives as long as its descriptor.
    pub(crate) fn mark_removed(&self) {
        self.held.stay_open();
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.file_type == FileType::Directory
    }

    pub(crate) fn stat(&self) -> Result<Stat, ApplyError> {
        rustix::fs::fstat(&*self.fd()?).map_err(during("stat"))
    }

    /// Opens the object itself again, with the rights in `flags`.
    pub(crate) fn reopen(&self, flags: OFlags) -> Result<OwnedFd, Errno> {
        let path = self.held.path()?;
        let flags = flags | OFlags::CLOEXEC;
        self.held
            .with_room(|| rustix::fs::openat(CWD, path.as_c_str(), flags, Mode::empty()))
    }

    /// The content of a regular file, for reading and writing.
    pub(crate) fn content(
        self: &Arc<Self>,
        open_files: &OpenFiles,
    ) -> Result<Arc<OwnedFd>, ApplyError> {
        if self.file_type != FileType::RegularFile {
            return Err(ApplyError::WrongKind(self.id));
        }
        let mut content = self.content.lock();
        self.was_used.store(true, Ordering::Relaxed);
        if let Some(open) = &*content {
            return Ok(open.clone());
        }
        let open = Arc::new(
            self.reopen(OFlags::RDWR | OFlags::NOATIME)
                .map_err(during("open file"))?,
        );
        *content = Some(open.clone());
        drop(content);
        open_files.on_opened(self);
        Ok(open)
    }

    pub(crate) fn write(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        offset: u64,
        data: &[u8],
    ) -> Result<(), ApplyError> {
        self.give_up_doubted(open_files)?;
        self.keep_own_content()?;
        let content = self.content(open_files)?;
        match content::write(&content, offset, data).failure {
            None => Ok(()),
            Some(errno) => Err(during("write to file")(errno)),
        }
    }

    /// Fills `buffer` from `offset` unless the file ends before, and returns the length.
    pub(crate) fn read(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<usize, ApplyError> {
        let content = self.content(open_files)?;
        let mut filled = 0;
        while filled < buffer.len() {
            match rustix::io::pread(&content, &mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(during("read file")(errno)),
            }
        }
        Ok(filled)
    }

    pub(crate) fn allocate(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        mode: u32,
        offset: u64,
        length: u64,
    ) -> Result<(), ApplyError> {
        self.give_up_doubted(open_files)?;
        let content = self.content(open_files)?;
        let flags = FallocateFlags::from_bits_retain(mode);
        let bytes = offset..offset.saturating_add(length);
        // A hole where there is one loses nothing, and a copy of the file would take the room that it is to make.
        if flags != content::PUNCH || content::has_data(&content, bytes.clone()) {
            self.keep_own_content()?;
        }
        match rustix::fs::fallocate(&content, flags, offset, length) {
            Err(Errno::OPNOTSUPP) => content::imitate_allocation(&content, flags, bytes),
            outcome => outcome,
        }
        .map_err(during("allocate space"))
    }

    pub(crate) fn sync(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        data_only: bool,
    ) -> Result<(), ApplyError> {
        let synced = match self.file_type {
            FileType::RegularFile => {
                let content = self.content(open_files)?;
                if data_only {
                    rustix::fs::fdatasync(&content)
                } else {
                    rustix::fs::fsync(&content)
                }
            }
            FileType::Directory => self
                .reopen(OFlags::RDONLY | OFlags::DIRECTORY)
                .and_then(rustix::fs::fsync),
            // Nothing of these is cached but the inode, which the next sync of the directory writes.
            _ => Ok(()),
        };
        synced.map_err(ApplyError::NotSynced)
    }

    /// Makes every attribute what the primary has, touching only what differs from `now`.
    pub(crate) fn set_all(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        now: &Stat,
        wanted: &Attributes,
    ) -> Result<(), ApplyError> {
        let size_differs =
            self.file_type == FileType::RegularFile && now.st_size as u64 != wanted.size;
        let owner_differs = now.st_uid != wanted.uid || now.st_gid != wanted.gid;
        let mode_differs = now.st_mode & 0o7777 != wanted.mode;
        let mtime = Time {
            seconds: now.st_mtime,
            nanoseconds: now.st_mtime_nsec as u32,
        };
        self.set(
            open_files,
            &AttributeChange {
                size: size_differs.then_some(wanted.size),
                uid: owner_differs.then_some(wanted.uid),
                gid: owner_differs.then_some(wanted.gid),
                // A change of owner takes setuid and setgid away.
                mode: (mode_differs || owner_differs).then_some(wanted.mode),
                atime: None,
                mtime: (size_differs || mtime != wanted.mtime).then_some(wanted.mtime),
            },
        )
    }

    /// The size first, since it changes times; the owner before the mode, since it takes setuid and setgid away.
    pub(crate) fn set(
        self: &Arc<Self>,
        open_files: &OpenFiles,
        change: &AttributeChange,
    ) -> Result<(), ApplyError> {
        if self.is_replaced_by(change) {
            self.is_emptied.store(false, Ordering::Relaxed);
            content::start_writeback(self.content(open_files)?);
        }
        if let Some(size) = change.size {
            self.is_emptied.fetch_or(size == 0, Ordering::Relaxed);
            self.give_up_doubted(open_files)?;
            self.keep_own_content()?;
            let content = self.content(open_files)?;
            rustix::fs::ftruncate(&content, size).map_err(during("truncate"))?;
            self.held.cached.lock().on_truncate(size);
        }
        self.keep_own_attributes(|| change.uid.or(change.gid).or(change.mode).is_some())?;
        if change.uid.is_some() || change.gid.is_some() {
            let (uid, gid) = (change.uid.map(Uid::from_raw), change.gid.map(Gid::from_raw));
            rustix::fs::chownat(&*self.fd()?, c"", uid, gid, AtFlags::EMPTY_PATH)
                .map_err(during("change owner"))?;
        }
        if let Some(mode) = change.mode.filter(|_| self.file_type != FileType::Symlink) {
            let path = self.proc_path()?;
            rustix::fs::chmodat(
                CWD,
                path.as_c_str(),
                Mode::from_raw_mode(mode),
                AtFlags::empty(),
            )
            .map_err(during("change mode"))?;
        }
        self.set_times(change.atime, change.mtime)
    }

    /// True when `change` closes a file that was truncated and rewritten. The primary reports a close as an empty change.
    pub(crate) fn is_replaced_by(&self, change: &AttributeChange) -> bool {
        self.is_emptied.load(Ordering::Relaxed) && *change == AttributeChange::default()
    }

    fn set_times(&self, atime: Option<Time>, mtime: Option<Time>) -> Result<(), ApplyError> {
        if atime.is_none() && mtime.is_none() {
            return Ok(());
        }
        let times = Timestamps {
            last_access: timespec(atime.map(TimeChange::To)),
            last_modification: timespec(mtime.map(TimeChange::To)),
        };
        rustix::fs::utimensat(&*self.fd()?, c"", &times, AtFlags::EMPTY_PATH)
            .map_err(during("change times"))
    }

    pub(crate) fn set_xattr(&self, name: &[u8], value: &[u8]) -> Result<(), ApplyError> {
        if name == OWN_ATTRIBUTE {
            // It identifies one copy, so that of the primary must never replace it.
            return Ok(());
        }
        let path = self.proc_path()?;
        self.keep_own_attributes(|| {
            let mut present = vec![0; value.len()];
            let length = rustix::fs::getxattr(path.as_c_str(), name, &mut present[..]);
            !LOCAL_XATTRS.contains(&name) && (length != Ok(value.len()) || present != value)
        })?;
        let set = || rustix::fs::setxattr(path.as_c_str(), name, value, XattrFlags::empty());
        match set() {
            // The file system may want room for the new value beside the old one, even if they are equal.
            Err(Errno::NOSPC | Errno::DQUOT) => {
                self.remove_xattr(name)?;
                set()
            }
            outcome => outcome,
        }
        .map_err(during("set extended attribute"))
    }

    pub(crate) fn remove_xattr(&self, name: &[u8]) -> Result<(), ApplyError> {
        if name == OWN_ATTRIBUTE {
            return Ok(());
        }
        self.keep_own_attributes(|| !LOCAL_XATTRS.contains(&name))?;
        match rustix::fs::removexattr(self.proc_path()?.as_c_str(), name) {
            // Replaying a removal must give the same result twice. A file system without attributes has none to remove.
            Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
            Err(errno) => Err(during("remove extended attribute")(errno)),
        }
    }

    /// The names of the extended attributes, without the one that marks the copy.
    pub(crate) fn xattr_names(&self) -> Result<Vec<Vec<u8>>, ApplyError> {
        let path = self.proc_path()?;
        let mut list = [0u8; 4096];
        let list = match rustix::fs::listxattr(path.as_c_str(), &mut list[..]) {
            Ok(length) => list[..length].to_vec(),
            Err(Errno::OPNOTSUPP) => Vec::new(),
            Err(Errno::RANGE) => {
                let mut whole = vec![0u8; 64 << 10];
                let length = rustix::fs::listxattr(path.as_c_str(), &mut whole[..])
                    .map_err(during("list extended attributes"))?;
                whole.truncate(length);
                whole
            }
            Err(errno) => return Err(during("list extended attributes")(errno)),
        };
        let names = list.split(|byte| *byte == 0);
        let names = names.filter(|name| !name.is_empty() && *name != OWN_ATTRIBUTE);
        Ok(names.map(<[u8]>::to_vec).collect())
    }

    /// Removes every extended attribute whose name is not in `kept` (names, each followed by NUL).
    pub(crate) fn prune_xattrs(&self, kept: &[u8]) -> Result<(), ApplyError> {
        let kept: Vec<&[u8]> = kept.split(|byte| *byte == 0).collect();
        let names = self.xattr_names()?;
        for name in names.iter().filter(|name| !kept.contains(&name.as_slice())) {
            match self.remove_xattr(name) {
                // Labels that a security module of this server adds by itself are its own business.
                Err(_) if name.starts_with(b"security.") => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// The whole path, for messages.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        let path_of = |bytes: &[u8]| PathBuf::from(OsStr::from_bytes(bytes));
        let known = rustix::fs::readlink(self.proc_path().ok()?.as_c_str(), Vec::new()).ok()?;
        // The kernel may not know the name of a file that was opened by its handle.
        Some(path_of(known.as_bytes()))
            .filter(|path| path != Path::new("/"))
            .or_else(|| Some(path_of(&self.held.former_path()?)))
    }

    /// A path that leads to the object itself, whatever happens to its names.
    pub(crate) fn proc_path(&self) -> Result<ObjectPath, ApplyError> {
        self.held.path().map_err(during("open again"))
    }
}

impl OpenFiles {
    /// At most `max` at once, and never more than [`OPEN_FILES_MAX`].
    pub(crate) fn new(max: usize) -> OpenFiles {
        OpenFiles {
            queue: Mutex::default(),
            max: max.clamp(1, OPEN_FILES_MAX),
        }
    }

    fn on_opened(&self, object: &Arc<Object>) {
        let mut open = self.queue.lock();
        open.push_back(Arc::downgrade(object));
        // Each turn either shortens the queue or takes a mark away, so two rounds suffice.
        for _ in 0..2 * self.max {
            if open.len() <= self.max {
                return;
            }
            let Some(oldest) = open.pop_front() else {
                return;
            };
            let Some(oldest) = oldest.upgrade() else {
                continue;
            };
            if oldest.was_used.swap(false, Ordering::Relaxed) {
                open.push_back(Arc::downgrade(&oldest));
            } else {
                // A thread that uses the content holds a reference of its own.
                *oldest.content.lock() = None;
            }
        }
    }
}
