//! What the kernel's table of mounts says about a directory: whether it is a share, and which machine serves it.

use std::io;
use std::os::fd::OwnedFd;

use mountinfo::Mount;
use rustix::fs::{fstat, fstatfs, major, minor};

/// `f_type` of NFS, CIFS, SMB2 and Ceph (statfs(2)).
const NETWORK_TYPES: [u32; 4] = [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400];
const FUSE_TYPE: u32 = 0x6573_5546;
/// The machine that these name is only a first contact, and the share may outlive it.
const DISTRIBUTED: [&str; 3] = ["ceph", "fuse.ceph-fuse", "fuse.glusterfs"];

pub(super) fn is_share(handle: &OwnedFd) -> io::Result<bool> {
    let kind = fstatfs(handle)?.f_type as u32;
    if kind != FUSE_TYPE {
        return Ok(NETWORK_TYPES.contains(&kind));
    }
    Ok(!mount_of(handle)?.is_some_and(|mount| is_local_fuse(&mount)))
}

/// The name or address of the machine that serves the share, if its mount says so.
pub(super) fn host(handle: &OwnedFd) -> io::Result<Option<String>> {
    Ok(mount_of(handle)?.and_then(|mount| host_of(&mount).map(str::to_owned)))
}

fn mount_of(handle: &OwnedFd) -> io::Result<Option<Mount>> {
    let device = fstat(handle)?.st_dev;
    let mut mounts = mountinfo::read("thread-self")?.into_iter();
    Ok(mounts.find(|mount| mount.device == (major(device), minor(device))))
}

/// A disk, such as one with NTFS, or a mirror of Sidekick, which is served by the very servers that ask.
fn is_local_fuse(mount: &Mount) -> bool {
    mount.kind.starts_with("fuseblk") || mount.source == "sidekick"
}

/// The kernel's clients say which address they use. A FUSE client has only its source, `[USER@]HOST:PATH`.
fn host_of(mount: &Mount) -> Option<&str> {
    if DISTRIBUTED.contains(&mount.kind.as_str()) {
        return None;
    }
    let mut options = mount.options.split(',');
    let address = options.find_map(|option| option.strip_prefix("addr="));
    address.or_else(|| {
        let source = mount.source.as_str();
        let source = source.split_once('@').map_or(source, |(_, rest)| rest);
        let (host, _) = match source.strip_prefix('[') {
            Some(rest) => rest.split_once("]:")?,
            None => source.split_once(':')?,
        };
        Some(host).filter(|host| !host.is_empty() && !host.contains('/'))
    })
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
            let table = format!("113 20 0:46 / /mnt rw shared:7 - {line}");
            let mount = &mountinfo::parse(table.as_bytes())[0];
            assert_eq!((is_local_fuse(mount), host_of(mount)), (is_local, host));
        }
    }
}
