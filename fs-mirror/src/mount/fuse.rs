//! FUSE requests in, answers out, nothing else: what they mean is decided in `fs`.

mod answer;
mod blocking;
mod convert;
mod groups;
mod ioctl;
mod reads;
mod replies;

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fuser::{
    AccessFlags, CopyFileRangeFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner, Mode,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLseek, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr, Request, RequestId, SecurityContext, SetAttr, Whence,
    WriteFlags, XattrFlags,
};

use crate::async_reads::AsyncReads;
use crate::fs::{self, Fs, HandleId, MountAccess, NodeId, Renaming, Seek, SetAttributes, Writing};
pub use answer::Answer;
use blocking::BlockingRequests;
use convert::{NO_ATTRIBUTES, caller, dot, errno, file_attr, file_type, new_object, time_change};
use replies::reply_xattr;

/// Largest write the kernel sends in one request: larger ones bring nothing, and a frame on the wire holds one.
const WRITE_BYTES_MAX: u32 = 1024 * 1024;

/// Requests the kernel may have queued in the background (read-ahead, asynchronous direct I/O) before it slows down.
const BACKGROUND_REQUESTS_MAX: u16 = 128;

/// On the primary nothing changes behind the kernel's back, so it may keep what it knows.
const KEPT: Duration = Duration::from_secs(3600);

/// Inode numbers are not reused while the kernel knows them, so one generation is enough.
const GENERATION: Generation = Generation(0);

/// Features that the kernel must support; without them the mount would not be a faithful file system.
const NEEDED: [InitFlags; 2] = [InitFlags::FUSE_POSIX_ACL, InitFlags::FUSE_DONT_MASK];

/// Features that make the mount faster, and one that makes it give out no file handles, which would be stale as soon as the kernel has
/// dropped the inode.
const WELCOME: [InitFlags; 6] = [
    // Before Linux 5.11 the kernel clears setuid bits itself, with additional requests.
    InitFlags::FUSE_HANDLE_KILLPRIV_V2,
    InitFlags::FUSE_NO_EXPORT_SUPPORT,
    InitFlags::FUSE_DO_READDIRPLUS,
    InitFlags::FUSE_READDIRPLUS_AUTO,
    InitFlags::FUSE_PARALLEL_DIROPS,
    InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP,
];

/// The file system as the kernel sees it.
#[derive(Debug)]
pub struct Frontend {
    fs: Arc<Fs<Answer>>,
    blocking: Arc<BlockingRequests>,
    async_reads: AsyncReads<reads::AsyncRead>,
    /// The kernel drops pages from its memory that direct I/O changes on the disk.
    keeps_pages_right: bool,
}

impl Frontend {
    /// Serves `fs` on a mount with so many threads.
    pub fn new(fs: Arc<Fs<Answer>>, threads: usize) -> Frontend {
        Frontend {
            fs,
            blocking: Arc::new(BlockingRequests::new(threads)),
            async_reads: AsyncReads::new(),
            keeps_pages_right: false,
        }
    }

    /// The file system, for a request that may take room on the disk.
    fn fs_for(&self, req: &Request) -> &Arc<Fs<Answer>> {
        fs::act_for(caller(req).uid);
        &self.fs
    }

    fn is_primary(&self) -> bool {
        self.fs.access() == MountAccess::ReadWrite
    }

    /// Call it before reading, so that the kernel does not keep what was read before a promotion.
    fn timeout(&self) -> Duration {
        if self.is_primary() {
            KEPT
        } else {
            Duration::ZERO
        }
    }

    fn open_flags(&self, handle: HandleId, flags: u32) -> FopenFlags {
        // Only gathered writes make a close wait, so the kernel need not ask otherwise.
        let mut answer = FopenFlags::empty();
        answer.set(FopenFlags::FOPEN_NOFLUSH, !self.fs.gathers_writes());
        if self.is_primary() {
            answer |= FopenFlags::FOPEN_KEEP_CACHE;
        }
        answer.set(FopenFlags::FOPEN_DIRECT_IO, self.fs.is_uncached(handle));
        if fs::is_direct(flags) && self.keeps_pages_right {
            // Otherwise the kernel holds the inode's lock across each write: one at a time per file.
            answer |= FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES;
        }
        answer
    }
}

