//! Clones a copy with reflinks while replication changes it.
//!
//! Each object is cloned into a flat scratch directory, and the listings are kept in memory. Further passes copy only what has changed,
//! so the last one is short, however large the tree is. The objects get their names after that.

use std::collections::HashMap;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fanotify::FileHandle;
use rustix::fs::{
    self, AtFlags, CWD, Dir, FallocateFlags, FileType, Mode, OFlags, ResolveFlags, SeekFrom, Stat,
};
use rustix::io::Errno;

use super::session::tracker::Changed;
use crate::Copy;
use crate::copy::aside::content::{open_to_read, size_of, times_of};
use crate::copy::aside::tree::{copy_attributes, create_directory, remove_default_acl};
use crate::copy::journaling::IsOver;
use crate::copy::mount_table;
use crate::copy::proc_path::ProcPath;

/// Each object takes about 150 bytes of memory.
const OBJECTS_MAX: usize = 5_000_000;
/// A file is locked while it is cloned, so it is cloned in pieces.
const CLONE_BYTES: u64 = 4 << 20;
/// Shorter ranges are copied, because cloning would first write them to the disk.
const COPY_BYTES_MAX: u64 = 1 << 20;
/// Cloned ranges begin and end at a multiple of the block size.
const ALIGNMENT: u64 = 64 << 10;
const HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The directory of a snapshot. Dropping it removes it.
pub(crate) struct Scratch {
    path: PathBuf,
    directory: OwnedFd,
}

impl Scratch {
    fn path_of(directory: &Path) -> PathBuf {
        directory.with_file_name(format!(
            ".{}.sidekick-backup",
            directory.file_name().unwrap_or_default().display()
        ))
    }

    /// Removes what an interrupted backup of `directory` has left.
    pub(crate) fn remove(directory: &Path) -> io::Result<()> {
        match std::fs::remove_dir_all(Scratch::path_of(directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn create(directory: &Path) -> io::Result<Scratch> {
        Scratch::remove(directory)?;
        let path = Scratch::path_of(directory);
        let scratch = Scratch {
            directory: create_directory(CWD, &path)?,
            path,
        };
        // The owner of the parent could have replaced it.
        let stat = fs::fstat(&scratch.directory)?;
        if stat.st_uid != rustix::process::geteuid().as_raw() || stat.st_mode & 0o077 != 0 {
            return Err(Errno::PERM.into());
        }
        remove_default_acl(&scratch.directory)?;
        Ok(scratch)
    }

    fn open(&self, number: usize) -> Result<OwnedFd, Errno> {
        fs::openat(&self.directory, number.to_string(), HANDLE, Mode::empty())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            tracing::warn!(%error, "could not remove the snapshot {}", self.path.display());
        }
    }
}

/// Why `copy` cannot be cloned.
pub(crate) fn obstacle(copy: &Copy) -> Option<String> {
    let clone = || {
        let create = || {
            fs::openat(
                copy.root(),
                c".",
                OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC,
                Mode::empty(),
            )
        };
        let source = create()?;
        fs::ioctl_ficlone(create()?, &source)?;
        FileHandle::of(copy.root())?.open(&source, HANDLE)
    };
    let directory = copy.directory().display();
    if copy.is_nested() {
        return Some(format!(
            "{directory} is inside another replicated directory, so no clone can be created beside it"
        ));
    }
    if clone().is_err() {
        return Some(format!("the file system of {directory} has no reflinks"));
    }
    mount_table::is_foreign_mount(copy.directory())
        .then(|| format!("{directory} is a mount point, so no clone can be created beside it"))
}

/// A snapshot that is being taken. Objects are numbered, and the root is 0.
pub(crate) struct Cloner<'a> {
    source: OwnedFd,
    scratch: Scratch,
    numbers: HashMap<FileHandle, usize>,
    listings: HashMap<usize, Vec<(CString, usize)>>,
    /// Objects that were listed, and are not cloned yet.
    found: Vec<(FileHandle, usize)>,
    buffer: Vec<u8>,
    is_over: IsOver<'a>,
}

impl<'a> Cloner<'a> {
    pub(crate) fn new(copy: &Copy, is_over: IsOver<'a>) -> io::Result<Self> {
        let mut cloner = Cloner {
            source: open_to_read(copy.root())?,
            scratch: Scratch::create(copy.directory())?,
            numbers: HashMap::new(),
            listings: HashMap::new(),
            found: Vec::new(),
            buffer: Vec::new(),
            is_over,
        };
        cloner.number(FileHandle::of(copy.root())?)?;
        Ok(cloner)
    }

