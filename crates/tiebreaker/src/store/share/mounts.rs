//! What the kernel's table of mounts says about a directory: whether it is a share, and which machine serves it.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{fstat, fstatfs, major, minor};

/// `f_type` of NFS, CIFS, SMB2 and Ceph (statfs(2)).
const NETWORK_TYPES: [u32; 4] = [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400];
const FUSE_TYPE: u32 = 0x6573_5546;
/// The machine that these name is only a first contact, and the share may outlive it.
const DISTRIBUTED: [&str; 3] = ["ceph", "fuse.ceph-fuse", "fuse.glusterfs"];
const MOUNTS: &str = "/proc/thread-self/mountinfo";

pub(super) fn is_share(handle: &OwnedFd) -> io::Result<bool> {
    let kind = fstatfs(handle)?.f_type as u32;
    if kind != FUSE_TYPE {
        return Ok(NETWORK_TYPES.contains(&kind));
    }
    Ok(!Mount::of(handle)?.is_some_and(|mount| mount.is_local_fuse()))
}

/// The name or address of the machine that serves the share, if its mount says so.
pub(super) fn host(handle: &OwnedFd) -> io::Result<Option<String>> {
    Ok(Mount::of(handle)?.and_then(|mount| mount.host().map(str::to_owned)))
}

/// The end of a line of the table.
struct Mount {
    kind: String,
    source: String,
    options: String,
}

impl Mount {
    fn of(handle: &OwnedFd) -> io::Result<Option<Mount>> {
        let table = std::fs::read(MOUNTS)?;
        let device = fstat(handle)?.st_dev;
        Ok(Mount::find(&String::from_utf8_lossy(&table), device))
    }

    fn find(table: &str, device: u64) -> Option<Mount> {
        let device = format!("{}:{}", major(device), minor(device));
        let mut lines = table.lines();
        let line = lines.find(|line| line.split(' ').nth(2) == Some(&device))?;
        let mut fields = line.split_once(" - ")?.1.split(' ').map(str::to_owned);
        Some(Mount {
            kind: fields.next()?,
            source: fields.next()?,
            options: fields.next()?,
        })
    }

    /// A disk, such as one with NTFS, or a mirror of Sidekick, which is served by the very servers that ask.
    fn is_local_fuse(&self) -> bool {
        self.kind.starts_with("fuseblk") || self.source == "sidekick"
    }

    /// The kernel's clients say which address they use. A FUSE client has only its source, `[USER@]HOST:PATH`.
    fn host(&self) -> Option<&str> {
        if DISTRIBUTED.contains(&self.kind.as_str()) {
            return None;
        }
        let mut options = self.options.split(',');
        let address = options.find_map(|option| option.strip_prefix("addr="));
        address.or_else(|| {
            let source = self.source.as_str();
            let source = source.split_once('@').map_or(source, |(_, rest)| rest);
            let (host, _) = match source.strip_prefix('[') {
                Some(rest) => rest.split_once("]:")?,
                None => source.split_once(':')?,
            };
            Some(host).filter(|host| !host.is_empty() && !host.contains('/'))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_says_whether_it_is_local_and_who_serves_it() {
        for (line, is_local, host) in [
            ("fuse sidekick rw", true, None),
            ("fuseblk /dev/sdb1 rw", true, None),
            ("fuse /srv/a:b rw", false, None),
            ("fuse.sshfs root@nas:/sidekick rw", false, Some("nas")),
            ("fuse.sshfs [fd00::9]:/sidekick rw", false, Some("fd00::9")),
            ("fuse.glusterfs s1:/volume rw", false, None),
            (
                "nfs4 nas:/export rw,clientaddr=10.0.1.1,addr=10.0.1.9",
                false,
                Some("10.0.1.9"),
            ),
            (
                "cifs //nas/share rw,vers=3.1.1,addr=10.0.1.9,soft",
                false,
                Some("10.0.1.9"),
            ),
        ] {
            let table = format!(
                "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n113 20 0:46 / /mnt rw shared:7 - {line}\n"
            );
            let mount = Mount::find(&table, rustix::fs::makedev(0, 46)).unwrap();
            assert_eq!((mount.is_local_fuse(), mount.host()), (is_local, host));
        }
    }
}
