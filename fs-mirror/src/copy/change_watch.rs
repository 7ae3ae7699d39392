//! Stands in for the cover while the daemon itself has removed it: fanotify shows whether anything in the copy has changed meanwhile.
#![expect(unsafe_code, reason = "unshare(2) has no safe form")]

use std::collections::HashSet;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use fanotify::{FileHandle, Group};
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::UnshareFlags;

use super::mount_table;

/// A write through a mapping shows only as `FAN_CLOSE_WRITE`.
const WRITES: u64 = libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;
const CHANGES: u64 = WRITES
    | libc::FAN_ATTRIB
    | libc::FAN_CREATE
    | libc::FAN_DELETE
    | libc::FAN_MOVE
    | libc::FAN_ONDIR;
/// More events than this fit into one read, so a shorter one has emptied the queue.
const EVENTS_PER_READ_MIN: usize = 256;
/// Enough to empty the kernel's queue. Others may keep filling it.
const READS_MAX: usize = 64;

/// Watches the whole file system, because fanotify cannot watch a subtree. An overflow of its queue counts as a change.
#[derive(Debug)]
pub(crate) struct ChangeWatch {
    events: Group,
    /// The id of the cover that was on when the watch began; `None` after a change.
    cover: Option<u32>,
}

impl ChangeWatch {
    /// Call it while `directory` is still covered. `root` is the real directory.
    pub(crate) fn start(directory: &Path, root: BorrowedFd<'_>) -> io::Result<ChangeWatch> {
        let events = Group::new(false)?;
        events.watch_file_system(root, CHANGES)?;
        Ok(ChangeWatch {
            events,
            cover: mount_table::cover_id(directory),
        })
    }

    /// The same without a descriptor. A thread reaches the real directory by unmounting the cover in a private mount namespace.
    pub(crate) fn start_below_cover(directory: &Path) -> io::Result<ChangeWatch> {
        let open_below = || -> io::Result<OwnedFd> {
            // SAFETY: the table of descriptors stays shared.
            unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }?;
            mount_change(
                "/",
                MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
            )?;
            mount_table::detach(directory)?;
            Ok(rustix::fs::open(
                directory,
                OFlags::PATH | OFlags::CLOEXEC,
                Mode::empty(),
            )?)
        };
        let root = std::thread::scope(|scope| {
            std::thread::Builder::new()
                .spawn_scoped(scope, open_below)?
                .join()
                .unwrap_or(Err(io::ErrorKind::Other.into()))
        })?;
        ChangeWatch::start(directory, std::os::fd::AsFd::as_fd(&root))
    }

    /// The id of the removed cover, if nothing below `root` has changed since.
    pub(super) fn cover(&mut self, root: BorrowedFd<'_>) -> Option<u32> {
        self.cover = self
            .cover
            .filter(|_| matches!(self.has_change(root), Ok(false)));
        self.cover
    }

    fn has_change(&self, root: BorrowedFd<'_>) -> io::Result<bool> {
        let root = openat(root, c".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        let top = path_of(&root)?;
        for handle in self.changed_directories()? {
            match handle.open(&root, OFlags::PATH) {
                Ok(directory) if path_of(&directory)?.starts_with(&top) => return Ok(true),
                // The parent of a removed directory has its own event.
                Ok(_) | Err(Errno::STALE) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(false)
    }

    fn changed_directories(&self) -> io::Result<HashSet<FileHandle>> {
        let (mut handles, mut buffer) = (HashSet::new(), vec![0; 64 << 10]);
        let daemon = std::process::id();
        for _ in 0..READS_MAX {
            let events = self.events.read(&mut buffer)?;
            // The daemon tests the disk by writing to a file without a name. The cover does not stop that either.
            for event in events
                .iter()
                .filter(|it| it.process() != daemon || it.has(!WRITES))
            {
                handles.insert(event.directory().ok_or(Errno::OVERFLOW)?);
            }
            if events.len() < EVENTS_PER_READ_MIN {
                return Ok(handles);
            }
        }
        Err(Errno::OVERFLOW.into())
    }
}

fn path_of(directory: &OwnedFd) -> io::Result<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use super::*;
    use crate::testing::small::SmallDisk;

    #[test]
    #[ignore = "needs root"]
    fn only_changes_within_the_directory_count() {
        for (script, is_change) in [
            (
                "cat copy/d/f; ls -R; mkdir -p copy/d copy2/d; echo 1 >copy2/d/f; rm -r copy2/d",
                false,
            ),
            ("echo 2 >>copy/d/f", true),
            ("true <>copy/d/f", true),
            ("chmod 600 copy/d/f", true),
            ("chmod 700 copy", true),
            ("ln -s f copy/d/link", true),
            ("mv copy/d away", true),
            ("rm -r copy/d", true),
        ] {
            let disk = SmallDisk::new();
            let directory = disk.path().join("copy");
            std::fs::create_dir_all(directory.join("d")).unwrap();
            std::fs::write(directory.join("d/f"), "1").unwrap();
            let root = std::fs::File::open(&directory).unwrap();
            let watch = ChangeWatch::start(&directory, root.as_fd()).unwrap();
            let shell = std::process::Command::new("sh")
                .args(["-ec", script])
                .current_dir(disk.path())
                .output();
            assert!(shell.unwrap().status.success());
            assert_eq!(
                watch.has_change(root.as_fd()).unwrap(),
                is_change,
                "{script}"
            );
        }
    }
}
