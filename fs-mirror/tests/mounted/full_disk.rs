//! A disk that fills up: who gets ENOSPC, and how much stays free.

use std::path::{Path, PathBuf};
use std::process::Command;

use fs_mirror::fs::MountAccess;

use crate::Mounted;

/// A file system of 64 MiB in a file, of which a tenth is kept for root. Taken off when dropped.
struct Disk(PathBuf);

impl Disk {
    fn new(directory: &Path) -> Disk {
        let disk = Disk(directory.join("disk"));
        let script = "truncate -s 64M image; mkfs.ext4 -q -b 4096 -m 10 image; mkdir disk; mount -o loop image disk";
        let made = Command::new("sh")
            .args(["-ec", script])
            .current_dir(directory)
            .status();
        assert!(made.unwrap().success());
        disk
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let status = Command::new("umount").arg(&self.0).status();
        if !status.is_ok_and(|status| status.success()) {
            eprintln!("left mounted: {}", self.0.display());
        }
    }
}

/// Quotas hold for the same reason; they are not tried, because the kernels of test machines have none for ext4.
#[test]
#[ignore = "needs root and FUSE"]
fn a_full_disk_is_full_for_whom_it_would_be_without_a_mirror() {
    needs::fuse();
    needs::programs(&["setpriv", "mkfs.ext4"]);
    let directory = tempfile::tempdir().unwrap();
    let disk = Disk::new(directory.path());
    std::fs::create_dir(disk.0.join("data")).unwrap();
    let mounted = Mounted::over(&disk.0, MountAccess::ReadWrite);
    mounted.sh(r#"
        chmod 1777 .; said=../said; fill='dd if=/dev/zero bs=64k status=none'
        as() { setpriv --reuid 1000 --regid 1000 --clear-groups -- "$@"; }
        is_full() { if "$@" 2> $said; then exit 1; fi; grep 'No space left' $said; }
        free() { stat -f -c %f ..; }
        # The reserve of the file system is root's: 1638 blocks.
        is_full as $fill of=theirs; [ "$(free)" -ge 1600 ]; $fill of=roots count=16
        # Root does not get the room for this server's own records: a twentieth.
        is_full $fill of=more; [ "$(free)" -ge 700 ]; $fill of=../state/log count=16
        # What is there can be changed, and removing helps.
        printf x | dd of=theirs conv=notrunc,nocreat status=none; is_full sh -c 'cat roots > again'
        rm theirs; until [ "$(free)" -ge 5000 ]; do sleep 0.01; done
        as sh -c 'echo room > mine'; [ "$(cat mine)" = room ]
        "#);
}
