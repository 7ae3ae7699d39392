//! Follows the renames that this copy has missed, before a resync compares it.
//!
//! Nothing here relies on the primary being right. As a primary would, this copy marks each name in its own journal before it changes
//! it (R9), so everything below both names is compared until the next checkpoint, whoever leads. No object is removed: one that has
//! the new name gets the old one.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, RenameFlags, Stat};
use rustix::fs::{mkdirat, renameat_with, statat};
use rustix::io::Errno;

use super::tree::open_beneath;
use crate::Copy;
use crate::fs::names;
use crate::journal::marks::{Mark, Part};
use crate::journal::renames::Hint;
use crate::secondary::compare::leave_inodes;

/// `PATH_MAX`.
const PATH_BYTES_MAX: usize = 4096;

/// True when both paths consist of plain names. Only such renames may be marked and followed.
pub(super) fn is_plain(hint: &Hint) -> bool {
    [&hint.rename.from, &hint.rename.to]
        .into_iter()
        .all(|path| {
            let mut parts = path.split(|byte| *byte == b'/');
            path.len() <= PATH_BYTES_MAX && parts.all(|name| names::check(name).is_ok())
        })
}

/// Durable on return.
pub(super) fn mark(copy: &Copy, hints: &[Hint]) -> io::Result<()> {
    let paths = hints
        .iter()
        .flat_map(|hint| [&hint.rename.from, &hint.rename.to]);
    let marks = paths.map(|path| Mark {
        path: path.clone(),
        part: Part::WHOLE,
    });
    copy.journal.mark_all(marks.collect())
}

/// Follows a rename that is marked, unless it would move one of the `mounts`. An error only says that it does not fit this copy.
pub(super) fn follow(copy: &Copy, hint: &Hint, mounts: &[PathBuf]) -> io::Result<()> {
    let rename = &hint.rename;
    let from = Path::new(OsStr::from_bytes(&rename.from));
    let to = Path::new(OsStr::from_bytes(&rename.to));
    if mounts
        .iter()
        .any(|point| point.starts_with(from) || point.starts_with(to))
    {
        return Err(Errno::BUSY.into());
    }
    let (old, old_name) = parent_of(copy, &rename.from, usize::MAX)?;
    let moved = movable(copy, &old, old_name)?;
    let border = copy.border();
    if let Some(border) = &border {
        let is_local = |path: &Path| border.is_local_path(path, is_directory(&moved));
        // A hint names a path. The primary may have moved another directory than the one that these local files belong to.
        if is_local(from) || is_local(to) || (is_directory(&moved) && border.holds_local(from)?) {
            return Err(Errno::XDEV.into());
        }
    }
    let (new, new_name) = parent_of(copy, &rename.to, hint.old_parents)?;
    let flags = match movable(copy, &new, new_name) {
        Err(Errno::NOENT) => RenameFlags::NOREPLACE,
        Err(errno) => return Err(errno.into()),
        // The local files of one directory would turn up in another.
        Ok(other) if border.is_some() && (is_directory(&moved) || is_directory(&other)) => {
            return Err(Errno::EXIST.into());
        }
        Ok(_) => RenameFlags::EXCHANGE,
    };
    if let Some(border) = &border {
        border.check_rename((&old, old_name), (&new, new_name), flags)?;
    }
    Ok(renameat_with(&old, old_name, &new, new_name, flags)?)
}

/// The status of an object. Fails for a file with several names: the comparison might write to it, and its other names have no mark.
/// Those of the files in a marked directory are searched before the marks are sent.
fn movable(copy: &Copy, directory: &OwnedFd, name: &[u8]) -> Result<Stat, Errno> {
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    // The rename would overwrite the change time, and the file would not be set aside.
    if copy.is_foreign(&stat) {
        return Err(Errno::BUSY);
    }
    match is_directory(&stat) || stat.st_nlink == 1 {
        true => Ok(stat),
        false => Err(Errno::MLINK),
    }
}

/// The directory of a path, and the last name. Makes missing directories, but none of the first `old_parents`. Follows no link, and
/// enters no other file system.
fn parent_of<'p>(
    copy: &Copy,
    path: &'p [u8],
    old_parents: usize,
) -> io::Result<(OwnedFd, &'p [u8])> {
    let (mut directory, mut start) = (copy.root().try_clone_to_owned()?, 0);
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    for (depth, end) in (0..path.len()).filter(|at| path[*at] == b'/').enumerate() {
        let name = &path[start..end];
        directory = match open_beneath(&directory, name, flags, Mode::empty()) {
            Err(Errno::NOENT) if depth >= old_parents => {
                leave_inodes(copy)?;
                // If this copy has lost the directory, an empty one must not pass for it.
                copy.journal.mark(&path[..end], &Part::WHOLE)?;
                mkdirat(&directory, name, Mode::RWXU)?;
                open_beneath(&directory, name, flags, Mode::empty())?
            }
            opened => opened?,
        };
        start = end + 1;
    }
    Ok((directory, &path[start..]))
}

fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode).is_dir()
}
