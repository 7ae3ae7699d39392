//! Keeps local files out of the stream (see `copy/local_files.rs`). A local object is never bound, so nothing of it is shipped.
//! Everything here needs the namespace lock.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use crate::copy::errno::Errno;
use crate::fs::Fs;
use crate::fs::entries::FollowedDirectory;
use crate::fs::inodes::Inode;
use crate::fs::shipping::Completion;

impl<C: Completion> Fs<C> {
    /// True when an object of this kind is local under this name.
    pub(super) fn is_local_name(
        &self,
        parent: &Inode,
        name: &[u8],
        is_directory: bool,
    ) -> Result<bool, Errno> {
        match &self.border {
            Some(border) => border.would_be_local((&*parent.fd()?, name), is_directory),
            None => Ok(false),
        }
    }

    /// As [`Fs::place`], but `None` for a local name. That moves the time of its directory too, so the directory is bound all the same.
    pub(super) fn place_of_name(
        &self,
        parent: &Inode,
        name: &[u8],
        is_directory: bool,
    ) -> Result<Option<FollowedDirectory>, Errno> {
        let is_local = self.is_local_name(parent, name, is_directory)?;
        Ok(self.place(parent).filter(|_| !is_local))
    }

    /// True when the name by which we know the object is local. `None` when that name is gone: the object may have others.
    pub(super) fn is_local_object(&self, inode: &Inode) -> Option<bool> {
        let Some(border) = &self.border else {
            return Some(false);
        };
        let path = self.checked_path(inode).filter(|path| !path.is_empty())?;
        let path = Path::new(OsStr::from_bytes(&path));
        Some(border.is_local_path(path, inode.is_directory()))
    }

    /// True when a search, or a listing of everything, has not found the object, so that all its names are local.
    pub(super) fn was_left_out(&self, inode: &Inode) -> bool {
        let session = self.role().shipping.session();
        let is_all_bound = self.is_bound(self.inodes.root())
            && !self.is_listing(session)
            && !self.binds_on_use(session);
        inode.is_left_out.load(Ordering::Relaxed)
            || (is_all_bound && inode.binding.file_in(session).is_none())
    }
}
