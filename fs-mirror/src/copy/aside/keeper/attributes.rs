//! Saves the owner, mode and extended attributes of an object before a resync changes them.
//!
//! They go to an empty placeholder, so that a `chown -R` does not cost a copy of all data. If the content is saved later, its copy
//! takes them from there.

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, fstat, fsync, linkat, mkdirat, openat};

use super::{Keeper, directory_below, name_of};
use crate::copy::InodeKey;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::tree::copy_attributes;
use crate::copy::aside::{ATTRIBUTES, KEPT, OF_DIRECTORY};
use crate::copy::probing::Access;

const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);

impl Keeper {
    /// Saves the attributes of `object`. `former` is as in [`Keeper::keep_content`].
    pub(crate) fn keep_attributes(
        &self,
        object: &OwnedFd,
        former: Option<&[u8]>,
    ) -> Result<(), ApplyError> {
        // The saved tree has them.
        if self.is_diverged {
            return Ok(());
        }
        let failed = during("save the attributes of a diverged file");
        let stat = fstat(object).map_err(&failed)?;
        let (inode, is_directory) = (
            InodeKey::of(&stat),
            FileType::from_raw_mode(stat.st_mode).is_dir(),
        );
        let mut path = Path::new(ATTRIBUTES).to_owned();
        if !name_of(object.as_fd()).is_ok_and(|name| name == self.root) {
            path.push(self.path_of(object, inode, former));
        }
        path.extend(is_directory.then_some(OF_DIRECTORY));
        let kept = directory_below(self.set()?, Path::new(KEPT))?;
        let saved = self.under_free_name(&path, |parent, name| {
            let flags = if is_directory {
                mkdirat(parent, name, Mode::RWXU)?;
                FLAGS
            } else {
                FLAGS | OFlags::CREATE | OFlags::EXCL
            };
            let placeholder = openat(parent, name, flags, Mode::RUSR)?;
            copy_attributes(&mut Vec::new(), object.as_fd(), &placeholder)?;
            if !is_directory && saved_attributes(&kept, inode).is_none() {
                linkat(parent, name, &kept, link_name(inode), AtFlags::empty())?;
            }
            // On the file system of the copy, its journal orders the placeholder before the change.
            if fstat(parent)?.st_dev != self.device {
                fsync(&placeholder)?;
                fsync(parent)?;
            }
            Ok(())
        });
        saved.map(drop)
    }

    /// The same for the replicated directory, whose extended attributes a resync removes before it learns those of the primary. The
    /// directory of a first sync is usually created for it, so nothing is saved of that.
    pub(crate) fn keep_root_attributes(
        &self,
        root: &OwnedFd,
        will_change: bool,
    ) -> Result<(), ApplyError> {
        let (stat, access) = fstat(root)
            .and_then(|stat| Ok((stat, Access::of(root)?)))
            .map_err(during("stat"))?;
        if self.was_filled && self.is_own(&stat, None) && (will_change || access.has_xattrs()) {
            self.keep_attributes(root, None)?;
        }
        Ok(())
    }
}

/// The first placeholder of this file.
pub(super) fn saved_attributes(kept: &OwnedFd, inode: InodeKey) -> Option<OwnedFd> {
    openat(kept, link_name(inode), FLAGS, Mode::empty()).ok()
}

/// Removes the placeholder of the replicated directory from `set`, if the resync has restored what it holds.
pub(super) fn drop_unchanged_root(set: &Path, root: &OwnedFd) {
    let path = set.join(ATTRIBUTES).join(OF_DIRECTORY);
    let saved = rustix::fs::open(&path, FLAGS, Mode::empty()).and_then(|it| Access::of(&it));
    if saved.is_ok() && saved == Access::of(root) {
        let removed = std::fs::remove_dir(path);
        tracing::debug!(?removed, "the directory has kept its attributes");
    }
}

fn link_name(inode: InodeKey) -> String {
    format!("{}.attributes", inode.number())
}
