//! Files that a daemon leaves in the directory when it is killed, or loses its power, while it opens its store.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

use store::{Batch, Store};

/// A store that holds one record, and has been opened again since: then sled keeps a snapshot of it.
fn with_a_snapshot(directory: &Path) -> PathBuf {
    let store = Store::open(directory).unwrap();
    let mut batch = Batch::new();
    batch.put(&store.tree("t"), b"key", b"value");
    store.commit(batch).unwrap();
    drop(store);
    drop(Store::open(directory).unwrap());
    let mut snapshots: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| name_of(path).starts_with("snap."))
        .collect();
    assert_eq!(snapshots.len(), 1, "{snapshots:?}");
    snapshots.remove(0)
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

/// Goal: a member that lost its power while it started is no lost member. Method: the next snapshot, as far as it may have been
/// written before it gets its name.
#[test]
fn regression_an_unfinished_snapshot_is_no_damage() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("store");
    let whole = fs::read(with_a_snapshot(&directory)).unwrap();
    for written in [0, 1, 12, 13, whole.len() / 2, whole.len() - 1] {
        let unfinished = directory.join("snap.0000000000FFFFFF.generating");
        fs::write(&unfinished, &whole[..written]).unwrap();
        let store = Store::open(&directory).unwrap();
        let found = store.tree("t").get(b"key").unwrap();
        assert_eq!(
            found.as_deref(),
            Some(b"value".as_slice()),
            "{written} bytes"
        );
        assert!(!unfinished.exists(), "{written} bytes: it stays for ever");
    }
}

/// Goal: the same for the very first start, of which nothing is synced before it is over. Method: what a file system that lost its power
/// keeps of the files made then.
#[test]
fn a_first_start_that_was_cut_short_is_begun_again() {
    let parent = tempfile::tempdir().unwrap();
    let model = parent.path().join("model");
    drop(Store::open(&model).unwrap());
    let data = fs::read(model.join("db")).unwrap();
    for (case, conf, data) in [
        ("neither", None, None),
        ("empty", Some(vec![]), Some(&data[..0])),
        (
            "no data",
            Some(fs::read(model.join("conf")).unwrap()),
            Some(&data[..0]),
        ),
        ("torn data", Some(vec![]), Some(&data[..data.len() / 2])),
    ] {
        let directory = parent.path().join(case);
        fs::create_dir_all(directory.join("blobs")).unwrap();
        if let Some(conf) = conf {
            fs::write(directory.join("conf"), conf).unwrap();
        }
        if let Some(data) = data {
            fs::write(directory.join("db"), data).unwrap();
        }
        let opened = Store::open(&directory);
        assert!(opened.is_ok(), "{case}: {opened:?}");
    }
}

/// Goal: a large page whose batch was never finished is no damage either.
#[test]
fn a_large_page_that_nothing_names_is_no_damage() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("store");
    with_a_snapshot(&directory);
    for name in ["99999999", "torn"] {
        fs::write(directory.join("blobs").join(name), b"half").unwrap();
    }
    let store = Store::open(&directory).unwrap();
    assert!(store.tree("t").get(b"key").unwrap().is_some());
}