    /// Copies the changes of known objects, and clones the new ones.
    pub(crate) fn pass(&mut self, changed: Changed) -> io::Result<()> {
        self.clone_found()?;
        let known = self.numbers.len();
        for (handle, ranges) in changed {
            if let Some(number) = self.numbers.get(&handle).copied().filter(|it| *it < known)
                && let Some(source) = self.open(&handle)?
            {
                self.clear_xattrs(number)?;
                self.update(&source, number, merged(ranges))?;
            }
        }
        self.clone_found()
    }

    fn clone_found(&mut self) -> io::Result<()> {
        while let Some((handle, number)) = self.found.pop() {
            let Some(source) = self.open(&handle)? else {
                continue;
            };
            let (stat, scratch, name) = (
                fs::fstat(&source)?,
                &self.scratch.directory,
                number.to_string(),
            );
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => fs::mkdirat(scratch, name, Mode::RWXU)?,
                FileType::Symlink => {
                    fs::symlinkat(fs::readlinkat(&source, c"", [])?, scratch, name)?
                }
                kind => fs::mknodat(scratch, name, kind, Mode::RUSR | Mode::WUSR, stat.st_rdev)?,
            }
            self.update(&source, number, Some(0..u64::MAX))?;
        }
        Ok(())
    }

    /// `None` if the object was removed. Its parent is then listed again.
    fn open(&self, handle: &FileHandle) -> Result<Option<OwnedFd>, Errno> {
        self.check()?;
        match handle.open(&self.source, HANDLE) {
            Err(Errno::STALE | Errno::NOENT) => Ok(None),
            opened => opened.map(Some),
        }
    }

    fn check(&self) -> Result<(), Errno> {
        if (self.is_over)() {
            Err(Errno::CANCELED)
        } else {
            Ok(())
        }
    }

    fn number(&mut self, handle: FileHandle) -> io::Result<usize> {
        let next = self.numbers.len();
        if next >= OBJECTS_MAX {
            return Err(io::Error::other(format!(
                "the directory has more than {OBJECTS_MAX} files"
            )));
        }
        Ok(*self.numbers.entry(handle).or_insert_with_key(|handle| {
            self.found.push((handle.clone(), next));
            next
        }))
    }

    fn update(
        &mut self,
        source: &OwnedFd,
        number: usize,
        ranges: impl IntoIterator<Item = Range<u64>>,
    ) -> io::Result<()> {
        let (stat, target) = (fs::fstat(source)?, self.scratch.open(number)?);
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind.is_dir() {
            let listing = self.list(source)?;
            self.listings.insert(number, listing);
        } else if kind.is_file() {
            let from = File::from(open_to_read(source)?);
            let to = File::from(fs::open(
                ProcPath::of(&target).as_c_str(),
                OFlags::WRONLY | OFlags::CLOEXEC,
                Mode::empty(),
            )?);
            if size_of(&fs::fstat(&to)?) != size_of(&stat) {
                to.set_len(size_of(&stat))?;
            }
            for range in ranges {
                self.copy_range(&from, &to, range, size_of(&stat))?;
            }
        }
        match copy_attributes(&mut self.buffer, source.as_fd(), &target) {
            // An attribute was just removed, so the next pass returns here.
            Err(Errno::NODATA) => Ok(()),
            copied => Ok(copied?),
        }
    }

