//! The page cache that both copies take while the application does not sync.

use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use super::*;
use crate::aligned::AlignedBuffer;
use crate::copy::content::start_writeback;
use crate::testing::small::SmallDisk;

const MIB: u64 = 1 << 20;

/// `/tmp` may be in memory.
fn on_disk() -> TestCopy {
    needs::programs(&["fincore"]);
    TestCopy::with(tempfile::tempdir_in("/var/tmp").unwrap(), None)
}

fn mirrored_pair() -> Pair {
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

#[test]
#[ignore = "needs root and FUSE"]
fn random_reads_are_not_cached_below_the_mount() {
    let pair = mirrored_pair();
    pair.sh("yes | dd of=f bs=1M count=32 iflag=fullblock conv=fsync status=none");
    for flags in [0, libc::O_DIRECT] {
        let mut options = std::fs::File::options();
        let file = options
            .read(true)
            .custom_flags(flags)
            .open(pair.ours.path().join("f"))
            .unwrap();
        start_writeback(&file);
        below(
            &pair.ours,
            r#"sh -c 'dd if="$0" iflag=nocache count=0 status=none'"#,
        );
        let mut buffer = AlignedBuffer::new(8192);
        // Each of the last 2,048 blocks, with jumps of 5 MiB or more.
        for number in 0..2048 {
            let block = 2048 + number * 701 % 2048;
            file.read_exact_at(&mut buffer, block * 8192).unwrap();
            assert_eq!(&buffer[8190..], b"y\n");
        }
        let cached = cached_bytes(&pair.ours);
        assert!(cached <= MIB, "{cached} bytes with the flags {flags}");
    }
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_does_not_leave_its_source_cached() {
    let fill = "dd if=/dev/zero of=f bs=1M count=144 conv=fsync status=none";
    let mut pair = Pair::of(on_disk(), on_disk(), false, fill);
    pair.follow();
    eventually("the pages are freed", || {
        cached_bytes(&pair.ours) <= 128 * MIB
    });
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_verification_caches_nothing_and_sees_damage_below_the_cache() {
    for disk in [SmallDisk::ext4(), SmallDisk::with_reflinks()] {
        verify_past_the_cache(&disk);
    }
}

fn verify_past_the_cache(disk: &SmallDisk) {
    let mut pair = Pair::of(on_disk(), disk.copy(), true, "");
    pair.attach(true);
    pair.sh("yes original | head -c 3000001 >f; sync --data f");
    for copy in [&pair.ours, &pair.theirs] {
        below(
            copy,
            r#"sh -c 'dd if="$0" iflag=nocache count=0 status=none'"#,
        );
    }
    assert_eq!(pair.verify().listed(), []);
    assert_eq!([&pair.ours, &pair.theirs].map(cached_bytes), [0, 0]);

    // One large write leaves the largest folios.
    below(
        &pair.theirs,
        r#"sh -c 'touch -r "$0" /dev/shm/$$; dd if="$0" bs=4M iflag=direct status=none | dd of="$0" bs=4M iflag=fullblock conv=notrunc,fsync status=none; touch -r /dev/shm/$$ "$0"; rm /dev/shm/$$'"#,
    );
    pair.sh(&format!(
        "image={}; at=$(grep -abom 1 original $image | cut -d: -f1)
        printf X | dd of=$image bs=1 seek=$at conv=notrunc status=none",
        disk.image.as_ref().unwrap().path().display()
    ));
    assert_eq!(pair.verify().listed().len(), 1);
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
fn regression_reads_fail_after_a_failed_writeback_until_the_copy_is_alone() {
    needs::programs(&["fincore"]);
    // An asynchronous read, a direct one in a thread, a buffered one, and one after a sync has taken the error.
    for (flags, length, syncs_first) in [
        (libc::O_DIRECT, 4096, false),
        (libc::O_DIRECT, 1 << 20, false),
        (0, 4096, false),
        (0, 4096, true),
    ] {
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
        let second = options.open(pair.ours.path().join("f")).unwrap();
        let mut buffer = AlignedBuffer::new(length);
        buffer.fill(7);
        let (intact, lost) = (0, 2 * MIB);
        file.write_all_at(&buffer, intact).unwrap();
        file.sync_all().unwrap();
        file.write_all_at(&buffer, lost).unwrap();
        std::fs::write(backing.path().join("ballast"), vec![0; 32 << 20]).unwrap_err();
        let path_below = format!("/proc/self/fd/{}/f", pair.ours.copy.root().as_raw_fd());
        eventually("the failed pages are freed", || {
            start_writeback(std::fs::File::open(&path_below).unwrap());
            cached_bytes(&pair.ours) == 0
        });
        std::fs::remove_file(backing.path().join("ballast")).unwrap();
        start_writeback(&file);

        assert!(!syncs_first || file.sync_data().is_err());
        for offset in [lost, intact, intact] {
            let read = file.read_at(&mut buffer, offset);
            assert!(read.is_err(), "{read:?} with the byte {}", buffer[0]);
            let mut events = pair.events.try_iter();
            assert!(
                offset == intact
                    || events.any(|it| matches!(it, PrimaryEvent::LocalDiskFailed { .. }))
            );
        }
        let copy = std::fs::File::create(pair.ours.path().join("copy")).unwrap();
        rustix::fs::copy_file_range(&file, None, &copy, None, length).unwrap_err();
        rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(0)).unwrap_err();
        assert!(syncs_first || file.sync_data().is_err());
        pair.sh("echo other >g && dd if=g iflag=direct bs=4k");
        pair.ours.copy.go_on_alone();
        buffer.fill(0);
        second.read_exact_at(&mut buffer, intact).unwrap();
        assert_eq!(buffer[0], 7);
    }
}
