//! Large appends: early writeback, and local writes that fail.

use super::*;
use crate::testing::PATIENCE;
use crate::testing::small::SmallDisk;

/// ext4 shows content as `delalloc` until its writeback starts. A checkpoint would also write the last MiB back.
#[test]
#[ignore = "needs the program filefrag"]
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

/// Without extents and with blocks of 1 KiB, ext4 limits a file to this size.
const SIZE_LIMIT: u64 = (12 + 256 + 256 * 256 + 256 * 256 * 256) << 10;

fn disk_with_size_limit() -> SmallDisk {
    SmallDisk::made_by("mkfs.ext4 -q -b 1024 -m 0 -N 999 -O ^extent,^64bit")
}

/// Makes a short append and a failed one. After each, the secondary must have the size of the primary.
fn append_beyond_the_limit(pair: &Pair) {
    let file = std::fs::File::create(pair.ours.path().join("f")).unwrap();
    file.set_len(SIZE_LIMIT - 4096).unwrap();
    for (offset, expected) in [
        (SIZE_LIMIT - 4096, Ok(4096)),
        (SIZE_LIMIT, Err(rustix::io::Errno::FBIG)),
    ] {
        assert_eq!(
            rustix::io::pwrite(&file, &vec![7; 128 << 10], offset),
            expected
        );
        pair.primary().drain(PATIENCE).unwrap();
        let theirs = std::fs::metadata(format!("{}/f", pair.below_secondary()));
        assert_eq!(theirs.unwrap().len(), SIZE_LIMIT);
    }
    assert_eq!(pair.primary().replicator.session(), pair.session);
}

#[test]
#[ignore = "needs root"]
fn a_short_or_failed_append_is_undone_on_the_secondary() {
    let disk = disk_with_size_limit();
    let mut pair = Pair::of(disk.copy(), TestCopy::in_memory(), true, "");
    pair.attach(true);
    append_beyond_the_limit(&pair);
}

#[test]
#[ignore = "needs root"]
fn with_little_free_space_a_failing_append_does_not_reach_the_secondary() {
    let disk = disk_with_size_limit();
    std::fs::write(disk.path().join("filler"), vec![0; 64 << 20]).unwrap();
    append_beyond_the_limit(&Pair::in_sync_on(disk.copy(), disk.copy(), ""));
}