    fn list(&mut self, directory: &OwnedFd) -> io::Result<Vec<(CString, usize)>> {
        let mut listing = Vec::new();
        for entry in Dir::new(open_to_read(directory)?)? {
            let name = entry?.file_name().to_owned();
            if matches!(name.as_bytes(), b"." | b"..") {
                continue;
            }
            let child = match fs::openat2(
                directory,
                &name,
                HANDLE,
                Mode::empty(),
                ResolveFlags::NO_XDEV,
            ) {
                Err(Errno::NOENT) => continue,
                Err(Errno::XDEV) => {
                    crate::fs::covered::open_below_mounts(directory, name.as_bytes())?
                }
                opened => opened?,
            };
            listing.push((name, self.number(FileHandle::of(child)?)?));
        }
        Ok(listing)
    }

    /// A source that shrinks meanwhile ends the copy early. The next pass gets that truncation.
    fn copy_range(&self, from: &File, to: &File, range: Range<u64>, size: u64) -> io::Result<()> {
        let end = range.end.min(size);
        if range.start >= end {
            return Ok(());
        }
        if range.end - range.start <= COPY_BYTES_MAX {
            let mut data = vec![0; (end - range.start) as usize];
            return match from.read_exact_at(&mut data, range.start) {
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
                _ => to.write_all_at(&data, range.start),
            };
        }
        let (mut offset, end) = (
            range.start - range.start % ALIGNMENT,
            end.next_multiple_of(ALIGNMENT).min(size),
        );
        fs::fallocate(
            to,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            end - offset,
        )?;
        loop {
            self.check()?;
            offset = match fs::seek(from, SeekFrom::Data(offset)) {
                Err(Errno::NXIO) => return Ok(()),
                found => found?,
            };
            let (mut target_offset, length) = (offset, end.saturating_sub(offset).min(CLONE_BYTES));
            if fs::copy_file_range(
                from,
                Some(&mut offset),
                to,
                Some(&mut target_offset),
                length as usize,
            )? == 0
            {
                return Ok(());
            }
        }
    }

    fn clear_xattrs(&mut self, number: usize) -> io::Result<()> {
        let target = self.scratch.open(number)?;
        let path = ProcPath::of(&target);
        let length = fs::listxattr(path.as_c_str(), &mut self.buffer[..])?;
        for name in self.buffer[..length]
            .split(|byte| *byte == 0)
            .filter(|it| !it.is_empty() && *it != b"security.selinux")
        {
            match fs::removexattr(path.as_c_str(), name) {
                // XFS lists an ACL under two names.
                Err(Errno::NODATA) => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Gives the objects their names, and returns the root. The copy must not have changed during the last pass.
    pub(crate) fn finish(mut self) -> io::Result<(OwnedFd, Scratch)> {
        let (root, scratch) = (self.scratch.open(0)?, &self.scratch.directory);
        let mut names = vec![0_u32; self.numbers.len()];
        // A directory is filled before it moves into its parent.
        let mut directories = vec![0];
        for index in 0.. {
            let Some(directory) = directories.get(index) else {
                break;
            };
            for (_, child) in self.listings.get(directory).into_iter().flatten() {
                names[*child] += 1;
                directories.extend(
                    (names[*child] == 1 && self.listings.contains_key(child)).then_some(*child),
                );
            }
        }
        let mut times = HashMap::<usize, Stat>::new();
        for number in directories.into_iter().rev() {
            let directory = self.scratch.open(number)?;
            let stat = fs::fstat(&directory)?;
            for (name, child) in self.listings.remove(&number).into_iter().flatten() {
                self.check()?;
                names[child] -= 1;
                match names[child] {
                    0 => fs::renameat(scratch, child.to_string(), &directory, &name)?,
                    _ => fs::linkat(
                        scratch,
                        child.to_string(),
                        &directory,
                        &name,
                        AtFlags::empty(),
                    )?,
                }
                if let Some(stat) = times.remove(&child) {
                    fs::utimensat(
                        &directory,
                        &name,
                        &times_of(&stat),
                        AtFlags::SYMLINK_NOFOLLOW,
                    )?;
                }
            }
            times.insert(number, stat);
        }
        if let Some(stat) = times.get(&0) {
            fs::utimensat(&root, c".", &times_of(stat), AtFlags::empty())?;
        }
        Ok((root, self.scratch))
    }
}

/// Joins overlapping ranges, but not adjacent ones, which would become too long to be copied.
fn merged(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|it| it.start);
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start < kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    ranges
}
