//! A mount that answers nothing. It lies below the mirror, so that the path does not lead to the bare directory while the mirror is off.
//!
//! It is a FUSE mount whose connection has ended, so every call fails with `ENOTCONN`. An empty file system would pass for an empty
//! directory with a backup program. And the next daemon takes it off like any dead mount, whatever its release.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, openat};

use super::{MountError, abort_connection, given_up, mount_over, watch};
use crate::copy::mount_table::{self, OwnCover};
use crate::fs::MountAccess;

/// Covers a directory until it is dropped.
#[derive(Debug)]
pub(crate) struct Cover {
    directory: PathBuf,
    connection: u32,
    _own: OwnCover,
    /// Keeps the number of the connection from going to another mount, and makes a plain `umount` fail.
    _root: OwnedFd,
}

impl Cover {
    pub(crate) fn over(directory: &Path) -> Result<Cover, MountError> {
        drop(mount_over(directory, MountAccess::ReadOnly, None)?);
        let failed = |source| given_up(directory, MountError::of(directory, source));
        let connection = mount_table::connection_of(directory);
        // A child that has not begun its program yet may still hold the device.
        abort_connection(connection);
        let connection = connection.ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let root = openat(CWD, directory, flags, Mode::empty());
        Ok(Cover {
            directory: directory.to_owned(),
            connection,
            _own: OwnCover::note(connection),
            _root: root.map_err(|errno| failed(errno.into()))?,
        })
    }

    pub(crate) fn is_below_mirror(&self) -> bool {
        mount_table::connection_of(&self.directory).is_some_and(|top| top != self.connection)
    }

    /// True when the path leads to this cover, so that nothing is mounted over it.
    pub(crate) fn is_in_place(&self) -> bool {
        watch::leads_to(&self.directory, self.connection)
    }
}

impl Drop for Cover {
    fn drop(&mut self) {
        // Any other mount there is somebody else's, perhaps the disk of the copy.
        if self.is_in_place()
            && let Err(error) = mount_table::detach(&self.directory)
        {
            tracing::warn!(directory = %self.directory.display(), %error, "could not uncover the directory: take the mount off with `umount -l`");
        }
    }
}
