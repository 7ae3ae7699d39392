use std::sync::mpsc;

use crate::fs::shipping::Shipping;
use crate::primary::replicator::{AttachError, Replicator};
use crate::secondary::*;
use crate::stream::change::{Attributes, Change, FileId, Kind, Time};
use crate::testing::ops::{Op, ops};
use crate::testing::primary::Answers;
use crate::testing::small::SmallDisk;
use crate::testing::{PATIENCE, Request, TestCopy, eventually, hello, links};

struct Fixture {
    copy: TestCopy,
    secondary: Secondary,
    ended: mpsc::Receiver<(u64, EndCause)>,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::on(TestCopy::new())
    }

    fn on(copy: TestCopy) -> Fixture {
        needs::fuse();
        let (told, ended) = mpsc::channel();
        let events: SecondaryEventSink = Box::new(move |event| match event {
            SecondaryEvent::SessionEnded { session, cause } => drop(told.send((session, cause))),
            SecondaryEvent::LocalDiskFailed { operation, errno } => panic!("{operation}: {errno}"),
            SecondaryEvent::MountLost => {}
        });
        let secondary = Secondary::start(copy.copy.clone(), events).unwrap();
        Fixture {
            copy,
            secondary,
            ended,
        }
    }

    /// Greets the secondary as a primary would.
    fn greet(&self, primary: &Replicator<Request>, hello: &Hello) -> Result<(), AttachError> {
        let (client, mut server) = links();
        let secondary = &self.secondary;
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let hello = server.read_hello(PATIENCE).unwrap();
                // The primary sees the answer.
                let _ = secondary.accept(server, &hello, None);
            });
            primary.attach(client, hello, Arc::new(Answers::default()))
        })
    }

    /// Goes on with a session over another link.
    fn resume(&self, primary: &Replicator<Request>, hello: &Hello) -> Result<(), AttachError> {
        let (client, mut server) = links();
        let secondary = &self.secondary;
        std::thread::scope(|scope| {
            scope.spawn(move || {
                // A primary whose session is over greets nobody.
                if let Ok(hello) = server.read_hello(PATIENCE) {
                    let _ = secondary.accept(server, &hello, None);
                }
            });
            primary.resume(client, hello.clone())
        })
    }
}

fn primary(epoch: u64) -> Replicator<Request> {
    Replicator::start(
        Epoch(epoch),
        false,
        Arc::new(Gate::open_forever()),
        Box::new(|_| {}),
        Arc::default(),
    )
    .unwrap()
}

fn make(primary: &Replicator<Request>, name: &[u8], file: u64) {
    let attributes = Attributes {
        mode: 0o644,
        uid: 0,
        gid: 0,
        size: 0,
        mtime: Time {
            seconds: 5,
            nanoseconds: 0,
        },
    };
    let (parent, file) = (FileId::ROOT, FileId(file));
    primary.ship(
        primary.session(),
        &Change::Create {
            parent,
            name,
            file,
            kind: Kind::File,
            attributes,
        },
    );
    primary.ship(
        primary.session(),
        &Change::Write {
            file,
            offset: 0,
            data: name,
        },
    );
    primary.wait_idle(PATIENCE).unwrap();
}

#[test]
#[ignore = "needs root and FUSE"]
fn what_is_applied_is_seen_read_only_and_stays_after_the_stop() {
    let fixture = Fixture::new();
    let primary = primary(3);
    fixture.greet(&primary, &hello(3, 1)).unwrap();
    make(&primary, b"file", 2);
    let path = fixture.copy.path().join("file");
    assert_eq!(std::fs::read(&path).unwrap(), b"file");
    let refused = std::fs::write(&path, "mine").unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    let progress = fixture.secondary.progress();
    assert_eq!((progress.session, progress.applied.changes), (Some(1), 2));

    let Fixture {
        copy,
        secondary,
        ended,
    } = fixture;
    secondary.stop().unwrap();
    assert!(matches!(
        ended.recv_timeout(PATIENCE).unwrap(),
        (1, EndCause::Finished)
    ));
    std::fs::write(copy.path().join("file"), "mine").unwrap();
    eventually("the primary notices", || primary.session() == 0);
}

