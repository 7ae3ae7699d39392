//! Copies that are in sync have the same times and extended attributes.

use rustix::fs::{XattrFlags, setxattr};

use super::*;
use crate::stream::change::{Change, FileId};
use crate::testing::PATIENCE;
use crate::testing::small::SmallDisk;

impl Pair {
    fn set_xattr(&self, path: &str, name: &str, value: &[u8]) {
        setxattr(
            self.ours.path().join(path),
            name,
            value,
            XattrFlags::empty(),
        )
        .unwrap();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_reintegration_keeps_capabilities() {
    let (ours, theirs) = (TestCopy::in_memory(), TestCopy::in_memory());
    let mut pair = Pair::of(ours, theirs, false, "seq 99999 > program");
    for _whole_then_from_journals in 0..2 {
        pair.sh("echo version >> program");
        pair.set_xattr("program", "security.capability", &load::CAPABILITY);
        pair.come_back();
        assert_eq!(pair.verify().listed(), []);
        pair.stop_secondary();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_cut_in_the_listing_of_the_root_loses_none_of_its_attributes() {
    let mut pair = Pair::in_sync("true");
    pair.set_xattr("", "trusted.x", b"1");
    pair.stop_secondary();
    pair.come_back();
    let primary = pair.primary();
    let begin = Change::DirectoryBegin {
        directory: FileId::ROOT,
        attributes: crate::testing::primary::attributes(&pair.ours.path()),
    };
    primary.replicator.ship(pair.session, &begin);
    primary.replicator.wait_idle(PATIENCE).unwrap();
    primary.end_session();
    pair.wait_lost();
    assert!(pair.come_back().is_from_journals);
    assert_eq!(pair.verify().listed(), []);
}

#[test]
#[ignore = "needs root"]
fn regression_a_write_that_fails_leaves_the_times_equal() {
    let disk = SmallDisk::new();
    let pair = Pair::in_sync_on(disk.copy(), TestCopy::in_memory(), "true");
    let (other, path) = (disk.path().join("other"), pair.ours.path().join("f"));
    for is_copy in [false, true] {
        pair.sh("echo 1 > f; touch -d @1 f");
        pair.assert_equal();
        // Somebody else fills the disk, so the daemon does not refuse the write itself.
        std::fs::write(&other, vec![1; 4 << 20]).unwrap_err();
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(&path)
            .unwrap();
        let written = match is_copy {
            true => rustix::fs::copy_file_range(&file, Some(&mut 0), &file, Some(&mut 8192), 2),
            false => rustix::io::pwrite(&file, b"2", 8192),
        };
        assert_eq!(written, Err(rustix::io::Errno::NOSPC));
        std::fs::remove_file(&other).unwrap();
        assert_eq!(pair.verify().listed(), [], "a copy: {is_copy}");
    }
}
