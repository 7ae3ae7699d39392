use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use rustix::fs::XattrFlags;

use super::*;
use crate::copy::{InodeKey, OWN_ATTRIBUTE};
use crate::journal::CheckpointId;
use crate::journal::marks::Part;
use crate::testing::compare::{assert_equal, describe};
use crate::testing::small::SmallDisk;
use crate::testing::{TestCopy, eventually};

const SINCE: Epoch = Epoch(5);

fn poll(module: &[&TestCopy]) -> bool {
    let copies: Vec<_> = module.iter().map(|it| Arc::clone(&it.copy)).collect();
    copies[0].aside().saver.poll(&copies, SINCE)
}

fn save(module: &[&TestCopy]) {
    eventually("the copy is saved", || poll(module));
}

fn trees(copy: &TestCopy) -> Vec<PathBuf> {
    let trees = copy.copy.aside().trees().unwrap();
    trees.into_iter().map(|tree| tree.directory).collect()
}

fn sh(directory: &Path, script: &str) {
    let mut command = Command::new("bash");
    let status = command
        .args(["-ec", script])
        .current_dir(directory)
        .status();
    assert!(status.unwrap().success(), "{script}");
}

#[test]
#[ignore = "needs root"]
fn a_saved_tree_equals_the_copy() {
    let disk = SmallDisk::ext4();
    let copy = disk.copy();
    sh(
        &copy.path(),
        "mkdir -p a/b empty; echo rows >a/b/file; ln a/b/file hard; ln -s a/b/file link; ln -P link a/link
         mkfifo fifo; mknod null c 1 3; truncate -s 8M sparse; echo x >>sparse; truncate -s 16M sparse
         chown -hR 70:71 .; chown -h 72 link; chmod 4750 hard; chmod 2550 a; touch -hd 2001-01-01 link a",
    );
    for name in ["", "a", "hard", "link"] {
        let path = copy.path().join(name);
        rustix::fs::lsetxattr(path, "trusted.x", name.as_bytes(), XattrFlags::empty()).unwrap();
    }
    save(&[&copy]);
    let tree = &trees(&copy)[0];
    assert_equal(&copy.path(), tree);
    assert!(tree.join("sparse").metadata().unwrap().blocks() < 64);
    assert_eq!(tree.join("hard").metadata().unwrap().nlink(), 2);
    assert!(rustix::fs::getxattr(tree, OWN_ATTRIBUTE, &mut [0; 64][..]).is_err());
}

#[test]
fn paths_may_be_longer_than_path_max() {
    let copy = TestCopy::in_memory();
    let descend = "n=$(printf %0200d); for i in {1..25}; do mkdir -p $n; cd $n; done";
    sh(&copy.path(), &format!("{descend}; echo deep >file"));
    save(&[&copy]);
    sh(&trees(&copy)[0], &format!("{descend}; grep -q deep file"));
}

#[test]
#[ignore = "needs root"]
fn with_reflinks_a_tree_needs_no_space() {
    let disk = SmallDisk::with_reflinks();
    let copy = disk.copy();
    sh(&copy.path(), "head -c 160M /dev/zero >big");
    save(&[&copy]);
    let saved = trees(&copy)[0].join("big").metadata().unwrap();
    assert_eq!(saved.len(), 160 << 20);
}

#[test]
#[ignore = "needs root"]
fn all_directories_are_saved_or_none() {
    let disk = SmallDisk::new();
    let (first, second) = (TestCopy::in_memory(), disk.copy());
    sh(&first.path(), "echo rows >table");
    let fill = "head -c 1M /dev/urandom >wal; head -c 2M /dev/zero >../filler";
    sh(&second.path(), fill);
    let before = describe(&second.path());
    eventually("the save fails", || {
        assert!(!poll(&[&first, &second]));
        let unsaved = first.copy.aside().saver.unsaved(SINCE);
        matches!(unsaved, Some(Unsaved::NoSpace { .. }))
    });
    assert_eq!(first.copy.aside().sets(1).unwrap(), []);
    sh(&second.path(), "rm ../filler");
    save(&[&first, &second]);
    assert_equal(&first.path(), &trees(&first)[0]);
    assert!(describe(&trees(&second)[0]) == before);
}

/// Method: the files that a crash leaves before and after the commit. The note is a sample of format 1.
#[test]
fn an_interrupted_save_is_repeated_or_completed() {
    for (is_committed, expected) in [(false, "live"), (true, "scratch")] {
        let copy = TestCopy::in_memory();
        let (aside, scratch) = (copy.copy.aside(), "5/unfinished/tree");
        fs::create_dir_all(aside.place().join(scratch)).unwrap();
        fs::write(aside.place().join(scratch).join("a"), "scratch").unwrap();
        fs::write(copy.path().join("a"), "live").unwrap();
        if is_committed {
            let note = b"SKSAVED1\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x5c\x62\x19\x7b";
            fs::write(aside.saver.state_dir.join(NOTE), note).unwrap();
        }
        let copy = copy.reopened();
        assert!(trees(&copy).is_empty());
        save(&[&copy]);
        let saved = fs::read_to_string(trees(&copy)[0].join("a"));
        assert_eq!(saved.unwrap(), expected);
    }
}

#[test]
fn a_copy_is_saved_again_only_after_a_promotion() {
    let copy = TestCopy::in_memory();
    sh(&copy.path(), "echo first >a");
    save(&[&copy]);
    sh(&copy.path(), "echo resynced >a");
    let copy = copy.reopened();
    save(&[&copy]);
    let tenure = copy.copy.begin_use(true);
    sh(&copy.path(), "echo second >a");
    copy.copy.end_use(tenure);
    save(&[&copy]);
    let read = |tree: PathBuf| fs::read_to_string(tree.join("a")).unwrap();
    let saved: String = trees(&copy).into_iter().map(read).collect();
    assert_eq!(saved, "first\nsecond\n");
    copy.copy.aside().discard(SINCE).unwrap();
    assert!(poll(&[&copy]) && trees(&copy).is_empty());
}

#[test]
fn a_module_is_saved_only_if_one_of_its_directories_has_own_writes() {
    for has_written in [false, true] {
        let module = [TestCopy::in_memory(), TestCopy::in_memory()];
        for TestCopy { copy, .. } in &module {
            copy.begin_use(false);
            copy.examine(&|| false).unwrap();
            copy.set_equal();
            let generation = copy.journal.next_generation();
            assert!(
                copy.journal
                    .restart_at(generation, CheckpointId(1), (0, 0), &[])
            );
        }
        if has_written {
            module[1].copy.journal.mark(b"a", &Part::NAME).unwrap();
        }
        save(&module.each_ref());
        assert_eq!(trees(&module[0]).len(), usize::from(has_written));
    }
}

#[test]
fn an_overwritten_file_is_copied_only_if_the_tree_has_other_content() {
    let copy = TestCopy::in_memory();
    sh(&copy.path(), "echo old >same; echo old >edited");
    save(&[&copy]);
    sh(&copy.path(), "echo new >edited");
    let keeper = copy.copy.keeper(SINCE, Some(SINCE)).unwrap().unwrap();
    for name in ["same", "edited"] {
        let file = OwnedFd::from(fs::File::open(copy.path().join(name)).unwrap());
        let inode = InodeKey::of(&rustix::fs::fstat(&file).unwrap());
        keeper.keep_content(&file, inode, None).unwrap();
    }
    sh(
        &copy.copy.aside().directory_of(SINCE),
        "test overwritten/same -ef tree/same; grep -q new overwritten/edited; grep -q old tree/edited",
    );
}
