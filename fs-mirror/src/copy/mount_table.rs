//! The mounts that this process sees, from `/proc/self/mountinfo`: reading it never touches a mount, dead ones
//! included.

mod table;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use mountinfo::Mount;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};

/// `fsname` of our mounts, as shown by `mount` and `df`.
pub(crate) const SOURCE: &str = "sidekick";

/// The connections of the covers of this process, which look like the mounts of a dead daemon.
static OWN_COVERS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Keeps a cover in that list.
#[derive(Debug)]
pub(crate) struct OwnCover(u32);

impl OwnCover {
    pub(crate) fn note(connection: u32) -> OwnCover {
        OWN_COVERS.lock().insert(connection);
        OwnCover(connection)
    }

    pub(crate) fn is_on(directory: &Path) -> bool {
        matches!(device_of(directory), Ok((0, minor)) if OWN_COVERS.lock().contains(&minor))
    }
}

impl Drop for OwnCover {
    fn drop(&mut self) {
        OWN_COVERS.lock().remove(&self.0);
    }
}

/// The device that `directory` leads to. Asks no file system, so that it can neither wait for our own threads nor for a dead mount.
pub(crate) fn device_of(directory: &Path) -> Result<(u32, u32), Errno> {
    let flags = AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT | AtFlags::SYMLINK_NOFOLLOW;
    let found = statx(CWD, directory, flags, StatxFlags::empty())?;
    Ok((found.stx_dev_major, found.stx_dev_minor))
}

/// True when the topmost mount on `directory` (canonical) is a mirror of this or another process.
pub(crate) fn is_mirror(directory: &Path) -> bool {
    topmost(directory).is_some_and(|mount| is_ours(&mount))
}

/// All directories for which [`is_mirror`] holds.
pub(crate) fn mirrors() -> BTreeSet<PathBuf> {
    let mut points = BTreeSet::new();
    for mount in mounts_in("/".as_ref()) {
        match is_ours(&mount) {
            true => points.insert(mount.point),
            false => points.remove(&mount.point),
        };
    }
    points
}

/// True when a file system other than our mirrors is mounted on `directory` (canonical), even below a mirror.
pub(crate) fn is_foreign_mount(directory: &Path) -> bool {
    mounts_in(directory).any(|mount| mount.point == directory && !is_ours(&mount))
}

/// The mount points below `directory` (canonical), relative to it. Other mounts may hide some of them.
pub fn points_below(directory: &Path) -> BTreeSet<PathBuf> {
    mounts_in(directory)
        .filter(|mount| mount.point != directory)
        .filter_map(|mount| Some(mount.point.strip_prefix(directory).ok()?.to_owned()))
        .collect()
}

/// The same for file systems other than ours, in the table `all`.
pub(crate) fn foreign_points_below<'a>(
    all: &'a [Mount],
    directory: &'a Path,
) -> impl Iterator<Item = &'a Path> {
    let foreign = all.iter().filter(move |it| {
        !is_ours(it) && it.source != mountinfo::SCRATCH_SOURCE && it.point != directory
    });
    foreign.filter_map(move |it| it.point.strip_prefix(directory).ok())
}

/// The other file systems on the mirror of `directory`, each with its relative path.
pub(crate) fn mounts_on_mirror(directory: &Path) -> Vec<(Mount, PathBuf)> {
    on_mirror_in(mounts_in(directory).collect(), directory)
}

/// The same in the table `all`.
pub(crate) fn on_mirror_in(all: Vec<Mount>, directory: &Path) -> Vec<(Mount, PathBuf)> {
    let mirrors = Vec::from_iter(
        all.iter()
            .filter(|it| it.point == directory && is_ours(it))
            .map(|it| it.id),
    );
    all.into_iter()
        .filter(|it| mirrors.contains(&it.parent) && !is_ours(it) && it.point != directory)
        .filter_map(|it| {
            let path = it.point.strip_prefix(directory).ok()?.to_owned();
            Some((it, path))
        })
        .collect()
}

/// True if the table shows that no mirror is on `point`, or that another file system is mounted over it.
pub(crate) fn lacks_mirror(point: &Path) -> bool {
    mountinfo::read("self").is_ok_and(|mut stack| {
        stack.retain(|it| it.point == point);
        let is_hidden = |ours: &Mount| stack.iter().any(|it| it.parent == ours.id && !is_ours(it));
        !stack.iter().any(|it| is_ours(it) && !is_hidden(it))
    })
}

/// Number of the FUSE connection behind our mount on `directory`.
pub(crate) fn connection_of(directory: &Path) -> Option<u32> {
    topmost(directory)
        .filter(is_ours)
        .map(|mount| mount.device.1)
}

/// The number of our mounts, covers included, that are stacked at the top of `directory` (canonical).
pub(crate) fn own_layers(directory: &Path) -> usize {
    let ours: Vec<_> = mounts_in(directory)
        .filter(|it| is_ours(it) && it.point == directory)
        .collect();
    let top = ours
        .iter()
        .rfind(|it| device_of(directory) == Ok(it.device));
    std::iter::successors(top, |above| ours.iter().find(|it| it.id == above.parent))
        .take(ours.len())
        .count()
}

/// Carries the random id of a cover. The option has no effect on a dead mount, and unique mount ids need Linux 6.8.
pub(crate) const COVER_ID_OPTION: &str = "max_read=";

/// The id of the cover on `directory` (canonical), even below a mirror.
pub(crate) fn cover_id(directory: &Path) -> Option<u32> {
    let ours = mounts_in(directory).filter(|it| is_ours(it) && it.point == directory);
    ours.filter_map(|it| {
        it.options
            .split(',')
            .find_map(|it| it.strip_prefix(COVER_ID_OPTION))?
            .parse()
            .ok()
    })
    .next_back()
}

/// Detaches the topmost mount on `directory`, whoever uses it.
pub(crate) fn detach(directory: &Path) -> io::Result<()> {
    unmount(directory, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).map_err(io::Error::from)
}

/// The FUSE connection below our overlay, if that is the topmost mount on `directory` (canonical).
pub(crate) fn overlaid_connection(directory: &Path) -> Option<u32> {
    let stack = Vec::from_iter(mounts_in(directory).filter(|it| it.point == directory));
    let top = stack
        .last()
        .filter(|it| is_ours(it) && it.kind == "overlay")?;
    stack
        .iter()
        .find(|it| it.id == top.parent)
        .map(|it| it.device.1)
}

/// Our overlays on and below `directory` (canonical).
pub(crate) fn overlays_in(directory: &Path) -> impl Iterator<Item = Mount> {
    mounts_in(directory).filter(|it| is_ours(it) && it.kind == "overlay")
}

/// The mounts on and below `directory`, in the order of the table.
fn mounts_in(directory: &Path) -> impl DoubleEndedIterator<Item = Mount> + use<> {
    let (table, prefix) = (table::current(), directory.as_os_str().as_encoded_bytes());
    let prefix = prefix.strip_suffix(b"/").unwrap_or(prefix);
    // Comparing bytes is several times faster than comparing the parts of paths.
    let is_inside = |mount: &&Mount| {
        let rest = mount
            .point
            .as_os_str()
            .as_encoded_bytes()
            .strip_prefix(prefix);
        rest.is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
    };
    Vec::from_iter(table.iter().filter(is_inside).cloned()).into_iter()
}

fn topmost(directory: &Path) -> Option<Mount> {
    mounts_in(directory).rfind(|mount| mount.point == directory)
}

fn is_ours(mount: &Mount) -> bool {
    (mount.kind.starts_with("fuse") || mount.kind == "overlay") && mount.source == SOURCE
}
