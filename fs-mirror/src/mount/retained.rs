//! Promotion in place: the mount of a secondary becomes that of the primary, so that a migrated virtual machine keeps its open disks.

use std::io;
use std::sync::Arc;

use rustix::mount::{MountFlags, mount_remount};

use super::fuse::Answer;
use super::{Mount, MountEnd};
use crate::fs::Fs;

/// The mount of a former secondary. Dropping it aborts the mount.
#[derive(Debug)]
pub struct RetainedMount(Option<Mount>);

impl Mount {
    pub(crate) fn fs(&self) -> &Arc<Fs<Answer>> {
        &self.fs
    }

    /// From now on only the file system refuses changes, and the kernel passes them on.
    pub(crate) fn expect_promotion(&self) -> io::Result<()> {
        if !self.is_in_place() {
            return Err(io::Error::other(
                "a package update or another mount hides the mirror",
            ));
        }
        mount_remount(&self.directory, MountFlags::empty(), c"")?;
        self.fs.set_expects_promotion(true);
        Ok(())
    }

    /// Drops the pages that replication may have outdated. Call it when nothing is applied any more. False if the mount cannot be promoted.
    pub(crate) fn prepare_promotion(&self) -> bool {
        self.fs.expects_promotion() && self.is_in_place() && self.drop_pages(self.fs.live_nodes())
    }

    pub(crate) fn retain(mut self) -> RetainedMount {
        self.watch = None;
        RetainedMount(Some(self))
    }
}

impl RetainedMount {
    pub(crate) fn fs(&self) -> Option<Arc<Fs<Answer>>> {
        self.0.as_ref().map(|it| Arc::clone(&it.fs))
    }

    pub(crate) fn into_mount(mut self) -> Option<Mount> {
        self.0.take()
    }
}

impl Drop for RetainedMount {
    fn drop(&mut self) {
        if let Some(Err((error, _))) = self.0.take().map(|it| it.stop(MountEnd::Abort)) {
            tracing::warn!(%error, "could not remove the mount after a failed promotion");
        }
    }
}
