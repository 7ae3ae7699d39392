//! The immutable and append-only flags of `chattr`, which rsync does not copy, and which forbid a rename or a change of owner.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, IFlags, OFlags, StatxAttributes, StatxFlags};
use rustix::fs::{fremovexattr, ioctl_getflags, ioctl_setflags, statx};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Result};
use crate::tree;

/// Where a mirror keeps the flags until its module is uninstalled, which an undo does last.
const OF_MIRROR: &str = "trusted.sidekick.flags";

/// A file or directory of the host that has either flag.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Flagged {
    pub(crate) path: PathBuf,
    is_immutable: bool,
    is_append_only: bool,
}

impl Flagged {
    pub(crate) fn of(path: &Path, metadata: &Metadata) -> Option<Flagged> {
        if !metadata.is_file() && !metadata.is_dir() {
            return None;
        }
        let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()).ok()?;
        let is_immutable = status.stx_attributes.contains(StatxAttributes::IMMUTABLE);
        let is_append_only = status.stx_attributes.contains(StatxAttributes::APPEND);
        // The record of the conversion holds paths as text.
        ((is_immutable || is_append_only) && path.to_str().is_some()).then(|| Flagged {
            path: path.to_owned(),
            is_immutable,
            is_append_only,
        })
    }

    /// Gives these flags to the object at `place`, or takes them from it, if there is one.
    pub(crate) fn set(&self, place: &Path, is_set: bool) -> Result<()> {
        let opened = tree::unless_missing(tree::open(place, OFlags::NONBLOCK));
        let Some(file) = opened.at("open", place)? else {
            return Ok(());
        };
        let mut flags = ioctl_getflags(&file).at("read the flags of", place)?;
        flags.set(IFlags::IMMUTABLE, is_set && self.is_immutable);
        flags.set(IFlags::APPEND, is_set && self.is_append_only);
        ioctl_setflags(&file, flags).at("set the flags of", place)?;
        if !is_set {
            // Most have no such attribute.
            let _ = fremovexattr(&file, OF_MIRROR);
        }
        Ok(())
    }
}

/// An object is without its flags while this lives.
pub(crate) struct Unflagged(File, IFlags);

impl Unflagged {
    /// `None` if `object`, which may be open with `O_PATH`, has neither flag.
    pub(crate) fn new(object: &File) -> io::Result<Option<Unflagged>> {
        let status = statx(object, "", AtFlags::EMPTY_PATH, StatxFlags::empty())?;
        let either = StatxAttributes::IMMUTABLE | StatxAttributes::APPEND;
        if !status.stx_attributes.intersects(either) {
            return Ok(None);
        }
        let file = File::open(format!("/proc/self/fd/{}", object.as_raw_fd()))?;
        let all = ioctl_getflags(&file)?;
        ioctl_setflags(&file, all - IFlags::IMMUTABLE - IFlags::APPEND)?;
        Ok(Some(Unflagged(file, all)))
    }
}

impl Drop for Unflagged {
    fn drop(&mut self) {
        // The same call has just succeeded.
        let _ = ioctl_setflags(&self.0, self.1);
    }
}