impl Drop for Frontend {
    /// The FUSE session ends only after its last request. `Mount` limits the wait for that.
    fn drop(&mut self) {
        self.async_reads.drain();
        self.blocking.drain();
    }
}

impl Filesystem for Frontend {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        for flag in NEEDED {
            if config.add_capabilities(flag).is_err() {
                tracing::warn!(
                    ?flag,
                    "the kernel is too old for this: permissions may not be kept faithfully"
                );
            }
        }
        for flag in WELCOME {
            // The mount works without it.
            let _ = config.add_capabilities(flag);
        }
        if self.is_primary() {
            // On the secondary, replication replaces links without the kernel's knowledge.
            let _ = config.add_capabilities(InitFlags::FUSE_CACHE_SYMLINKS);
        }
        if self.fs.gathers_writes()
            && config
                .add_capabilities(InitFlags::FUSE_WRITEBACK_CACHE)
                .is_err()
        {
            tracing::warn!("this kernel cannot batch writes: each one waits for both servers");
        }
        // Kernels learnt both in 6.6. Before, files that are opened with `O_DIRECT` are served like others: the kernel's own
        // direct I/O drops the pages, and writes one at a time per file.
        self.keeps_pages_right = config
            .capabilities()
            .contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
        if self.keeps_pages_right && fs::page_cache::invalidates_after_writes() {
            self.fs.allow_uncached_writers();
        }
        // Both are within what fuser allows; the nearest value is in force otherwise.
        let _ = config.set_max_write(WRITE_BYTES_MAX);
        let _ = config.set_max_background(BACKGROUND_REQUESTS_MAX);
        Ok(())
    }

    fn interrupt(&self, _req: &Request, _request: RequestId) -> Result<(), Errno> {
        // A change that was shipped cannot be taken back. The kernel does not ask again.
        Err(Errno::ENOSYS)
    }

    fn lookup(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let timeout = self.timeout();
        match self.fs.lookup(NodeId(parent.0), name.as_bytes()) {
            Ok(attributes) => reply.entry(&timeout, &file_attr(&attributes), GENERATION),
            // An entry without an inode: the kernel may remember that there is none.
            Err(fs::Errno::NOENT) if self.is_primary() => {
                reply.entry(&timeout, &NO_ATTRIBUTES, GENERATION)
            }
            Err(e) => reply.error(errno(e)),
        }
    }

    fn forget(&self, _req: &Request, ino: INodeNo, nlookup: u64) {
        self.fs.forget(NodeId(ino.0), nlookup);
    }

    fn getattr(&self, _req: &Request, ino: INodeNo, _fh: Option<FileHandle>, reply: ReplyAttr) {
        let timeout = self.timeout();
        match self.fs.attributes(NodeId(ino.0)) {
            Ok(attributes) => reply.attr(&timeout, &file_attr(&attributes)),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn setattr(
        &self,
        req: &Request,
        ino: INodeNo,
        changes: SetAttr,
        fh: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let set = SetAttributes {
            mode: changes.mode.map(|mode| mode.bits().into()),
            uid: changes.uid,
            gid: changes.gid,
            size: changes.size,
            atime: changes.atime.map(time_change),
            mtime: changes.mtime.map(time_change),
        };
        let (node, handle) = (NodeId(ino.0), fh.map(|fh| HandleId(fh.0)));
        let changed = self
            .fs_for(req)
            .set_attributes(node, handle, set, caller(req));
        self.reply_attributes(changed, reply);
    }

    fn readlink(&self, _req: &Request, ino: INodeNo, reply: ReplyData) {
        match self.fs.read_link(NodeId(ino.0)) {
            Ok(target) => reply.data(&target),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn mknod(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        rdev: u32,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.reply_entry(
            self.fs_for(req).make_node(
                new_object(req, parent, name, kind, mode, umask),
                u64::from(rdev),
            ),
            reply,
        );
    }

    fn mkdir(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.reply_entry(
            self.fs_for(req).make_directory(new_object(
                req,
                parent,
                name,
                FileType::Directory,
                mode,
                umask,
            )),
            reply,
        );
    }

    fn unlink(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.reply_done(self.fs.unlink(NodeId(parent.0), name.as_bytes()), reply);
    }

    fn rmdir(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.reply_done(
            self.fs.remove_directory(NodeId(parent.0), name.as_bytes()),
            reply,
        );
    }

    fn symlink(
        &self,
        req: &Request,
        parent: INodeNo,
        link_name: &OsStr,
        target: &Path,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = new_object(
            req,
            parent,
            link_name,
            FileType::Symlink,
            Mode::empty(),
            Mode::empty(),
        );
        self.reply_entry(
            self.fs_for(req)
                .make_link(new, target.as_os_str().as_bytes()),
            reply,
        );
    }

    fn rename(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let renaming = Renaming {
            parent: NodeId(parent.0),
            name: name.as_bytes(),
            new_parent: NodeId(newparent.0),
            new_name: newname.as_bytes(),
            flags: flags.bits(),
        };
        self.reply_done(self.fs_for(req).rename(renaming), reply);
    }

    fn link(
        &self,
        req: &Request,
        ino: INodeNo,
        newparent: INodeNo,
        newname: &OsStr,
        reply: ReplyEntry,
    ) {
        self.reply_entry(
            self.fs_for(req)
                .link(NodeId(ino.0), NodeId(newparent.0), newname.as_bytes()),
            reply,
        );
    }

    fn open(
        &self,
        req: &Request,
        ino: INodeNo,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        reply: ReplyOpen,
    ) {
        let flags = flags.0 as u32;
        match self.fs_for(req).open(NodeId(ino.0), flags) {
            Ok(handle) => reply.opened(FileHandle(handle.0), self.open_flags(handle, flags)),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn read(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        // The kernel names an owner only for reads that bypass its cache.
        let is_cached = lock_owner.is_none();
        self.read_and_reply(HandleId(fh.0), offset, size as usize, is_cached, reply);
    }

    fn write(
        &self,
        req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let clears_privileges = write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let is_writeback = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        // The caller of a writeback is not known.
        let fs = if is_writeback {
            &self.fs
        } else {
            self.fs_for(req)
        };
        let writing = Writing {
            offset,
            data,
            clears_privileges,
            flags: flags.0 as u32,
            is_writeback,
        };
        let handle = HandleId(fh.0);
        self.finish_write(handle, fs.write(handle, writing), reply);
    }

    fn flush(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        _lock_owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        match self.fs.close(HandleId(fh.0)).transpose() {
            Some(changed) => self.reply_done(changed, reply),
            None => reply.ok(),
        }
    }

    fn release(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.fs.release(HandleId(fh.0));
        reply.ok();
    }

    fn fsync(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        self.sync_and_reply(move |fs| fs.sync(HandleId(fh.0), datasync), reply);
    }

    fn opendir(&self, _req: &Request, ino: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        // On the primary every change of a name passes the kernel, which drops its listing then.
        let flags = match self.fs.access() {
            MountAccess::ReadWrite => FopenFlags::FOPEN_CACHE_DIR | FopenFlags::FOPEN_KEEP_CACHE,
            MountAccess::ReadOnly => FopenFlags::empty(),
        };
        match self.fs.open_directory(NodeId(ino.0)) {
            Ok(handle) => reply.opened(FileHandle(handle.0), flags),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn readdir(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let read = self
            .fs
            .read_directory(HandleId(fh.0), offset, |node, listed| {
                let kind = file_type(listed.kind);
                !reply.add(
                    INodeNo(node.0),
                    listed.next_position,
                    kind,
                    OsStr::from_bytes(listed.name),
                )
            });
        match read {
            Ok(()) => reply.ok(),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn readdirplus(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let timeout = self.timeout();
        let read =
            self.fs
                .read_directory_plus(HandleId(fh.0), offset, |node, listed, attributes| {
                    let attr = attributes.map_or(dot(node), |attributes| file_attr(&attributes));
                    let name = OsStr::from_bytes(listed.name);
                    !reply.add(listed.next_position, name, &timeout, &attr, GENERATION)
                });
        match read {
            Ok(()) => reply.ok(),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn releasedir(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.fs.release_directory(HandleId(fh.0));
        reply.ok();
    }

    fn fsyncdir(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        self.sync_and_reply(move |fs| fs.sync_directory(HandleId(fh.0), datasync), reply);
    }

    fn statfs(&self, _req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        match self.fs.statistics() {
            Ok(s) => reply.statfs(
                s.f_blocks,
                s.f_bfree,
                s.f_bavail,
                s.f_files,
                s.f_ffree,
                s.f_bsize as u32,
                s.f_namemax as u32,
                s.f_frsize as u32,
            ),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn setxattr(
        &self,
        req: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _position: u32,
        // Linux 5.10 does not set this, so `groups` decides.
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        let (fs, node, name) = (self.fs_for(req), NodeId(ino.0), name.as_bytes());
        let set = fs
            .before_acl(node, name, |group| groups::may_keep_setgid(req, group))
            .and_then(|()| fs.set_xattr(node, name, value, flags.bits() as u32));
        self.reply_done(set, reply);
    }

    fn getxattr(&self, _req: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        reply_xattr(self.fs.xattr(NodeId(ino.0), name.as_bytes()), size, reply);
    }

    fn listxattr(&self, _req: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        reply_xattr(self.fs.xattr_names(NodeId(ino.0)), size, reply);
    }

    fn removexattr(&self, _req: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.reply_done(self.fs.remove_xattr(NodeId(ino.0), name.as_bytes()), reply);
    }

    fn access(&self, _req: &Request, _ino: INodeNo, _mask: AccessFlags, reply: ReplyEmpty) {
        // The kernel checks permissions itself (default_permissions).
        reply.ok();
    }

    fn create(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let flags = flags.0 as u32;
        let new = new_object(req, parent, name, FileType::RegularFile, mode, umask);
        self.reply_created(self.fs_for(req).create(new, flags), flags, reply);
    }

    fn tmpfile(
        &self,
        req: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let flags = flags.0 as u32;
        let new = new_object(
            req,
            parent,
            OsStr::new(""),
            FileType::RegularFile,
            mode,
            umask,
        );
        self.reply_created(self.fs_for(req).create_unnamed(new, flags), flags, reply);
    }

    fn ioctl(
        &self,
        req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        _flags: IoctlFlags,
        cmd: u32,
        in_data: &[u8],
        _out_size: u32,
        reply: ReplyIoctl,
    ) {
        self.control(req, NodeId(ino.0), cmd, in_data, reply);
    }

    fn fallocate(
        &self,
        req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let range = offset..offset.saturating_add(length);
        self.reply_done(
            self.fs_for(req)
                .allocate(HandleId(fh.0), mode.bits() as u32, range, caller(req)),
            reply,
        );
    }

    fn lseek(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        if self.fs.gathers_writes() {
            // Gathered pages would pass for holes. After this answer the kernel calls the whole file data.
            return reply.error(Errno::ENOSYS);
        }
        let to = match whence {
            Whence::Data => Seek::Data(offset),
            Whence::Hole => Seek::Hole(offset),
        };
        match self.fs.seek(HandleId(fh.0), to) {
            Ok(found) => reply.offset(found),
            Err(e) => reply.error(errno(e)),
        }
    }

    fn copy_file_range(
        &self,
        req: &Request,
        _ino_in: INodeNo,
        fh_in: FileHandle,
        source_offset: u64,
        _ino_out: INodeNo,
        fh_out: FileHandle,
        offset: u64,
        length: u64,
        _flags: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let copying = fs::Copying {
            source: HandleId(fh_in.0),
            source_offset,
            target: HandleId(fh_out.0),
            offset,
            length,
        };
        match self.fs_for(req).copy_range(copying, caller(req)) {
            Ok(changed) => self
                .fs
                .complete(changed.map(|bytes| Answer::Copied { reply, bytes })),
            Err(e) => reply.error(errno(e)),
        }
    }
}

#[cfg(test)]
mod tests;
