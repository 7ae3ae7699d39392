//! A secondary whose disk is almost full.

use rustix::fs::FallocateFlags;

use crate::secondary::session::tests::*;
use crate::stream::change::{Attributes, Change, FileId, Kind, Time};
use crate::testing::small::SmallDisk;

/// Goal: space that the application reserves does not take the room of this server's own log, and a hole takes none.
#[test]
#[ignore = "needs root"]
fn regression_reserved_space_leaves_room_for_the_log() {
    let disk = SmallDisk::new();
    let mirror = Mirror::with(
        tempfile::tempdir().unwrap(),
        disk.copy(),
        SessionOptions::default(),
    );
    // A twentieth of 4 MiB is kept free, half of that on a secondary.
    std::fs::write(disk.path().join("other"), vec![7; (4 << 20) - (90 << 10)]).unwrap();
    let file = FileId(2);
    let mtime = Time {
        seconds: 5,
        nanoseconds: 0,
    };
    let create = Change::Create {
        parent: FileId::ROOT,
        name: b"file",
        file,
        kind: Kind::File,
        attributes: Attributes {
            mode: 0o644,
            uid: 0,
            gid: 0,
            size: 0,
            mtime,
        },
    };
    let allocate = |mode: FallocateFlags| Change::Allocate {
        file,
        mode: mode.bits(),
        offset: 0,
        length: 8 << 10,
    };
    let session = mirror.replicator.session();
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    for change in [create, allocate(hole)] {
        mirror.replicator.ship(session, &change);
    }
    mirror.replicator.wait_idle(PATIENCE).unwrap();
    mirror
        .replicator
        .ship(session, &allocate(FallocateFlags::empty()));
    mirror.replicator.flush();
    match mirror.ended.recv_timeout(PATIENCE).unwrap() {
        EndCause::NotApplied { seq: 3, error, .. } => assert_eq!(error.errno(), libc::ENOSPC),
        other => panic!("{other}"),
    }
}

#[test]
#[ignore = "needs root"]
fn what_the_disk_cannot_store_is_named() {
    let disk = SmallDisk::ext4();
    let (source, copy) = (tempfile::tempdir().unwrap(), disk.copy());
    let path = copy.path().join("picture");
    std::fs::write(&path, "").unwrap();
    let mirror = Mirror::over(source, copy);
    let (parent, name, file) = (FileId::ROOT, b"picture", FileId(2));
    let attribute = Change::SetXattr {
        file,
        name: b"user.stream",
        value: &[7; 8000],
    };
    for change in [Change::Bind { parent, name, file }, attribute] {
        mirror.replicator.ship(mirror.replicator.session(), &change);
    }
    mirror.replicator.flush();
    let EndCause::NotApplied { subject, error, .. } = mirror.ended.recv_timeout(PATIENCE).unwrap()
    else {
        panic!("another end");
    };
    assert!(error.is_limit_of_disk(), "{error}");
    let expected = format!("the attribute \"user.stream\" of {path:?}, which has 8000 bytes");
    assert_eq!(subject, Some(expected));
}
