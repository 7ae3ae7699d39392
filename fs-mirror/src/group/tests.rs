//! Modules with two directories.

use std::fs;
use std::path::Path;
use std::sync::{Arc, mpsc};

use super::*;
use crate::testing::{PATIENCE, hello, links};
use crate::{CopyConfig, Epoch, Gate, OpenError, PrimaryEvent, PrimaryOptions, Unmount};

fn server() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for name in ["0", "1"] {
        fs::create_dir(root.path().join(name)).unwrap();
    }
    root
}

fn open(root: &Path) -> Result<Arc<CopyGroup>, OpenError> {
    CopyGroup::open(configs(root))
}

fn configs(root: &Path) -> Vec<CopyConfig> {
    let config = |number: usize| CopyConfig {
        module: "test".into(),
        directory: root.join(number.to_string()),
        state_dir: state_of_directory(&root.join("state"), number),
        run_dir: root.join("run"),
        local_files: None,
        tuning: Default::default(),
    };
    vec![config(0), config(1)]
}

#[test]
fn the_first_directory_has_the_names_of_its_module() {
    for (directory, text, state) in [(0, "db", "/db"), (1, "db/1", "/db/directory-1")] {
        let name = StreamName {
            module: "db",
            directory,
        };
        assert_eq!(name.to_string(), text);
        assert_eq!(StreamName::of(text), name);
        assert_eq!(
            state_of_directory(Path::new("/db"), directory),
            Path::new(state)
        );
    }
}

#[test]
fn directories_that_links_lead_into_each_other_are_refused() {
    let root = server();
    fs::rename(root.path().join("1"), root.path().join("0/inner")).unwrap();
    std::os::unix::fs::symlink("0/inner", root.path().join("1")).unwrap();
    assert!(matches!(open(root.path()), Err(OpenError::Overlap(..))));
}

/// Goal: a server that lacks either disk after a boot opens nothing, and still knows the newest epoch of its copy.
#[test]
fn one_missing_disk_keeps_the_group_closed() {
    for missing in ["0", "1"] {
        let root = server();
        let path = |name| root.path().join(name);
        for (copy, epoch) in open(root.path()).unwrap().copies.iter().zip(4..) {
            copy.persist_epoch(Epoch(epoch)).unwrap();
        }
        let epoch = || CopyGroup::epoch_before_boot(&configs(root.path())).unwrap();
        assert_eq!(epoch(), None);
        fs::remove_dir_all(path("run")).unwrap();
        fs::rename(path(missing), path("disk")).unwrap();
        fs::create_dir(path(missing)).unwrap();
        assert!(open(root.path()).unwrap_err().lacks_copy());
        assert_eq!(epoch(), Some(Epoch(5)));
    }
}

/// Goal: a peer that takes only the first directory is not added, and nothing waits for it.
#[test]
#[ignore = "needs root and FUSE"]
fn a_session_that_lacks_a_directory_ends() {
    needs::fuse();
    let (ours, theirs) = (server(), server());
    let (told, events) = mpsc::channel();
    let sink = Box::new(move |event| drop(told.send(event)));
    let (gate, options) = (Arc::new(Gate::open_forever()), PrimaryOptions::default());
    let copies = open(ours.path()).unwrap();
    let primary =
        PrimaryGroup::start_on(Vec::new(), &copies, Epoch(1), false, gate, sink, options).unwrap();
    let copies = open(theirs.path()).unwrap().copies[..1].to_vec();
    let secondary = SecondaryGroup::start(
        &CopyGroup {
            copies,
            ..CopyGroup::default()
        },
        Box::new(drop),
    )
    .unwrap();
    let (dialled, accepted): (Vec<_>, Vec<_>) = [links(), links()].into_iter().unzip();
    std::thread::scope(|scope| {
        let mut dialled = dialled.into_iter();
        let next_link =
            move || Ok::<_, crate::primary::replicator::AttachError>(dialled.next().unwrap());
        scope.spawn(|| primary.attach(next_link, &hello(1, 1)).unwrap_err());
        for (mut link, is_taken) in accepted.into_iter().zip([true, false]) {
            let hello = link.read_hello(PATIENCE).unwrap();
            assert_eq!(secondary.accept(link, &hello, None).is_ok(), is_taken);
        }
    });
    loop {
        match events.recv_timeout(PATIENCE).unwrap() {
            PrimaryEvent::SessionLost { .. } => break,
            PrimaryEvent::LinkQuiet { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(primary.hold_for_addition(PATIENCE).is_err());
    fs::write(ours.path().join("0/row"), "answered alone").unwrap();
    primary.stop(Unmount::Clean).unwrap();
}

#[test]
#[ignore = "needs root and FUSE"]
fn an_open_file_outlasts_a_promotion_in_place_and_shows_no_stale_page() {
    use std::os::unix::fs::FileExt as _;
    needs::fuse();
    for has_new_session in [false, true] {
        let root = server();
        let path = root.path().join("1/disk");
        fs::write(&path, "old").unwrap();
        let open_disk = || fs::File::options().read(true).write(true).open(&path);
        let content = |file: &fs::File| {
            let mut bytes = [0; 3];
            file.read_exact_at(&mut bytes, 0).map(|()| bytes).ok()
        };
        let (below, copies) = (open_disk().unwrap(), open(root.path()).unwrap());
        let secondary = SecondaryGroup::start(&copies, Box::new(drop)).unwrap();
        assert!(open_disk().is_err());
        secondary.expect_promotion().unwrap();
        let disk = open_disk().unwrap();
        assert!(
            disk.write_at(b"x", 0).is_err()
                && disk.set_len(0).is_err()
                && fs::remove_file(&path).is_err()
        );
        assert_eq!(content(&disk), Some(*b"old"));
        // As replication does.
        below.write_at(b"new", 0).unwrap();
        let (gate, options) = (Arc::new(Gate::open_forever()), PrimaryOptions::default());
        if has_new_session {
            let (other, (dialled, mut link)) = (server(), links());
            let copy = Arc::clone(&open(other.path()).unwrap().copies[0]);
            let primary =
                crate::Primary::start(copy, Epoch(1), false, gate, Box::new(drop), options)
                    .unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| primary.attach(dialled, hello(1, 1)).unwrap());
                let hello = link.read_hello(PATIENCE).unwrap();
                secondary.accept(link, &hello, None).unwrap();
            });
            assert!(secondary.retain_mounts().is_none() && disk.write_at(b"x", 0).is_err());
            continue;
        }
        let primary = PrimaryGroup::start_on(
            secondary.retain_mounts().unwrap(),
            &copies,
            Epoch(1),
            false,
            gate,
            Box::new(drop),
            options,
        )
        .unwrap();
        assert_eq!(content(&disk), Some(*b"new"));
        disk.write_at(b"f", 0).unwrap();
        assert_eq!(content(&below), Some(*b"few"));
        drop(disk);
        primary.stop(Unmount::Clean).unwrap();
    }
}
