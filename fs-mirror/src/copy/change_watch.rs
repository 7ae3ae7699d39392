//! Stands in for the cover while the daemon itself has removed it: fanotify shows whether anything in the copy has changed meanwhile.
#![expect(unsafe_code, reason = "unshare(2) has no safe form")]

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use fanotify::{FileHandle, Group};
use parking_lot::Mutex;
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
/// As many as the kernel's queue holds.
const DIRECTORIES_MAX: usize = 1 << 14;

/// The log of each watched device. Root may have only 128 groups, and each of them would queue all events of the file system.
static LOGS: Mutex<BTreeMap<u64, Weak<Mutex<Log>>>> = Mutex::new(BTreeMap::new());

/// The changed directories of one file system. A *round* is one emptying of the kernel's queue.
#[derive(Debug)]
struct Log {
    events: Group,
    round: u64,
    /// Each with the last round that has found a change in it.
    directories: HashMap<FileHandle, u64>,
    /// The changes up to this round are not all known.
    lost_until: u64,
}

/// Watches the whole file system, because fanotify cannot watch a subtree. An overflow of its queue counts as a change.
#[derive(Debug)]
pub(crate) struct ChangeWatch {
    log: Arc<Mutex<Log>>,
    /// The last round whose changes need no examination.
    examined: u64,
    /// The id of the cover that was on when the watch began; `None` after a change.
    cover: Option<u32>,
}

impl ChangeWatch {
    /// Call it while `directory` is still covered. `root` is the real directory.
    pub(crate) fn start(directory: &Path, root: BorrowedFd<'_>) -> io::Result<ChangeWatch> {
        let log = Log::of(root)?;
        let examined = log.lock().read();
        Ok(ChangeWatch {
            log,
            examined,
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

    fn has_change(&mut self, root: BorrowedFd<'_>) -> io::Result<bool> {
        let root = openat(root, c".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        let top = path_of(&root)?;
        let changed = self.log.lock().since(&mut self.examined)?;
        for handle in changed {
            match handle.open(&root, OFlags::PATH) {
                Ok(directory) if path_of(&directory)?.starts_with(&top) => return Ok(true),
                // The parent of a removed directory has its own event.
                Ok(_) | Err(Errno::STALE) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(false)
    }
}

impl Log {
    fn of(root: BorrowedFd<'_>) -> io::Result<Arc<Mutex<Log>>> {
        let (device, mut logs) = (rustix::fs::fstat(root)?.st_dev, LOGS.lock());
        logs.retain(|_, log| log.strong_count() > 0);
        let log = match logs.get(&device).and_then(Weak::upgrade) {
            Some(log) => log,
            None => Arc::new(Mutex::new(Log {
                events: Group::new(false)?,
                round: 0,
                directories: HashMap::new(),
                lost_until: 0,
            })),
        };
        // The device may have another file system by now.
        log.lock().events.watch_file_system(root, CHANGES)?;
        logs.insert(device, Arc::downgrade(&log));
        Ok(log)
    }

    /// The directories that have changed after the round `examined`, which it advances.
    fn since(&mut self, examined: &mut u64) -> io::Result<Vec<FileHandle>> {
        let known = std::mem::replace(examined, self.read());
        if self.lost_until > known {
            return Err(Errno::OVERFLOW.into());
        }
        let changed = self.directories.iter().filter(|(_, round)| **round > known);
        Ok(changed.map(|(handle, _)| handle.clone()).collect())
    }

    /// Performs a round, and returns its number.
    fn read(&mut self) -> u64 {
        self.round += 1;
        if self.empty_queue().is_err() || self.directories.len() > DIRECTORIES_MAX {
            self.directories.clear();
            self.lost_until = self.round;
        }
        self.round
    }

    fn empty_queue(&mut self) -> io::Result<()> {
        let (daemon, mut buffer) = (std::process::id(), vec![0; 64 << 10]);
        for _ in 0..READS_MAX {
            let events = self.events.read(&mut buffer)?;
            // The daemon tests the disk by writing to a file without a name. The cover does not stop that either.
            for event in events
                .iter()
                .filter(|it| it.process() != daemon || it.has(!WRITES))
            {
                let directory = event.directory().ok_or(Errno::OVERFLOW)?;
                self.directories.insert(directory, self.round);
            }
            if events.len() < EVENTS_PER_READ_MIN {
                return Ok(());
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
            let mut watch = ChangeWatch::start(&directory, root.as_fd()).unwrap();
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

    #[test]
    #[ignore = "needs root"]
    fn regression_many_watches_share_a_group_and_each_sees_its_own_changes() {
        let disk = SmallDisk::new();
        let watch = |number: u32| {
            let directory = disk.path().join(number.to_string());
            std::fs::create_dir_all(directory.join("earlier")).unwrap();
            let root = std::fs::File::open(&directory).unwrap();
            (ChangeWatch::start(&directory, root.as_fd()).unwrap(), root)
        };
        let mut watches = Vec::from_iter((0..200).map(watch));
        for number in [7, 150] {
            std::fs::create_dir(disk.path().join(format!("{number}/new"))).unwrap();
        }
        let is_changed = |number: &usize| {
            let (watch, root) = &mut watches[*number];
            watch.has_change(root.as_fd()).unwrap()
        };
        assert_eq!(Vec::from_iter((0..200).filter(is_changed)), [7, 150]);
    }
}
