//! Files that are replaced without a sync. Content that ext4 has not allocated yet (`delalloc`) is lost in a power cut, so one disk
//! allocates it at the rename or the close. Both copies must do the same.

use super::*;
use crate::testing::PATIENCE;
use crate::testing::small::SmallDisk;
use crate::{CacheMode, TuningValues};

fn assert_allocated_after(cache: CacheMode, replace: &str) {
    needs::programs(&["filefrag"]);
    let disk = SmallDisk::ext4();
    let ours = disk.copy();
    ours.copy.tuning().set(TuningValues {
        cache,
        ..TuningValues::default()
    });
    let mut pair = Pair::of(ours, disk.copy(), true, "");
    pair.attach(true);
    // A checkpoint syncs everything, so the first one must be over.
    pair.primary().checkpoint(PATIENCE);
    pair.sh(&format!(
        "for f in f{{1..50}}; do echo old >$f; {replace}; done"
    ));
    eventually("all files are released", || {
        pair.primary().fs.open_files().is_empty()
    });
    pair.primary().replicator.wait_idle(PATIENCE).unwrap();
    let delayed = [&pair.ours, &pair.theirs].map(|copy| {
        let extents = Command::new("unshare")
            .args(["-m", "sh", "-ec", "umount -l $0; filefrag -v $0/f*"])
            .arg(copy.path())
            .output()
            .unwrap();
        assert!(extents.status.success(), "{extents:?}");
        let extents = String::from_utf8(extents.stdout).unwrap();
        extents.matches("delalloc").count()
    });
    assert_eq!(delayed, [0, 0], "on the primary and on the secondary");
    pair.finish_equal();
}

#[test]
#[ignore = "needs the program perl"]
fn regression_a_rename_does_not_overtake_the_writes_of_its_file() {
    needs::programs(&["perl"]);
    // One process, so that the write and the rename travel together.
    let replace = r#"perl -e 'open F, ">new"; syswrite F, "n" x 40000; close F; rename "new", shift or die' $f"#;
    assert_allocated_after(CacheMode::WriteBehind, replace);
}

#[test]
#[ignore = "needs the program filefrag"]
fn regression_a_truncated_file_is_written_back_when_it_is_closed() {
    for cache in [CacheMode::WriteThrough, CacheMode::WriteBehind] {
        assert_allocated_after(cache, "dd if=/dev/zero of=$f bs=40k count=1");
    }
}
