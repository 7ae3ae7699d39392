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
