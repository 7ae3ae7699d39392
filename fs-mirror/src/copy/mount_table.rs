//! The mounts that this process sees, from `/proc/self/mountinfo`: reading it never touches a mount, dead ones
//! included.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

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
    topmost(directory).is_some_and(|mount| mount.is_mirror)
}

/// True when a file system other than our mirrors is mounted on `directory` (canonical), even below a mirror.
pub(crate) fn is_foreign_mount(directory: &Path) -> bool {
    let text = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    text.split(|b| *b == b'\n')
        .filter_map(parse)
        .any(|mount| mount.point == directory && !mount.is_mirror)
}

/// The mount points below `directory` (canonical), relative to it. Other mounts may hide some of them.
pub fn points_below(directory: &Path) -> BTreeSet<PathBuf> {
    let text = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    text.split(|b| *b == b'\n')
        .filter_map(parse)
        .filter(|mount| mount.point != directory)
        .filter_map(|mount| Some(mount.point.strip_prefix(directory).ok()?.to_owned()))
        .collect()
}

/// Number of the FUSE connection behind our mount on `directory`.
pub(crate) fn connection_of(directory: &Path) -> Option<u32> {
    topmost(directory)
        .filter(|mount| mount.is_mirror)
        .map(|mount| mount.minor)
}

/// The number of our mounts, covers included, that are stacked at the top of `directory` (canonical).
pub(crate) fn own_layers(directory: &Path) -> usize {
    let text = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mounts = text.split(|b| *b == b'\n').filter_map(parse);
    let ours: Vec<_> = mounts
        .filter(|it| it.is_mirror && it.point == directory)
        .collect();
    let top = ours
        .iter()
        .rfind(|it| device_of(directory) == Ok((0, it.minor)));
    std::iter::successors(top, |above| ours.iter().find(|it| it.id == above.parent))
        .take(ours.len())
        .count()
}

/// Detaches the topmost mount on `directory`, whoever uses it.
pub(crate) fn detach(directory: &Path) -> io::Result<()> {
    unmount(directory, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).map_err(io::Error::from)
}

fn topmost(directory: &Path) -> Option<Mounted> {
    let text = std::fs::read("/proc/self/mountinfo").ok()?;
    text.split(|b| *b == b'\n')
        .filter_map(parse)
        .rfind(|mount| mount.point == directory)
}

#[derive(Debug, PartialEq)]
struct Mounted {
    id: u64,
    parent: u64,
    point: PathBuf,
    is_mirror: bool,
    /// Of the device; file systems without one have the major number 0.
    minor: u32,
}

/// `36 35 98:0 / /mnt rw,noatime master:1 - ext3 /dev/root rw`: the fifth field, and the two after the lone hyphen.
fn parse(line: &[u8]) -> Option<Mounted> {
    let mut fields = line.split(|b| *b == b' ');
    let mut number = || {
        std::str::from_utf8(fields.next()?)
            .ok()?
            .parse::<u64>()
            .ok()
    };
    let (id, parent) = (number()?, number()?);
    let (_, minor) = std::str::from_utf8(fields.next()?).ok()?.split_once(':')?;
    let minor = minor.parse().ok()?;
    let point = unescape(fields.nth(1)?);
    let mut rest = fields.skip_while(|field| *field != b"-").skip(1);
    let (kind, source) = (rest.next()?, rest.next()?);
    Some(Mounted {
        id,
        parent,
        point,
        is_mirror: kind.starts_with(b"fuse") && source == SOURCE.as_bytes(),
        minor,
    })
}

/// The kernel writes blank, tab, newline and backslash as three octal digits.
fn unescape(field: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&first, tail)) = rest.split_first() {
        let octal = tail
            .get(..3)
            .filter(|_| first == b'\\')
            .and_then(|digits| std::str::from_utf8(digits).ok());
        match octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            None => {
                bytes.push(first);
                rest = tail;
            }
        }
    }
    PathBuf::from(std::ffi::OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_mountinfo() {
        let cases: [(&[u8], Option<Mounted>); 4] = [
            (
                b"36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue",
                Some(Mounted {
                    id: 36,
                    parent: 35,
                    point: "/mnt2".into(),
                    is_mirror: false,
                    minor: 0,
                }),
            ),
            (
                b"40 35 0:52 / /srv/my\\040data rw - fuse sidekick rw,user_id=0",
                Some(Mounted {
                    id: 40,
                    parent: 35,
                    point: "/srv/my data".into(),
                    is_mirror: true,
                    minor: 52,
                }),
            ),
            (
                b"40 35 0:52 / /srv/x\\ rw shared:1 master:2 - fuse other rw",
                Some(Mounted {
                    id: 40,
                    parent: 35,
                    point: "/srv/x\\".into(),
                    is_mirror: false,
                    minor: 52,
                }),
            ),
            (b"", None),
        ];
        for (line, expected) in cases {
            assert_eq!(parse(line), expected);
        }
    }
}
