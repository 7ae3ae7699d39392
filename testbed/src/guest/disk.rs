//! A disk of a guest, with a cache that loses what nobody has flushed.
//!
//! No cache mode of QEMU does that, because the page cache of this machine outlives QEMU. So nbdkit serves the disk, keeps each
//! write until the guest flushes, and ends when QEMU does.

use super::machine::Guest;
use super::{succeed, until};
use anyhow::ensure;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A flush moves the cache into the file. It need not reach the disk of this machine, which keeps its power.
const FILTERS: [&str; 3] = ["--filter=exitlast", "--filter=cache", "--filter=fua"];
const SETTINGS: [&str; 3] = [
    "cache=writeback",
    "cache-min-block-size=4096",
    "fuamode=discard",
];

/// A replacement for ext4 on the data disk.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum FileSystem {
    Xfs,
    Btrfs,
}

impl FileSystem {
    pub(super) fn create(self, guest: Guest<'_>) -> anyhow::Result<()> {
        let name = match self {
            FileSystem::Xfs => "xfs",
            FileSystem::Btrfs => "btrfs",
        };
        guest
            .run(&format!(
                "umount /srv; mkfs.{name} -q -f -K /dev/vdb; mount /srv; sync"
            ))
            .map(drop)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Disk<'a> {
    guest: Guest<'a>,
    name: &'static str,
}

impl<'a> Disk<'a> {
    /// In the order in which the guest finds them.
    pub(super) fn both_of(guest: Guest<'a>) -> [Disk<'a>; 2] {
        ["root", "data"].map(|name| Disk { guest, name })
    }

    fn file(self, suffix: &str) -> PathBuf {
        self.guest.file(&format!("{}{suffix}", self.name))
    }

    /// Copies the disk of the same name in `base`.
    pub(super) fn make(self, base: &Path) -> anyhow::Result<()> {
        let mut copy = Command::new("cp");
        copy.args(["--sparse=always", "--reflink=auto"]);
        succeed(copy.arg(base.join(self.name)).arg(self.file(""))).map(drop)
    }

    /// Serves the disk with an empty cache. Returns the value for QEMU's `-drive`.
    pub(super) fn power_on(self) -> anyhow::Result<String> {
        let (lab, socket, pid) = (self.guest.lab, self.file(".socket"), self.file(".pid"));
        if let Some(former) = lab.living(&pid) {
            // It waits for ever if QEMU has failed before it connected. The kill fails if it has just ended.
            let _ = succeed(
                lab.in_switch("kill")?
                    .args(["-s", "KILL", &former.to_string()]),
            );
        }
        until("the end of the disk's former server", || {
            ensure!(lab.living(&pid).is_none(), "nbdkit runs");
            Ok(())
        })?;
        succeed(Command::new("rm").arg("-f").args([&socket, &pid]))?;
        let mut server = lab.in_switch("nbdkit")?;
        server.env("TMPDIR", &lab.directory).args(FILTERS);
        server.arg("--unix").arg(&socket).arg("--pidfile").arg(&pid);
        succeed(server.arg("file").arg(self.file("")).args(SETTINGS))?;
        Ok(format!(
            "file=nbd:unix:{},format=raw,if=virtio,cache=writeback",
            socket.display()
        ))
    }
}
