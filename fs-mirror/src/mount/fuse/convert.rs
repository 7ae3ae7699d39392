//! Between fuser's types and ours.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{FileAttr, FileType, INodeNo, Mode, Request, TimeOrNow};

use crate::fs::{Caller, Errno, KernelAttributes, NewObject, NodeId, TimeChange};
use crate::stream::change::Time;

/// Stands for a caller that the kernel does not name. It does that only on mounts with mapped ids, which we do not allow.
const NOBODY: u32 = 65534;

/// The `st_blksize` of regular files, as on ZFS. Programs size their buffers by it, and each write is a request.
const PREFERRED_IO_BYTES: u32 = 128 << 10;

/// No object at all: a name that leads nowhere, or attributes that are not known.
pub(crate) const NO_ATTRIBUTES: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: UNIX_EPOCH,
    mtime: UNIX_EPOCH,
    ctime: UNIX_EPOCH,
    crtime: UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};

/// `.` or `..` in a listing. The kernel takes number and kind from it, and no more: programs pass over a name without a
/// number.
pub(crate) fn dot(node: NodeId) -> FileAttr {
    FileAttr {
        ino: INodeNo(node.0),
        kind: FileType::Directory,
        ..NO_ATTRIBUTES
    }
}

pub(crate) fn errno(errno: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(errno.raw_os_error())
}

pub(crate) fn file_attr(attributes: &KernelAttributes) -> FileAttr {
    let stat = &attributes.stat;
    FileAttr {
        ino: INodeNo(attributes.node.0),
        size: stat.st_size as u64,
        blocks: stat.st_blocks as u64,
        atime: system_time(stat.st_atime, stat.st_atime_nsec as u32),
        mtime: system_time(stat.st_mtime, stat.st_mtime_nsec as u32),
        ctime: system_time(stat.st_ctime, stat.st_ctime_nsec as u32),
        crtime: UNIX_EPOCH,
        kind: file_type(rustix::fs::FileType::from_raw_mode(stat.st_mode)),
        perm: (stat.st_mode & 0o7777) as u16,
        nlink: stat.st_nlink as u32,
        uid: stat.st_uid,
        gid: stat.st_gid,
        rdev: stat.st_rdev as u32,
        blksize: match rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file() {
            true => PREFERRED_IO_BYTES,
            false => stat.st_blksize as u32,
        },
        flags: 0,
    }
}

pub(crate) fn file_type(kind: rustix::fs::FileType) -> FileType {
    use rustix::fs::FileType as Below;
    match kind {
        Below::Directory => FileType::Directory,
        Below::Symlink => FileType::Symlink,
        Below::Fifo => FileType::NamedPipe,
        Below::Socket => FileType::Socket,
        Below::CharacterDevice => FileType::CharDevice,
        Below::BlockDevice => FileType::BlockDevice,
        Below::RegularFile | Below::Unknown => FileType::RegularFile,
    }
}

fn system_time(seconds: i64, nanoseconds: u32) -> SystemTime {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let start = if seconds < 0 {
        UNIX_EPOCH - whole
    } else {
        UNIX_EPOCH + whole
    };
    start + Duration::from_nanos(u64::from(nanoseconds))
}

pub(crate) fn time_change(time: TimeOrNow) -> TimeChange {
    match time {
        TimeOrNow::Now => TimeChange::Now,
        TimeOrNow::SpecificTime(time) => TimeChange::To(requested_time(time)),
    }
}

fn requested_time(time: SystemTime) -> Time {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => Time {
            seconds: after.as_secs() as i64,
            nanoseconds: after.subsec_nanos(),
        },
        Err(before) => {
            let before = before.duration();
            // The nanoseconds count forwards, also before 1970.
            let whole = before.as_secs() + u64::from(before.subsec_nanos() > 0);
            Time {
                seconds: 0_i64.saturating_sub_unsigned(whole),
                nanoseconds: Duration::from_secs(whole)
                    .saturating_sub(before)
                    .subsec_nanos(),
            }
        }
    }
}

pub(crate) fn caller(req: &Request) -> Caller {
    Caller {
        uid: req.uid().unwrap_or(NOBODY),
        gid: req.gid().unwrap_or(NOBODY),
    }
}

pub(crate) fn new_object<'a>(
    req: &Request,
    parent: INodeNo,
    name: &'a OsStr,
    kind: FileType,
    mode: Mode,
    umask: Mode,
) -> NewObject<'a> {
    let kind = match kind {
        FileType::Directory => libc::S_IFDIR,
        FileType::Symlink => libc::S_IFLNK,
        FileType::NamedPipe => libc::S_IFIFO,
        FileType::Socket => libc::S_IFSOCK,
        FileType::CharDevice => libc::S_IFCHR,
        FileType::BlockDevice => libc::S_IFBLK,
        FileType::RegularFile => libc::S_IFREG,
    };
    NewObject {
        parent: NodeId(parent.0),
        name: name.as_bytes(),
        mode: kind | u32::from(mode.bits()),
        umask: umask.bits().into(),
        caller: caller(req),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_around_1970() {
        assert_eq!(
            system_time(-2, 500_000_000),
            UNIX_EPOCH - Duration::from_millis(1500)
        );
        assert_eq!(system_time(2, 5), UNIX_EPOCH + Duration::new(2, 5));
        assert_eq!(
            requested_time(UNIX_EPOCH + Duration::new(2, 5)),
            Time {
                seconds: 2,
                nanoseconds: 5
            }
        );
        assert_eq!(
            requested_time(system_time(-2, 500_000_000)),
            Time {
                seconds: -2,
                nanoseconds: 500_000_000
            }
        );
    }
}
