//! Large appends: early writeback, and a disk that fills up.

use super::*;
use crate::testing::PATIENCE;
use crate::testing::small::SmallDisk;

/// ext4 shows content as `delalloc` until its writeback starts. A checkpoint would also write the last MiB back.
#[test]
fn both_copies_start_writeback_of_a_growing_file() {
    needs::programs(&["filefrag"]);
    let disk = SmallDisk::ext4();
    let mut pair = Pair::of(disk.copy(), disk.copy(), true, "");
    pair.attach(true);
    pair.primary().checkpoint(PATIENCE);
    pair.sh("dd if=/dev/zero of=f bs=128k count=40");
    for copy in [&pair.ours, &pair.theirs] {
        eventually("only the end of the file is delayed", || {
            let script = "umount -l $0; filefrag -v $0/f | grep -m 1 delalloc | grep -qv '^ *0:'";
            let status = Command::new("unshare")
                .args(["-m", "sh", "-ec", script])
                .arg(copy.path())
                .status();
            status.unwrap().success()
        });
    }
    pair.finish_equal();
}

#[test]
fn appends_that_fill_the_disk_do_not_drop_an_equal_secondary() {
    let (ours, theirs) = (SmallDisk::new(), SmallDisk::new());
    let pair = Pair::in_sync_on(ours.copy(), theirs.copy(), "");
    pair.sh("if dd if=/dev/zero of=f bs=900k count=100; then false; fi");
    pair.assert_equal();
    assert_eq!(pair.primary().replicator.session(), pair.session);
}

/// Without extents and with blocks of 1 KiB, ext4 limits a file to about 16 GiB. The secondary's tmpfs accepts more.
#[test]
fn a_short_or_failed_append_is_undone_on_the_secondary() {
    use std::os::unix::fs::FileExt as _;
    const LIMIT: u64 = (12 + 256 + 256 * 256 + 256 * 256 * 256) << 10;
    let disk = SmallDisk::made_by("mkfs.ext4 -q -b 1024 -m 0 -N 99 -O ^extent,^64bit");
    let pair = Pair::in_sync_on(disk.copy(), TestCopy::in_memory(), "");
    let file = std::fs::File::create(pair.ours.path().join("f")).unwrap();
    let data = vec![7; 128 << 10];
    let size_on_secondary = || {
        std::fs::metadata(format!("{}/f", pair.below_secondary()))
            .unwrap()
            .len()
    };
    file.set_len(LIMIT - 4096).unwrap();
    assert_eq!(file.write_at(&data, LIMIT - 4096).unwrap(), 4096);
    assert_eq!(size_on_secondary(), LIMIT);
    assert_eq!(
        file.write_at(&data, LIMIT).unwrap_err().raw_os_error(),
        Some(libc::EFBIG)
    );
    assert_eq!(size_on_secondary(), LIMIT);
}
