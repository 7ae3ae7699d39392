//! Local files of the secondary that are in the way of a change. They are always set aside, because no other server has them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::{
    AtFlags, FileType, RenameFlags, Stat, Timespec, Timestamps, UTIME_OMIT, fstat, futimens, statat,
};
use rustix::io::Errno;

use super::{Level, Parent, is_local, is_shared, remove};
use crate::copy::Border;
use crate::copy::apply_error::{ApplyError, during};
use crate::secondary::session::tree::{NameInDirectory, ObjectTree};

/// Sets aside the local files in a directory that the primary has removed or replaced.
pub(crate) fn before_removal(
    tree: &ObjectTree,
    place: NameInDirectory<'_>,
) -> Result<(), ApplyError> {
    if tree.border.is_none() {
        return Ok(());
    }
    let Some(mut level) = open_directory(tree, place)? else {
        return Ok(());
    };
    while let Some(name) = level.next()? {
        if is_local(tree, level.parent(), &name)? {
            remove(tree, level.parent(), &name)?;
        }
    }
    Ok(())
}

/// Sets aside the local files that a rename would replace, or put among the replicated ones. Refuses to carry a mount there.
pub(crate) fn before_rename(
    tree: &ObjectTree,
    from: NameInDirectory<'_>,
    to: NameInDirectory<'_>,
    flags: u32,
) -> Result<(), ApplyError> {
    let Some(border) = &tree.border else {
        return Ok(());
    };
    let flags = RenameFlags::from_bits_retain(flags);
    if (flags - RenameFlags::WHITEOUT).is_empty() {
        before_removal(tree, to)?;
    }
    let old = tree.directory(from.parent)?.fd()?;
    let new = tree.directory(to.parent)?.fd()?;
    let (source, target) = ((&*old, from.name), (&*new, to.name));
    let (directory, failed) = (
        tree.copy.directory(),
        during("rename a directory with a mount point"),
    );
    border
        .check_mounts(directory, source, target)
        .map_err(&failed)?;
    if flags.contains(RenameFlags::EXCHANGE) {
        border
            .check_mounts(directory, target, source)
            .map_err(&failed)?;
    }
    let check = || border.check_rename(source, target, flags);
    let mut checked = check();
    if checked == Err(Errno::XDEV) {
        set_crossing_aside(tree, border, from, to)?;
        if flags.contains(RenameFlags::EXCHANGE) {
            set_crossing_aside(tree, border, to, from)?;
        }
        checked = check();
    }
    checked.map_err(during("rename a directory with local files"))
}

/// Sets aside everything that is local below `from` and would be replicated below `to`.
fn set_crossing_aside(
    tree: &ObjectTree,
    border: &Border,
    from: NameInDirectory<'_>,
    to: NameInDirectory<'_>,
) -> Result<(), ApplyError> {
    let Some(top) = open_directory(tree, from)? else {
        return Ok(());
    };
    let target = border.path_of((&*tree.directory(to.parent)?.fd()?, to.name));
    let mut levels = vec![(top, target.map_err(during("find the path"))?)];
    while let Some((level, target)) = levels.last_mut() {
        let Some(name) = level.next()? else {
            levels.pop();
            continue;
        };
        let (parent, target) = (level.parent(), target.join(OsStr::from_bytes(&name)));
        let Some(stat) = status(parent, &name)? else {
            continue;
        };
        if is_local(tree, parent, &name)? {
            if !border.is_local_path(&target, is_directory(&stat)) {
                remove_unnoticed(tree, parent, &name)?;
            }
        } else if is_directory(&stat) {
            let below = Level::open(tree, parent, &name)?;
            levels.push((below, target));
        }
    }
    Ok(())
}

/// Removes a name and keeps the time of its directory, which has not changed on the primary.
fn remove_unnoticed(
    tree: &ObjectTree,
    directory: Parent<'_>,
    name: &[u8],
) -> Result<(), ApplyError> {
    let before = fstat(directory.fd).map_err(during("stat"))?;
    let removed = remove(tree, directory, name);
    let times = Timestamps {
        last_access: Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        },
        last_modification: Timespec {
            tv_sec: before.st_mtime,
            tv_nsec: before.st_mtime_nsec as _,
        },
    };
    removed.and(futimens(directory.fd, &times).map_err(during("change times")))
}

/// Sets aside the local file with this name; false for a directory or a replicated file.
pub(super) fn is_set_aside(
    tree: &ObjectTree,
    directory: Parent<'_>,
    name: &[u8],
) -> Result<bool, ApplyError> {
    let Some(border) = &tree.border else {
        return Ok(false);
    };
    let Some(stat) = status(directory, name)? else {
        return Ok(false);
    };
    let name = (directory.fd, name);
    // A file whose path is too long to be found may be local, so it is kept.
    if is_directory(&stat) || border.would_be_local(name, false) == Ok(false) {
        return Ok(false);
    }
    let is_shared = is_shared(tree, &stat);
    tree.copy.set_local_file_aside(name, &stat, is_shared)?;
    Ok(true)
}

/// `None` when no directory has this name.
fn open_directory(
    tree: &ObjectTree,
    place: NameInDirectory<'_>,
) -> Result<Option<Level>, ApplyError> {
    let found = tree.look_up(place)?;
    if found.is_none_or(|(_, stat)| !is_directory(&stat)) {
        return Ok(None);
    }
    let parent = tree.directory(place.parent)?;
    Level::open(tree, Parent::of(parent, &*parent.fd()?), place.name).map(Some)
}

fn status(directory: Parent<'_>, name: &[u8]) -> Result<Option<Stat>, ApplyError> {
    match statat(directory.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(during("stat")(errno)),
    }
}

fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}
