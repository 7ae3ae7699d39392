//! The page cache that both copies take while the application does not sync.

use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use super::*;
use crate::aligned::AlignedBuffer;
use crate::copy::content::start_writeback;
use crate::testing::small::SmallDisk;

const MIB: u64 = 1 << 20;

fn mirrored_pair() -> Pair {
    needs::programs(&["fincore"]);
    // `/tmp` may be in memory.
    let on_disk = || TestCopy::with(tempfile::tempdir_in("/var/tmp").unwrap(), None);
    let mut pair = Pair::of(on_disk(), on_disk(), true, "");
    pair.attach(true);
    pair
}

/// Runs `program` with the files below the mount.
fn below(copy: &TestCopy, program: &str) -> String {
    let (pid, root) = (std::process::id(), copy.copy.root().as_raw_fd());
    let script = format!("{program} /proc/{pid}/fd/{root}/*");
    let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn cached_bytes(copy: &TestCopy) -> u64 {
    let sizes = below(copy, "fincore -bno RES");
    sizes
        .split_whitespace()
        .map(|it| it.parse::<u64>().unwrap())
        .sum()
}

/// The syncs below the mount free nothing. They make the test independent of the speed of the disk.
#[test]
#[ignore = "needs root and FUSE"]
fn many_small_files_do_not_stay_cached_on_either_copy() {
    let pair = mirrored_pair();
    // A write-only file would not be cached above the mount.
    pair.sh(
        "for name in $(seq 1 120); do dd if=/dev/zero bs=1M count=1 status=none 1<>$name; done",
    );
    for copy in [&pair.ours, &pair.theirs] {
        below(copy, "sync");
    }
    pair.sh(
        "for name in $(seq 121 130); do dd if=/dev/zero bs=1M count=1 status=none 1<>$name; done",
    );
    for copy in [&pair.ours, &pair.theirs] {
        eventually("the pages are freed", || cached_bytes(copy) <= 16 * MIB);
    }
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn direct_writes_to_a_large_file_do_not_stay_cached() {
    let pair = mirrored_pair();
    pair.sh("dd if=/dev/zero of=f bs=4k count=1 seek=65536");
    pair.sh("dd if=/dev/zero of=f bs=1M count=48 oflag=direct conv=notrunc");
    below(&pair.ours, "sync");
    pair.sh("dd if=/dev/zero of=f bs=1M count=8 oflag=direct conv=notrunc");
    eventually("the pages are freed", || {
        cached_bytes(&pair.ours) <= 16 * MIB
    });
    pair.finish_equal();
}

/// The file system below would return zeros. The application could build its next write on them.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_read_after_a_failed_writeback_fails_and_so_does_the_next_sync() {
    needs::programs(&["fincore"]);
    // An asynchronous read, a direct one in a thread, and a buffered one.
    for (flags, length) in [(libc::O_DIRECT, 4096), (libc::O_DIRECT, 1 << 20), (0, 4096)] {
        let backing = SmallDisk::with_options("size=32m");
        let disk = SmallDisk::with_image_in(
            backing.path(),
            "mkfs.ext4 -q -b 4096 -N 100 -O ^has_journal",
        );
        let pair = Pair::of(disk.copy(), TestCopy::new(), false, "");
        let mut options = std::fs::File::options();
        options
            .read(true)
            .write(true)
            .create(true)
            .custom_flags(flags);
        let file = options.open(pair.ours.path().join("f")).unwrap();
        let mut buffer = AlignedBuffer::new(length);
        buffer.fill(7);
        file.write_all_at(&buffer, 0).unwrap();
        std::fs::write(backing.path().join("ballast"), vec![0; 32 << 20]).unwrap_err();
        let path_below = format!("/proc/self/fd/{}/f", pair.ours.copy.root().as_raw_fd());
        eventually("the failed pages are freed", || {
            start_writeback(std::fs::File::open(&path_below).unwrap());
            cached_bytes(&pair.ours) == 0
        });
        std::fs::remove_file(backing.path().join("ballast")).unwrap();
        start_writeback(&file);

        let mut is_reported = || {
            let read = file.read_at(&mut buffer, 0);
            assert!(read.is_err(), "{read:?} with the byte {}", buffer[0]);
            let mut events = pair.events.try_iter();
            events.any(|it| matches!(it, PrimaryEvent::LocalDiskFailed { .. }))
        };
        // The kernel itself fails the first blocking direct read, with an ENOSPC that says nothing of the disk.
        assert!(is_reported() || (flags != 0 && is_reported()));
        assert!(file.sync_data().is_err());
    }
}
