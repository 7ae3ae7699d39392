//! The database process exits although sled is blocked.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Instant;

use rustix::fs::{CWD, Mode, mkfifoat};

use super::*;
use crate::testing::small::SmallDisk;
use crate::testing::{PATIENCE, eventually};

const NEW: TreeVersion = TreeVersion { id: 1, sequence: 0 };

#[test]
fn regression_a_blocked_process_does_not_outlive_the_daemon() {
    let directory = tempfile::tempdir().unwrap();
    // sled blocks when it opens this file.
    mkfifoat(CWD, directory.path().join("conf"), Mode::RUSR).unwrap();
    let (mut socket, theirs) = UnixStream::pair().unwrap();
    let mut command = Command::new("/proc/self/exe");
    command.arg0("sidekick-journal").arg(directory.path());
    let child = Mutex::new(command.stdin(OwnedFd::from(theirs)).spawn().unwrap());
    let request = postcard::to_stdvec(&NEW).unwrap();
    socket
        .write_all(&[&request.len().to_ne_bytes()[..], &request].concat())
        .unwrap();
    eventually("sled opens the tree", || {
        directory.path().join("blobs").exists()
    });
    let has_exited = || child.lock().try_wait().unwrap().is_some();
    assert!(!has_exited());

    drop(socket);
    eventually("the process exits", has_exited);
}

#[test]
#[ignore = "needs root"]
fn a_failed_write_is_reported_before_the_response_timeout() {
    for round in 0..30 {
        let disk = SmallDisk::with_options(&format!("size={}k", 400 + 20 * round));
        let (mut tree, began) = (
            IsolatedTree::open(disk.path(), NEW).unwrap(),
            Instant::now(),
        );
        let written = (0..200).try_for_each(|batch| {
            tree.update(
                (0..45)
                    .map(|it| (vec![batch, it], Some(vec![1; 700])))
                    .collect(),
            )?;
            tree.sync().map(drop)
        });
        assert!(
            written.is_err() && began.elapsed() < PATIENCE,
            "round {round}: {written:?}"
        );
    }
}

#[test]
fn regression_a_late_process_does_not_recreate_the_state_directory() {
    let directory = tempfile::tempdir().unwrap();
    let removed = directory.path().join("removed");
    assert!(Database::open(&removed, NEW).is_err());
    assert!(!removed.exists());
}
