//! Answers the probes of a verification from the real directory. It changes nothing, and follows no link.

use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{Advice, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::fs::{fadvise, fstat, getxattr, listxattr, open, openat2, readlinkat};
use rustix::io::{Errno, pread};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128, xxh3_128_with_seed};

use super::proc_path::ProcPath;
use super::{Copy, OWN_ATTRIBUTE};
use crate::stream::probe::{
    Finding, ObjectStatus, PAGE_BYTES, PROBE_BYTES_MAX, PROBES_MAX, Probe, Question,
};
use crate::stream::wire::{XATTR_LIST_BYTES_MAX, XATTR_VALUE_BYTES_MAX};

/// Each server sets these itself.
pub(crate) const LOCAL_XATTRS: [&[u8]; 2] = [OWN_ATTRIBUTE, b"security.selinux"];
/// With pages of 4 KiB.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

impl Copy {
    /// Content is read from the disk, because the page cache could hide damage.
    pub(crate) fn probe(&self, probe: &Probe) -> Finding {
        if let Question::Content { offset, length } | Question::Pages { offset, length } =
            probe.question
            && let Ok(file) = self.open_file(&probe.path)
        {
            evict(&file, offset, length);
        }
        self.probe_again(probe)
    }

    /// As [`Copy::probe`], but the pages that it has just read are taken from memory, because writes wait meanwhile.
    pub(crate) fn probe_again(&self, probe: &Probe) -> Finding {
        match self.try_probe(probe) {
            Ok(finding) => finding,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Finding::Absent,
            Err(Errno::XDEV) => Finding::Elsewhere,
            Err(errno) => Finding::Unreadable {
                errno: errno.raw_os_error(),
            },
        }
    }

    fn try_probe(&self, probe: &Probe) -> Result<Finding, Errno> {
        let (object, stat) = self.open_replicated(&probe.path)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        match probe.question {
            Question::Status => status(&object, &stat).map(Finding::Status),
            Question::LinkedTo(ref other) => Ok(Finding::Linked(
                self.open_replicated(other)?.1.st_ino == stat.st_ino,
            )),
            Question::Names { from } if kind.is_dir() => names(&object, from),
            Question::Content { offset, length } if kind.is_file() => {
                let file = for_reading(&object)?;
                let bytes = read(&file, offset, length);
                // The applications of both servers need the page cache.
                evict(&file, offset, length);
                Ok(digests(&bytes?, PROBE_BYTES_MAX))
            }
            Question::Pages { offset, length } if kind.is_file() => {
                let file = for_reading(&object)?;
                Ok(digests(&read(&file, offset, length)?, PAGE_BYTES))
            }
            Question::Names { .. } | Question::Content { .. } | Question::Pages { .. } => {
                Ok(Finding::Absent)
            }
        }
    }

    /// The names of the extended attributes of the object at `path`, each followed by NUL.
    pub(crate) fn xattr_names(&self, path: &[u8]) -> Result<Vec<u8>, Errno> {
        xattr_names(&ProcPath::of(&self.open_replicated(path)?.0))
    }

    /// Opens the regular file at `path`.
    pub(crate) fn open_file(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        let (object, stat) = self.open_replicated(path)?;
        match FileType::from_raw_mode(stat.st_mode).is_file() {
            true => for_reading(&object),
            false => Err(Errno::NOENT),
        }
    }

    fn open_replicated(&self, path: &[u8]) -> Result<(OwnedFd, Stat), Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let relative = if path.is_empty() { b"." } else { path };
        let object = openat2(self.root(), relative, flags, Mode::empty(), resolve)?;
        let stat = fstat(&object)?;
        let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
        if !path.is_empty() && self.tree().is_local(path, is_directory) {
            return Err(Errno::NOENT);
        }
        // A subvolume has a device of its own without being mounted.
        if is_directory && stat.st_dev != fstat(self.root())?.st_dev {
            return Err(Errno::XDEV);
        }
        Ok((object, stat))
    }
}

/// The type, mode, owner and extended attributes of an object, for comparison.
#[derive(PartialEq, Eq, Debug, serde::Serialize)]
pub(crate) struct Access {
    mode: u32,
    owner: (u32, u32),
    xattrs_digest: u128,
}