/// Goal: a late call for a session that is over does not forget the files that must be set aside before the next
/// session.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_session_that_is_over_makes_no_copy_whole() {
    let fixture = Fixture::new();
    let primary = primary(3);
    fixture.greet(&primary, &hello(3, 1)).unwrap();
    make(&primary, b"file", 2);
    fixture.secondary.set_whole();
    let aside = fixture.copy.copy.aside();
    assert_eq!(aside.foreign().unwrap().files, 0);
    drop(primary);
    fixture.ended.recv_timeout(PATIENCE).unwrap();
    eventually("the session is over", || {
        fixture.secondary.progress().session.is_none()
    });
    // Later than the file, by the clock of inodes.
    std::thread::sleep(Duration::from_millis(20));
    aside.keep_all().unwrap();
    fixture.secondary.set_whole();
    assert_eq!(aside.foreign().unwrap().files, 1);
    fixture.secondary.stop().unwrap();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_newer_session_takes_over_and_an_older_one_does_not() {
    let fixture = Fixture::new();
    let (first, second, stale) = (primary(3), primary(4), primary(2));
    fixture.greet(&first, &hello(3, 5)).unwrap();
    make(&first, b"first", 2);
    fixture.greet(&second, &hello(4, 1)).unwrap();
    assert_eq!(fixture.ended.recv_timeout(PATIENCE).unwrap().0, 5);
    make(&second, b"second", 2);
    let refused = fixture.greet(&stale, &hello(2, 9));
    let stale_epoch = RefusalReason::StaleEpoch {
        persisted: Epoch(4),
    };
    assert!(
        matches!(refused, Err(AttachError::Refused(reason)) if reason == stale_epoch),
        "{refused:?}"
    );
    let twin = primary(4);
    let refused = fixture.greet(&twin, &hello(4, 1));
    assert!(
        matches!(
            refused,
            Err(AttachError::Refused(RefusalReason::Busy { session: 1 }))
        ),
        "{refused:?}"
    );
    // The session that runs was not disturbed.
    make(&second, b"third", 3);
    let mut names: Vec<_> = std::fs::read_dir(fixture.copy.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    names.sort();
    assert_eq!(names, ["first", "second", "third"]);
    fixture.secondary.stop().unwrap();
}

/// Goal: a session goes on only for the server that opened it, and only where it runs. A refused attempt disturbs
/// nothing.
#[test]
#[ignore = "needs root and FUSE"]
fn a_session_goes_on_for_who_opened_it_and_where_it_runs() {
    let mut fixture = Fixture::new();
    let (first, stranger) = (primary(3), primary(3));
    fixture.greet(&first, &hello(3, 5)).unwrap();
    make(&first, b"first", 2);

    // Another server of the cluster that knows the number, and one that opened none.
    let other = Fixture::new();
    other.greet(&stranger, &hello(3, 5)).unwrap();
    let usurped = Hello {
        from: 77,
        ..hello(3, 5)
    };
    let refused = fixture.resume(&stranger, &usurped);
    let unknown = |refused: &Result<(), AttachError>| {
        matches!(
            refused,
            Err(AttachError::Refused(RefusalReason::UnknownSession))
        )
    };
    assert!(unknown(&refused), "{refused:?}");
    eventually("its own session ends with it", || stranger.session() == 0);
    make(&first, b"second", 3);

    fixture.resume(&first, &hello(3, 5)).unwrap();
    make(&first, b"third", 4);
    assert_eq!(fixture.secondary.progress().session, Some(5));

    // The secondary was started again: what it had received and not applied is gone.
    fixture.secondary.stop().unwrap();
    let (told, ended) = mpsc::channel();
    let events: SecondaryEventSink = Box::new(move |event| match event {
        SecondaryEvent::SessionEnded { session, cause } => drop(told.send((session, cause))),
        SecondaryEvent::LocalDiskFailed { operation, errno } => panic!("{operation}: {errno}"),
        SecondaryEvent::MountLost => {}
    });
    fixture.secondary = Secondary::start(fixture.copy.copy.clone(), events).unwrap();
    fixture.ended = ended;
    let again = primary(3);
    fixture.greet(&again, &hello(3, 6)).unwrap();
    // Its primary may have noticed the end, or is told here: another session is not touched either way.
    let late = fixture.resume(&first, &hello(3, 5));
    assert!(late.is_err(), "{late:?}");
    make(&again, b"fourth", 5);
    assert_eq!(fixture.secondary.progress().session, Some(6));
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_no_session_begins_while_a_former_write_hangs() {
    let fixture = Fixture::new();
    let hung = fixture.copy.copy.journal.changing();
    fixture.greet(&primary(1), &hello(1, 1)).unwrap_err();
    drop(hung);
    fixture.greet(&primary(1), &hello(1, 2)).unwrap();
}

/// The primary applies two operations whenever the snapshot asks whether it is cancelled, which it does for each object.
fn assert_snapshot_of_one_moment(disk: &SmallDisk, before: &[Op], during: &[Op]) {
    use crate::testing::{compare::describe, primary::Primary};
    let (fixture, source) = (
        Fixture::on(disk.copy()),
        tempfile::tempdir_in(disk.path()).unwrap(),
    );
    let (replicator, mut model) = (
        Arc::new(primary(1)),
        Primary::alone(source.path().to_owned()),
    );
    fixture.greet(&replicator, &hello(1, 1)).unwrap();
    model.attach(Arc::clone(&replicator));
    let copy = format!(
        "/proc/self/fd/{}/",
        std::os::fd::AsRawFd::as_raw_fd(&fixture.copy.copy.root())
    );
    let mut apply = |ops| {
        model.apply(ops);
        replicator.wait_idle(PATIENCE).unwrap();
        describe(copy.as_ref())
    };
    let (mut moments, mut pending) = (vec![apply(before)], during.chunks(2));
    let step = std::cell::RefCell::new(|| moments.extend(pending.next().map(&mut apply)));
    let backup = BackupSource::of(std::slice::from_ref(&fixture.secondary)).unwrap();
    let frozen = backup
        .snapshot(&|| {
            step.borrow_mut()();
            false
        })
        .unwrap();
    let snapshot = describe(
        format!(
            "/proc/self/fd/{}/",
            std::os::fd::AsRawFd::as_raw_fd(&frozen.directories[0].1)
        )
        .as_ref(),
    );
    assert!(moments.contains(&snapshot), "{:?}", snapshot.keys());
}

#[test]
#[ignore = "needs root"]
fn a_snapshot_under_random_changes_is_the_tree_of_one_moment() {
    use proptest::test_runner::{Config, TestRunner};
    let disk = SmallDisk::with_reflinks();
    let mut runner = TestRunner::new(Config {
        cases: 24,
        max_shrink_iters: 20,
        failure_persistence: None,
        ..Config::default()
    });
    runner
        .run(&(ops(60..100), ops(20..60)), |(before, during)| {
            assert_snapshot_of_one_moment(&disk, &before, &during);
            Ok(())
        })
        .unwrap();
}

#[test]
#[ignore = "needs root"]
fn regression_a_snapshot_has_the_time_of_an_exchanged_directory() {
    let disk = SmallDisk::with_reflinks();
    let mkdir = |parent, name| Op::Make {
        parent,
        name,
        kind: 2,
        mode: 0o755,
    };
    for steps in 0..5 {
        let mut during = vec![Op::Sync { object: 0 }; 2 * steps];
        during.push(Op::Rename {
            object: 3,
            parent: 0,
            name: 1,
            flags: 2,
        });
        assert_snapshot_of_one_moment(&disk, &[mkdir(0, 0), mkdir(1, 2), mkdir(0, 1)], &during);
    }
}
