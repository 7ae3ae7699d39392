//! The kernel's table of mounts (proc_pid_mountinfo(5)). Reading it never accesses a mount, so a dead one cannot block it.

use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// The source of the tmpfs that holds the TPM state of a virtual machine while it migrates to a standby.
pub const SCRATCH_SOURCE: &str = "sidekick-scratch";

/// One line of the table.
#[derive(Clone, Debug, PartialEq)]
pub struct Mount {
    /// Its number.
    pub id: u64,
    /// The number of the mount on which it is mounted.
    pub parent: u64,
    /// Major and minor. File systems without a device have the major number 0.
    pub device: (u32, u32),
    /// The directory of the file system that is mounted.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The mount is not read-only.
    pub is_writable: bool,
    /// The type of the file system.
    pub kind: String,
    /// The device, share or name that was mounted.
    pub source: String,
    /// The options of the file system.
    pub options: String,
}

/// The mounts that `process` sees. It is a directory of `/proc`, such as `self`.
pub fn read(process: &str) -> io::Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(format!("/proc/{process}/mountinfo"))?))
}

/// Takes bytes, because a path need not be UTF-8. Skips malformed lines.
#[must_use]
pub fn parse(table: &[u8]) -> Vec<Mount> {
    table
        .split(|byte| *byte == b'\n')
        .filter_map(line)
        .collect()
}

/// The paths at which `mounts` show the same directory as `path`, or would if nothing were mounted over them.
#[must_use]
pub fn aliases(path: &std::path::Path, mounts: &[Mount]) -> Vec<PathBuf> {
    let around = mounts
        .iter()
        .filter_map(|it| Some((it, path.strip_prefix(&it.point).ok()?)));
    let Some((own, rest)) = around.max_by_key(|it| it.0.point.as_os_str().len()) else {
        return Vec::new();
    };
    let inside = own.root.join(rest);
    let same = mounts.iter().filter(|it| it.device == own.device);
    same.filter_map(|it| Some(it.point.join(inside.strip_prefix(&it.root).ok()?)))
        .collect()
}

fn line(line: &[u8]) -> Option<Mount> {
    let text = |field| String::from_utf8_lossy(field).into_owned();
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let (&[id, parent, device, root, point, flags], rest) = fields.split_first_chunk()?;
    let separator = rest.iter().position(|field| *field == b"-")?;
    let &[_, kind, source, options] = rest[separator..].first_chunk()?;
    let (major, minor) = str::from_utf8(device).ok()?.split_once(':')?;
    Some(Mount {
        id: text(id).parse().ok()?,
        parent: text(parent).parse().ok()?,
        device: (major.parse().ok()?, minor.parse().ok()?),
        root: unescape(root),
        point: unescape(point),
        is_writable: flags.starts_with(b"rw"),
        kind: text(kind),
        source: text(source),
        options: text(options),
    })
}

/// The kernel writes blank, tab, newline and backslash as three octal digits.
#[must_use]
pub fn unescape(field: &[u8]) -> PathBuf {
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
    fn optional_fields_escapes_and_raw_bytes_are_read() {
        let mounts = parse(
            b"36 35 98:1 /a\\012b /my\\040data ro,noatime master:1 shared:2 - ext3 /dev/root rw,errors=continue\n\
              40 35 0:52 / /srv/\xff\\ rw - fuse  rw\n41 35 0:53 / /cut rw\n",
        );
        let first = Mount {
            id: 36,
            parent: 35,
            device: (98, 1),
            root: "/a\nb".into(),
            point: "/my data".into(),
            is_writable: false,
            kind: "ext3".into(),
            source: "/dev/root".into(),
            options: "rw,errors=continue".into(),
        };
        assert_eq!((mounts.len(), &mounts[0]), (2, &first));
        assert!(mounts[1].is_writable && mounts[1].source.is_empty());
        assert_eq!(
            mounts[1].point.as_os_str().as_encoded_bytes(),
            b"/srv/\xff\\"
        );
    }
}

#[test]
fn a_bind_mount_has_its_source_as_an_alias() {
    let mounts = parse(b"1 0 8:1 / / rw - ext4 a rw\n2 1 8:2 / /mnt rw - ext4 b rw\n3 1 8:2 /wal /db rw - ext4 b rw\n");
    assert_eq!(
        aliases("/db/x".as_ref(), &mounts),
        ["/mnt/wal/x", "/db/x"].map(PathBuf::from)
    );
}
