//! Finds the owners, the size and the outward links of a copy, a little at a time, so that a large tree costs no more for each survey than a small one.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Instant;

use protect::accounts::{Kind, in_acls};
use protect::paths::{is_data, resolve};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, statat};

/// Most users and groups of one copy that are compared: those with the lowest numbers, where the accounts of services are.
const OWNERS_MAX: usize = 1024;
/// Each level holds a descriptor. Deeper directories are not read.
const DEPTH_MAX: usize = 48;
const LINKS_MAX: usize = 256;
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Content {
    /// Each number, and whether it is that of a group.
    pub(super) owners: BTreeSet<(u32, bool)>,
    pub(super) bytes: u64,
    /// Each symbolic link that leads to data outside the mirror, and its target.
    pub(super) links: BTreeSet<(PathBuf, PathBuf)>,
}

#[derive(Default)]
pub(super) struct Walk {
    /// For each level, the offset of the first entry of its directory that is not done. Empty between two passes.
    position: Vec<i64>,
    this_pass: Content,
    last_pass: Content,
    /// The directory that is being read.
    path: PathBuf,
    /// All replicated directories of the module.
    mirrored: Vec<PathBuf>,
}

impl Walk {
    pub(super) fn new(directory: &str, mirrored: &[String]) -> Walk {
        Walk {
            path: directory.into(),
            mirrored: mirrored.iter().map(PathBuf::from).collect(),
            ..Walk::default()
        }
    }

    /// Goes on until `until`, or to the end of a pass that this call has begun. Returns all that is known.
    pub(super) fn advance(&mut self, root: BorrowedFd<'_>, until: Instant) -> Content {
        while let Ok(top) = fstat(root) {
            let is_from_start = self.position.is_empty();
            self.note(root, c".", &top);
            if !self.read(root, c".", &top, 0, until) {
                break;
            }
            self.last_pass = std::mem::take(&mut self.this_pass);
            if is_from_start || Instant::now() >= until {
                break;
            }
        }
        Content {
            owners: &self.this_pass.owners | &self.last_pass.owners,
            links: &self.this_pass.links | &self.last_pass.links,
            bytes: self.this_pass.bytes.max(self.last_pass.bytes),
        }
    }

    /// False when the time is over. The application changes the tree meanwhile; what one pass misses, the next one finds.
    fn read(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &std::ffi::CStr,
        top: &Stat,
        depth: usize,
        until: Instant,
    ) -> bool {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::NOATIME | OFlags::CLOEXEC;
        let Ok(mut directory) = openat(parent, name, flags, Mode::empty()).and_then(Dir::new)
        else {
            self.position.truncate(depth);
            return true;
        };
        if self.position.len() == depth {
            self.position.push(0);
        }
        if directory.seek(self.position[depth]).is_err() {
            self.position.truncate(depth);
            return true;
        }
        while let (Some(Ok(entry)), Ok(here)) = (directory.read(), directory.fd()) {
            let name = entry.file_name();
            // Just below the root, ".." leads into our own mount. A daemon that is killed while it waits for that never ends.
            if name != c"."
                && name != c".."
                && let Ok(found) = statat(here, name, AtFlags::SYMLINK_NOFOLLOW)
            {
                let is_directory = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
                let is_mounted = is_directory && found.st_dev != top.st_dev;
                if !is_mounted {
                    self.note(here, name, &found);
                    if is_directory && depth < DEPTH_MAX {
                        self.path.push(OsStr::from_bytes(name.to_bytes()));
                        let is_done = self.read(here, name, top, depth + 1, until);
                        self.path.pop();
                        if !is_done {
                            return false;
                        }
                    } else if FileType::from_raw_mode(found.st_mode) == FileType::Symlink {
                        self.note_link(here, OsStr::from_bytes(name.to_bytes()));
                    }
                }
            }
            self.position.truncate(depth + 1);
            self.position[depth] = entry.offset();
            if Instant::now() >= until {
                return false;
            }
        }
        self.position.truncate(depth);
        true
    }

