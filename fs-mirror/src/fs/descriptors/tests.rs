//! More objects than descriptors, on a real directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::fs::descriptors::*;

const LIMIT: usize = 40;

fn open(path: &Path) -> OwnedFd {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(CWD, path, flags, Mode::empty()).unwrap()
}

/// A volume in a directory of its own, and `count` files held there.
fn with_files(count: usize) -> (tempfile::TempDir, Arc<Descriptors>, Vec<Arc<HeldObject>>) {
    let directory = tempfile::tempdir().unwrap();
    let descriptors = Arc::new(Descriptors::new(LIMIT));
    let volume = Volume::new(open(directory.path()), Arc::clone(&descriptors)).unwrap();
    if volume.mount.is_none() {
        panic!("the temporary directory must be on a file system with file handles");
    }
    let held = (0..count).map(|number| {
        let path = directory.path().join(number.to_string());
        std::fs::write(&path, number.to_string()).unwrap();
        volume.hold(open(&path))
    });
    let held = held.collect();
    (directory, descriptors, held)
}

fn number_of(held: &Arc<HeldObject>) -> u64 {
    fstat(&*held.fd().unwrap()).unwrap().st_ino
}

#[test]
#[ignore = "needs root"]
fn more_objects_than_descriptors_are_all_reached() {
    let (directory, descriptors, held) = with_files(500);
    for _ in 0..2 {
        for (number, held) in held.iter().enumerate() {
            let path = directory.path().join(number.to_string());
            assert_eq!(number_of(held), path.metadata().unwrap().ino());
            assert!(descriptors.objects.load(Ordering::Relaxed) <= LIMIT / 2 + 1);
        }
    }
    drop(held);
    assert_eq!(descriptors.objects.load(Ordering::Relaxed), 0);
}

#[test]
#[ignore = "needs root"]
fn what_has_no_name_or_is_in_use_keeps_its_descriptor() {
    let (directory, _, held) = with_files(3);
    std::fs::remove_file(directory.path().join("0")).unwrap();
    let in_use = held[1].fd().unwrap();
    let others: Vec<_> = (0..10 * LIMIT)
        .map(|_| held[0].volume.hold(open(directory.path())))
        .collect();
    assert!(held[0].open_fd().is_some());
    assert!(held[1].open_fd().is_some());
    assert!(held[2].open_fd().is_none());
    let path = directory.path().join("2");
    assert_eq!(
        held[2].former_path().unwrap()[..],
        *path.as_os_str().as_encoded_bytes()
    );
    drop((in_use, others));
}

/// Goal: the path of a file is remembered when the system does not know it any more. Method: it is given another one outside the directory.
#[test]
#[ignore = "needs root"]
fn regression_a_path_that_is_none_replaces_no_other() {
    let (directory, _, held) = with_files(10 * LIMIT);
    let path = directory.path().join("0");
    let elsewhere = tempfile::NamedTempFile::new().unwrap();
    std::fs::rename(&path, elsewhere.path()).unwrap();
    number_of(&held[0]);
    for other in &held[1..] {
        number_of(other);
    }
    assert!(held[0].open_fd().is_none());
    assert_eq!(
        held[0].former_path().unwrap()[..],
        *path.as_os_str().as_encoded_bytes()
    );
}

#[test]
#[ignore = "needs root"]
fn an_object_found_again_is_told_from_another_one() {
    let (directory, _, held) = with_files(10 * LIMIT);
    assert!(held[0].open_fd().is_none());
    assert!(
        held[0]
            .find_again(open(&directory.path().join("1")))
            .is_err()
    );
    assert!(held[0].open_fd().is_none());
    held[0]
        .find_again(open(&directory.path().join("0")))
        .unwrap();
    assert!(held[0].open_fd().is_some());
}

#[test]
#[ignore = "needs root"]
fn an_object_that_was_removed_behind_our_back_is_stale() {
    let (directory, _, held) = with_files(10 * LIMIT);
    std::fs::remove_file(directory.path().join("0")).unwrap();
    assert_eq!(held[0].fd().unwrap_err(), Errno::STALE);
}

#[test]
#[ignore = "needs root"]
fn regression_a_removed_object_is_stale_while_its_inode_number_is_reused() {
    let (directory, _, held) = with_files(10 * LIMIT);
    let path = directory.path().join("0");
    std::fs::remove_file(&path).unwrap();
    std::thread::scope(|scope| {
        let creator = scope.spawn(|| {
            for _ in 0..2000 {
                std::fs::write(&path, "").unwrap();
                std::fs::remove_file(&path).unwrap();
            }
        });
        while !creator.is_finished() {
            assert_eq!(held[0].fd().unwrap_err(), Errno::STALE);
        }
    });
}

#[test]
fn applications_cannot_take_the_last_quarter() {
    let descriptors = Arc::new(Descriptors::new(LIMIT));
    let seats: Vec<_> = (0..LIMIT - LIMIT / 4)
        .map(|_| descriptors.seat().unwrap())
        .collect();
    assert_eq!(descriptors.seat().unwrap_err(), Errno::NFILE);
    drop(seats);
    descriptors.seat().unwrap();
}
