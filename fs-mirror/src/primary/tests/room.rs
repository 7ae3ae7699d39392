//! A reintegration needs no more room than the tree that it makes.

use rustix::fs::{XattrFlags, setxattr};

use super::*;
use crate::testing::small::SmallDisk;

/// Each change is made in both directions, because the order of the names decides whether adding comes first.
#[test]
#[ignore = "needs root"]
fn regression_the_secondary_removes_before_it_adds() {
    let cases = [
        ("mkdir a b $A/t; touch $A/t/{1..250}", "mv $A/t $B/"),
        ("mkdir a b; touch $A/{1..250}", "rm $A/*; touch $B/{1..250}"),
        (
            "truncate -s 3M a b; head -c 3M /dev/urandom > $A",
            "fallocate -p -o 0 -l 3M $A; head -c 3M /dev/urandom > $B",
        ),
    ];
    for (fill, change) in cases {
        for (names, is_whole) in [
            ("A=a B=b", false),
            ("A=b B=a", false),
            ("A=a B=b", true),
            ("A=b B=a", true),
        ] {
            println!("{names}; {change}; whole: {is_whole}");
            let disk = SmallDisk::with_options("size=4m,nr_inodes=400");
            let fill = format!("{names}; {fill}");
            let mut pair = Pair::in_sync_on(TestCopy::in_memory(), disk.copy(), &fill);
            pair.stop_secondary();
            pair.sh(&format!("{names}; {change}"));
            if is_whole {
                pair.ours.copy.journal.give_up("of this test").unwrap();
            }
            pair.follow_with_retries();
            assert_eq!(pair.primary().progress().is_from_journals, !is_whole);
            pair.assert_equal();
        }
    }
}

#[test]
#[ignore = "needs root"]
fn regression_what_a_reader_has_seen_on_the_secondary_keeps_no_room() {
    let disk = SmallDisk::new();
    let fill = "head -c 3M /dev/urandom > old";
    let pair = Pair::in_sync_on(TestCopy::in_memory(), disk.copy(), fill);
    sh_in(&pair.theirs, "stat old");
    pair.sh("rm old");
    // The secondary holds the file itself until the kernel of the primary has forgotten it.
    eventually("the file is forgotten", || {
        pair.primary().fs.inode_count() == 0
    });
    pair.sh("head -c 3M /dev/urandom > new");
    pair.assert_equal();
    assert_eq!(pair.primary().replicator.session(), pair.session);
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_holes_take_no_room_on_the_secondary() {
    let mut pair = Pair::in_sync("head -c 1M /dev/urandom > f");
    pair.stop_secondary();
    pair.sh("fallocate -p -o 8K -l 900K f");
    pair.follow();
    pair.assert_equal();
    let below = pair.below_secondary();
    pair.sh(&format!("[ $(stat -c %b {below}/f) = $(stat -c %b f) ]"));
}

/// ext4 has one block for all attributes of a file.
#[test]
#[ignore = "needs root"]
fn regression_an_attribute_shrinks_before_another_one_grows() {
    let disk = SmallDisk::ext4();
    let mut pair = Pair::in_sync_on(TestCopy::in_memory(), disk.copy(), "touch f");
    let path = pair.ours.path().join("f");
    for (small, large) in [("a", "b"), ("b", "a"), ("a", "b")] {
        pair.stop_secondary();
        for (name, bytes) in [(small, 1), (large, 3000)] {
            setxattr(
                &path,
                format!("trusted.{name}"),
                &vec![7; bytes],
                XattrFlags::empty(),
            )
            .unwrap();
        }
        pair.follow_with_retries();
        pair.assert_equal();
    }
}

/// tmpfs counts attributes among the inodes.
#[test]
#[ignore = "needs root"]
fn regression_a_secondary_without_a_free_inode_keeps_its_attributes() {
    let disk = SmallDisk::with_options("size=4m,nr_inodes=60");
    let mut pair = Pair::in_sync_on(TestCopy::in_memory(), disk.copy(), "touch f");
    setxattr(
        pair.ours.path().join("f"),
        "trusted.x",
        &[7; 2000],
        XattrFlags::empty(),
    )
    .unwrap();
    pair.assert_equal();
    pair.primary().end_session();
    pair.wait_lost();
    pair.sh("chmod 600 f");
    let refused =
        (0..60).find(|name| std::fs::write(disk.path().join(name.to_string()), "").is_err());
    assert!(refused.is_some());
    pair.attach(false);
    pair.wait_resynced();
    pair.assert_equal();
}

/// tmpfs cannot zero a range.
#[test]
#[ignore = "needs root"]
fn regression_a_mode_of_allocation_that_the_secondary_lacks_does_not_drop_it() {
    let (ext4, tmpfs) = (SmallDisk::ext4(), SmallDisk::new());
    let pair = Pair::in_sync_on(ext4.copy(), tmpfs.copy(), "seq 9999 > f");
    pair.sh("fallocate -z -o 10 -l 5000 f; fallocate -z -o 40000 -l 50000 f; fallocate -z -n -o 80000 -l 50000 f");
    pair.assert_equal();
}
