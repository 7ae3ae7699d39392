//! Shows the file systems that are mounted inside the real directory at the same paths in our mount, which would hide them.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use super::{Mount, MountEnd, MountError, program};

/// How long `mount` and `umount` may take.
const DONE_WITHIN: Duration = Duration::from_secs(5);

impl Mount {
    /// A failure is only reported, because a takeover must not depend on files that are not replicated.
    pub(super) fn bind_inner(&mut self) {
        let (fs, mut hidden) = (Arc::clone(&self.fs), Vec::new());
        for (point, root) in fs.local_mounts(&self.directory) {
            let mut bind = Command::new("mount");
            // As a slave, so that its end does not unmount anything in the original.
            bind.args([
                "--no-mtab",
                "--no-canonicalize",
                "--rbind",
                "--make-rslave",
                "/proc/self/fd/0",
            ]);
            let bound = root.map_err(io::Error::from).and_then(|root| {
                fs.while_mounting(|| program::run(bind.arg(&point).stdin(root), DONE_WITHIN))
            });
            if let Err(error) = &bound {
                tracing::warn!(point = %point.display(), %error, "could not expose a mount inside the mirror, so the application sees the directory below it: fix that mount, then stop and start the module on this server");
                hidden.push(point.clone());
            }
            // A program that took too long may still succeed.
            if bound
                .err()
                .is_none_or(|error| error.kind() == io::ErrorKind::TimedOut)
            {
                self.inner.push(point);
            }
        }
        self.hidden = Arc::new(hidden);
        fs.report_hidden(&self.hidden);
    }

    /// Binds the mirrors of nested directories, given as in `Copy::inner`, to their paths. After a failure nothing is mounted.
    pub(crate) fn with_nested(
        mut self,
        nested: &[(PathBuf, PathBuf)],
    ) -> Result<Mount, MountError> {
        for (point, source) in nested {
            let mut bind = Command::new("mount");
            bind.args(["--no-mtab", "--no-canonicalize", "--rbind"])
                .args([source, point]);
            if let Err(error) = self
                .fs
                .while_mounting(|| program::run(&mut bind, DONE_WITHIN))
            {
                // Nothing was served yet.
                let _ = self.stop(MountEnd::Abort);
                return Err(MountError::of(point, error));
            }
            self.inner.push(point.clone());
            self.nested.lock().push(point.clone());
        }
        Ok(self)
    }

    /// Takes them off, because they keep our mount busy.
    pub(super) fn unbind_inner(&mut self) {
        self.nested.lock().clear();
        for point in self.inner.drain(..) {
            if let Err(error) = detach(&point) {
                tracing::warn!(point = %point.display(), %error, "could not remove a mount inside the mirror");
            }
        }
    }
}

/// Moves the mount at `point`, which is on our mount, to `target`. The kernel moves no mount out of a shared one, so it is bound and detached.
pub(crate) fn move_below(point: &Path, target: OwnedFd) -> io::Result<()> {
    let mut bind = Command::new("mount");
    bind.args(["--no-mtab", "--no-canonicalize", "--bind"])
        .arg(point)
        // The `mount` of util-linux 2.41 does not follow a link at the end of its target.
        .arg("/proc/self/fd/0/.")
        .stdin(target);
    program::run(&mut bind, DONE_WITHIN)?;
    detach(point)
}

fn detach(point: &Path) -> io::Result<()> {
    let mut unbind = Command::new("umount");
    unbind
        .args([
            "--no-mtab",
            "--no-canonicalize",
            "--internal-only",
            "--lazy",
        ])
        .arg(point);
    program::run(&mut unbind, DONE_WITHIN)
}
