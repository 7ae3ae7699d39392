//! The kernel's own switch for FUSE connections, for mounts that live on where we cannot reach them.

use std::fs::File;
use std::io::{self, Write as _};

use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

/// Aborts one connection, wherever its file system is mounted.
///
/// When a connection ends, the kernel gives its number to the next mount of any process. The open control file keeps referring to the
/// original connection, so a late abort cannot hit another mirror.
#[derive(Debug)]
pub(super) struct AbortHandle(Option<File>);

impl AbortHandle {
    /// The connection must be mounted now. If the kernel refuses, the handle does nothing.
    pub(super) fn open(connection: Option<u32>) -> AbortHandle {
        let file = connection.and_then(|connection| {
            open_control_file(connection)
                .inspect_err(|error| tracing::debug!(%error, "cannot open the control file of the connection"))
                .ok()
        });
        AbortHandle(file)
    }

    /// Does nothing if the connection has ended.
    pub(super) fn abort(&self) {
        if let Some(Err(error)) = self.0.as_ref().map(|mut file| file.write_all(b"1")) {
            tracing::debug!(%error, "connection not aborted");
        }
    }
}

/// The control file system need not be mounted anywhere: this reaches it through a mount of its own that has no name and
/// ends with its descriptor.
fn open_control_file(connection: u32) -> io::Result<File> {
    let context = fsopen("fusectl", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    let root = fsmount(
        &context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        MountAttrFlags::empty(),
    )?;
    let switch = openat(
        root,
        format!("{connection}/abort"),
        OFlags::WRONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    Ok(File::from(switch))
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;
    use crate::copy::mount_table::{connection_of, detach};
    use crate::fs::MountAccess;
    use crate::mount::mount_over;

    fn is_aborted(device: &OwnedFd) -> bool {
        let mut polled = [PollFd::new(device, PollFlags::IN)];
        poll(&mut polled, Some(&Timespec::default())).unwrap();
        polled[0].revents().contains(PollFlags::ERR)
    }

    #[test]
    #[ignore = "needs root and FUSE"]
    fn regression_a_late_abort_spares_the_next_mount_with_the_same_number() {
        needs::fuse();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let mut previous: Option<(Option<u32>, AbortHandle)> = None;
        // Other processes take numbers too.
        for _ in 0..1000 {
            let device = mount_over(&path, MountAccess::ReadOnly, None).unwrap();
            let number = connection_of(&path);
            let handle = AbortHandle::open(number);
            let stale = previous.take().filter(|(earlier, _)| *earlier == number);
            let aborted = stale.map(|(_, stale)| {
                [&stale, &handle].map(|each| {
                    each.abort();
                    is_aborted(&device)
                })
            });
            detach(&path).unwrap();
            if let Some(aborted) = aborted {
                return assert_eq!(aborted, [false, true]);
            }
            previous = Some((number, handle));
        }
        panic!("the kernel never reused a number");
    }
}