impl Access {
    /// Leaves out the attributes that each server sets itself, and those of overlayfs.
    pub(crate) fn of(object: &OwnedFd) -> Result<Access, Errno> {
        let stat = fstat(object)?;
        Ok(Access {
            mode: stat.st_mode,
            owner: (stat.st_uid, stat.st_gid),
            xattrs_digest: xattrs_digest(
                &ProcPath::of(object),
                &[b"trusted.sidekick.", b"trusted.overlay."],
            )?,
        })
    }

    pub(crate) fn has_xattrs(&self) -> bool {
        self.xattrs_digest != 0
    }
}

fn status(object: &OwnedFd, stat: &Stat) -> Result<ObjectStatus, Errno> {
    let kind = FileType::from_raw_mode(stat.st_mode);
    Ok(ObjectStatus {
        mode: stat.st_mode,
        owner: (stat.st_uid, stat.st_gid),
        mtime: (stat.st_mtime, stat.st_mtime_nsec as i64),
        size: if kind.is_file() {
            stat.st_size as u64
        } else {
            0
        },
        device: stat.st_rdev,
        target: match kind.is_symlink() {
            true => readlinkat(object, c"", Vec::new())?.into_bytes(),
            false => Vec::new(),
        },
        xattrs_digest: xattrs_digest(&ProcPath::of(object), &[])?,
        inode: stat.st_ino,
        links: stat.st_nlink as _,
    })
}

fn xattr_names(path: &ProcPath) -> Result<Vec<u8>, Errno> {
    let mut list = vec![0; XATTR_LIST_BYTES_MAX];
    let length = match listxattr(path.as_c_str(), &mut list[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        length => length?,
    };
    list.truncate(length);
    Ok(list)
}

/// Does not depend on the order in which the file system lists them.
fn xattrs_digest(path: &ProcPath, skipped_prefixes: &[&[u8]]) -> Result<u128, Errno> {
    let list = xattr_names(path)?;
    if list.is_empty() {
        return Ok(0);
    }
    let (mut value, mut digest) = (vec![0; XATTR_VALUE_BYTES_MAX], 0);
    for name in list.split(|byte| *byte == 0) {
        if !name.is_empty()
            && !LOCAL_XATTRS.contains(&name)
            && !skipped_prefixes.iter().any(|it| name.starts_with(it))
        {
            let length = getxattr(path.as_c_str(), name, &mut value[..])?;
            digest ^= xxh3_128_with_seed(&value[..length], xxh3_64(name));
        }
    }
    Ok(digest)
}

fn for_reading(object: &OwnedFd) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::CLOEXEC;
    open(ProcPath::of(object).as_c_str(), flags, Mode::empty())
}

fn names(object: &OwnedFd, from: i64) -> Result<Finding, Errno> {
    let mut directory = Dir::new(for_reading(object)?)?;
    directory.seek(from)?;
    let mut names = Vec::new();
    for entry in directory {
        let entry = entry?;
        let name = entry.file_name();
        if name != c"." && name != c".." {
            names.push(name.to_bytes().to_vec());
        }
        if names.len() == PROBES_MAX {
            return Ok(Finding::Names {
                names,
                next: Some(entry.offset()),
            });
        }
    }
    Ok(Finding::Names { names, next: None })
}

/// Frees the clean pages of this range. The kernel would keep a folio that extends beyond it.
fn evict(file: impl AsFd, offset: u64, length: u64) {
    let start = offset - offset % FOLIO_BYTES_MAX;
    let length = (offset - start + length.min(PROBE_BYTES_MAX)).next_multiple_of(FOLIO_BYTES_MAX);
    let _ = fadvise(file, start, NonZeroU64::new(length), Advice::DontNeed);
}

/// Without readahead. A direct read would not do, because on ext4 it makes all writes to the file wait for the disk.
fn read(file: &OwnedFd, offset: u64, length: u64) -> Result<Vec<u8>, Errno> {
    let length = length.min(PROBE_BYTES_MAX);
    let _ = fadvise(file, 0, None, Advice::Random);
    let (mut bytes, mut filled) = (vec![0; length as usize], 0);
    while filled < bytes.len() {
        match pread(file, &mut bytes[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

fn digests(bytes: &[u8], unit: u64) -> Finding {
    Finding::Digests(bytes.chunks(unit as usize).map(xxh3_128).collect())
}
