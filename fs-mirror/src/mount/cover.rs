//! A mount that answers nothing. It lies below the mirror, so that the path does not lead to the bare directory while the mirror is off.
//!
//! It is a FUSE mount whose connection has ended, so every call fails with `ENOTCONN`. An empty file system would pass for an empty
//! directory with a backup program. It needs no process, so it outlives the daemon, and the next daemon adopts it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};

use super::{AbortHandle, MountError, given_up, mount_over, watch};
use crate::copy::mount_table::{self, OwnCover};
use crate::copy::{self, Copy, CopyConfig, OpenError};
use crate::fs::{MountAccess, covered};

const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A cover that this process uses. Dropping it leaves the mount in place.
#[derive(Debug)]
pub(crate) struct Cover {
    directory: PathBuf,
    connection: u32,
    _own: OwnCover,
    /// Keeps the number of the connection from going to another mount, and makes a plain `umount` fail.
    _root: OwnedFd,
}

impl Cover {
    /// Covers the copy, or adopts its cover. `None` when the path leads to neither.
    pub(crate) fn over(copy: &Copy) -> Result<Option<Cover>, MountError> {
        let directory = copy.directory();
        match mount_table::own_layers(directory) {
            0 if copy.is_in_place() => cover(directory)?,
            1 => {}
            _ => return Ok(None),
        }
        let failed = |errno| MountError::of(directory, io::Error::from(errno));
        let root = open(directory, PATH_ONLY, Mode::empty()).map_err(failed)?;
        let (_, connection) = mount_table::device_of(directory).map_err(failed)?;
        Ok(Some(Cover {
            directory: directory.to_owned(),
            connection,
            _own: OwnCover::note(connection),
            _root: root,
        }))
    }

    pub(crate) fn is_of(&self, copy: &Copy) -> bool {
        self.directory == copy.directory()
    }

    pub(crate) fn is_below_mirror(&self) -> bool {
        mount_table::connection_of(&self.directory).is_some_and(|top| top != self.connection)
    }

    /// True when the path leads to this cover, so that nothing is mounted over it.
    pub(crate) fn is_in_place(&self) -> bool {
        watch::leads_to(&self.directory, self.connection)
    }
}

/// Covers `directory` (canonical) until [`uncover`] or the next boot.
///
/// # Errors
/// See [`MountError`]; nothing is mounted then.
pub fn cover(directory: &Path) -> Result<(), MountError> {
    let id = format!(
        "{}{}",
        mount_table::COVER_ID_OPTION,
        rand::random_range(1 << 20..u32::MAX)
    );
    drop(mount_over(directory, MountAccess::ReadOnly, Some(&id))?);
    let Some(connection) = mount_table::connection_of(directory) else {
        let error = MountError::of(directory, io::ErrorKind::NotFound.into());
        return Err(given_up(directory, error));
    };
    // A child that has not begun its program yet may still hold the device.
    AbortHandle::open(Some(connection)).abort();
    Ok(())
}

/// Removes the cover of `directory` (canonical) and any dead mirror above it. Other mounts, and covers that this process uses, stay.
///
/// # Errors
/// The system refused to unmount.
pub fn uncover(directory: &Path) -> io::Result<()> {
    super::detach_overlay(directory)?;
    while unused_layers(directory) > 0 {
        // The first write afterwards must have a later change time than the last one of replication.
        copy::now_past();
        mount_table::detach(directory)?;
    }
    Ok(())
}

/// Returns the canonical path and a descriptor of the directory below the cover that an earlier process has left. `None`: there is no
/// such cover.
/// `watch` is set if the cover had to be replaced.
pub(crate) fn open_below_cover(
    config: &CopyConfig,
    watch: &mut Option<copy::ChangeWatch>,
) -> Result<Option<(PathBuf, OwnedFd)>, OpenError> {
    // Without a trailing slash, which would make the C library query the dead mount.
    let path: PathBuf = config.directory.components().collect();
    // If a daemon has left one that cannot be detached, the directory counts as mounted.
    let _ = path
        .canonicalize()
        .and_then(|it| super::detach_overlay(&it));
    let Some(directory) = path.canonicalize().ok().filter(|it| unused_layers(it) > 0) else {
        return Ok(None);
    };
    copy::note_dead_mount(config);
    match open_below(&directory, watch) {
        Ok(root) => Ok(Some((directory, root))),
        Err(source) => Err(OpenError::io(
            "open the directory below the cover on",
            directory,
        )(source)),
    }
}

fn open_below(directory: &Path, watch: &mut Option<copy::ChangeWatch>) -> io::Result<OwnedFd> {
    while unused_layers(directory) > 1 {
        mount_table::detach(directory)?;
    }
    if let (Some(parent), Some(name)) = (directory.parent(), directory.file_name())
        && !mount_table::is_foreign_mount(directory)
        && let Ok(parent) = open(parent, PATH_ONLY, Mode::empty())
        && let Ok(root) = covered::open_below_mounts(&parent, name.as_bytes())
    {
        return Ok(root);
    }
    // Linux offers no way into a mount below another one, nor into a covered directory without file handles. A write between these
    // calls counts as an offline change.
    *watch = copy::ChangeWatch::start_below_cover(directory).ok();
    uncover(directory)?;
    let root = open(directory, PATH_ONLY, Mode::empty())?;
    cover(directory).map_err(io::Error::other)?;
    Ok(root)
}

/// The number of our mounts on `directory`; 0 while the top one is in use.
fn unused_layers(directory: &Path) -> usize {
    let layers = mount_table::own_layers(directory);
    let is_dead = || copy::is_dead(directory).unwrap_or(false);
    match layers > 0 && !OwnCover::is_on(directory) && is_dead() {
        true => layers,
        false => 0,
    }
}