    fn note_link(&mut self, parent: BorrowedFd<'_>, name: &OsStr) {
        let Ok(target) = rustix::fs::readlinkat(parent, name, Vec::new()) else {
            return;
        };
        let target = resolve(&self.path, OsStr::from_bytes(target.to_bytes()).as_ref());
        if self.this_pass.links.len() < LINKS_MAX && is_data(&target, &self.mirrored) {
            self.this_pass.links.insert((self.path.join(name), target));
        }
    }

    fn note(&mut self, parent: BorrowedFd<'_>, name: &std::ffi::CStr, found: &Stat) {
        let path = PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd()))
            .join(OsStr::from_bytes(name.to_bytes()));
        let in_acls = in_acls(&path)
            .into_iter()
            .map(|(kind, id)| (id, kind == Kind::Group));
        let Content { owners, bytes, .. } = &mut self.this_pass;
        // Root is root everywhere.
        let both = [(found.st_uid, false), (found.st_gid, true)];
        owners.extend(
            both.into_iter()
                .chain(in_acls)
                .filter(|(number, _)| *number != 0),
        );
        while owners.len() > OWNERS_MAX {
            owners.pop_last();
        }
        let blocks = found.st_blocks / (found.st_nlink as i64).max(1);
        *bytes = bytes.saturating_add(blocks.unsigned_abs().saturating_mul(BLOCK_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::AsFd as _;
    use std::time::Duration;

    use super::*;

    /// Goal: a tree that is too large for one survey is still read to its end. Method: each call has time for one entry.
    #[test]
    #[ignore = "needs root"]
    fn a_walk_without_time_goes_on_where_it_stopped_and_forgets_a_former_owner() {
        needs::root();
        let top = tempfile::tempdir().unwrap();
        let files = ["a/b/c/deep", "a/near", "z/other", "top"].map(|name| top.path().join(name));
        for (number, file) in (4101..).zip(&files) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, [1; 8192]).unwrap();
            std::os::unix::fs::chown(file, Some(number), Some(0)).unwrap();
        }
        let (root, mut walk) = (fs::File::open(top.path()).unwrap(), Walk::default());
        let users = |found: Content| Vec::from_iter(found.owners.iter().map(|each| each.0));
        assert!(walk.advance(root.as_fd(), Instant::now()).owners.len() < 2);
        let steps = std::iter::repeat_with(|| walk.advance(root.as_fd(), Instant::now()));
        let found = steps.take(30).last().unwrap();
        assert!(found.bytes >= 4 * 8192, "{found:?}");
        assert_eq!(users(found), [4101, 4102, 4103, 4104]);
        std::os::unix::fs::chown(&files[0], Some(4102), None).unwrap();
        let found = walk.advance(root.as_fd(), Instant::now() + Duration::from_secs(60));
        assert_eq!(users(found), [4102, 4103, 4104]);
    }

    /// Goal: the walk sends no request to the mount over its root. Method: nobody serves that mount, so a request would wait.
    #[test]
    #[ignore = "needs root and FUSE"]
    fn regression_a_walk_stays_below_the_mount_over_its_root() {
        use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

        needs::fuse();
        let top = tempfile::tempdir().unwrap();
        fs::create_dir(top.path().join("inside")).unwrap();
        let root = fs::File::open(top.path()).unwrap();
        let mut options = fs::File::options();
        let device = options.read(true).write(true).open("/dev/fuse").unwrap();
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0",
            device.as_raw_fd()
        );
        let options = std::ffi::CString::new(options).unwrap();
        let flags = MountFlags::empty();
        mount("silent", top.path(), "fuse", flags, options.as_c_str()).unwrap();
        let (done, ended) = std::sync::mpsc::channel();
        let until = Instant::now() + Duration::from_secs(60);
        std::thread::spawn(move || done.send(Walk::default().advance(root.as_fd(), until)));
        let has_ended = ended.recv_timeout(Duration::from_secs(10)).is_ok();
        drop(device);
        unmount(top.path(), UnmountFlags::DETACH).unwrap();
        assert!(has_ended, "the walk waits for the mount");
    }
}
