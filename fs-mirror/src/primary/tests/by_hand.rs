//! Files that somebody puts into a copy, or changes there, without the mirror.

use super::*;
use crate::copy::InodeKey;

/// Changes the copy as a person does while it is not in use. The clock of inodes ticks every few milliseconds, so this
/// waits before and after.
pub(super) fn by_hand(copy: &TestCopy, script: &str) {
    const TICK: Duration = Duration::from_millis(20);
    thread::sleep(TICK);
    sh_in(copy, script);
    thread::sleep(TICK);
}

/// The files that were set aside from the secondary's copy, by name, and whether each was removed.
pub(super) fn set_aside(pair: &Pair) -> Vec<(String, bool)> {
    let sets = pair.theirs.copy.aside().sets(100).unwrap();
    let files = sets.into_iter().flat_map(|set| set.files);
    files
        .map(|file| {
            (
                file.path.display().to_string(),
                file.reason == crate::Reason::Removed,
            )
        })
        .collect()
}

/// Goal: no file that somebody put into the second copy disappears, before its first start or while it is stopped, and
/// files that are merely out of date are not kept.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_files_that_replication_did_not_write_are_set_aside() {
    let theirs = TestCopy::new();
    sh_in(
        &theirs,
        "mkdir d; echo mine > accounts; echo same > same; echo mine > d/differs",
    );
    let mut pair = Pair::of(
        TestCopy::new(),
        theirs,
        false,
        "mkdir d; echo same > same; echo theirs > d/differs; for i in $(seq 20); do echo $i > d/f$i; done",
    );
    let foreign = pair.theirs.copy.aside().foreign().unwrap();
    assert_eq!(foreign.files, 3);
    pair.follow();
    let at_first = [
        ("accounts".to_owned(), true),
        ("d/differs".to_owned(), false),
    ];
    assert_eq!(set_aside(&pair), at_first);
    assert_eq!(pair.theirs.copy.aside().foreign().unwrap().files, 0);

    // Outdated, and nothing else: a crash or a restart costs no room.
    pair.stop_secondary();
    pair.sh("for i in $(seq 10); do echo newer > d/f$i; done; rm d/f11");
    pair.follow();
    assert_eq!(set_aside(&pair), at_first);

    pair.stop_secondary();
    by_hand(&pair.theirs, "echo restored > d/f12; echo new > d/by-hand");
    assert_eq!(pair.theirs.copy.aside().foreign().unwrap().files, 2);
    pair.follow();
    let mut later = set_aside(&pair);
    later.retain(|file| !at_first.contains(file));
    assert_eq!(
        later,
        [("d/by-hand".to_owned(), true), ("d/f12".to_owned(), false)]
    );
    pair.finish_equal();
}

/// Goal: a directory that somebody moves into a stopped copy is set aside with everything in it, although the files
/// keep their times, also when the first session after that ends halfway. Adding or removing a file in a directory
/// makes nothing else in it foreign. Method: the files are older than the gap, as outdated ones are.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_directory_that_was_moved_in_is_set_aside() {
    let fill = "mkdir -p d/e m/sub; for f in d/f d/g d/e/f m/f m/sub/f; do echo old > $f; done";
    let mut pair = Pair::new(false, fill);
    pair.follow();
    sh_in(
        &pair.theirs,
        "mkdir -p ../m/sub ../n/sub; echo mine > ../m/sub/f; echo mine > ../n/sub/g",
    );
    pair.stop_secondary();
    by_hand(
        &pair.theirs,
        "touch d/new; rm d/g; mv m ../away; mv ../m ../n .; touch n/later",
    );
    assert_eq!(pair.theirs.copy.aside().foreign().unwrap().files, 3);
    pair.sh("for f in d/f d/e/f m/f m/sub/f; do echo newer > $f; done");

    // A session that ends when it has listed the tree.
    let copy = Arc::clone(&pair.theirs.copy);
    let use_id = copy.begin_use(false);
    let keeper = copy.keeper(Epoch(1), None).unwrap().unwrap();
    let mut moved = None;
    for name in ["m", "m/sub"] {
        let path = pair.theirs.path().join(name);
        let stat = rustix::fs::stat(&path).unwrap();
        let above = moved;
        moved = keeper.moved_in(&stat, above);
        keeper.suspect(&stat, above, moved).unwrap();
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .unwrap();
    }
    copy.end_use(use_id);
    drop((keeper, copy));

    pair.follow();
    let expected = [
        ("d/new", true),
        // The resync changes the modes of these directories.
        ("m/.", false),
        ("m/sub/.", false),
        ("m/sub/f", false),
        ("n/later", true),
        ("n/sub/g", true),
    ];
    assert_eq!(
        set_aside(&pair),
        expected.map(|(name, is_removed)| (name.to_owned(), is_removed))
    );
    pair.finish_equal();
}

/// Goal: a session that ends halfway does not make foreign files look like ours: it has changed their attributes, and so their time.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_foreign_file_stays_foreign_over_a_broken_session() {
    let theirs = TestCopy::new();
    sh_in(&theirs, "echo mine > a; chmod 600 a");
    let mut pair = Pair::of(TestCopy::new(), theirs, false, "echo ours > a; chmod 644 a");
    let root = pair.theirs.copy.root().try_clone_to_owned().unwrap();
    let (copy, path) = (Arc::clone(&pair.theirs.copy), pair.theirs.path().join("a"));
    let use_id = copy.begin_use(false);
    let keeper = copy.keeper(Epoch(1), None).unwrap().unwrap();
    let stat = rustix::fs::stat(&path).unwrap();
    assert!(keeper.is_own(&stat, None));
    keeper.suspect(&stat, None, None).unwrap();
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    copy.end_use(use_id);
    drop((keeper, root, copy));
    pair.follow();
    assert_eq!(set_aside(&pair), [("a".to_owned(), false)]);
    pair.finish_equal();
}

/// Goal: a restored backup is noticed also when all it does is remove a name and set the time of the directory back, as `rsync -a --delete`
/// does; a mere restart is no change.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_removed_name_is_a_change_by_hand() {
    let mut pair = Pair::new(false, "mkdir d; touch d/f d/g; touch -d @77 d");
    pair.follow();
    pair.primary().set_equal();
    let aside = pair.ours.copy.aside().clone();
    pair.sh("echo 1 > d/f; rm d/g");
    pair.primary().stop(Unmount::Clean).unwrap();
    assert!(!aside.is_changed_by_hand(false).unwrap());
    by_hand(&pair.ours, "rm d/f; touch -d @77 d");
    assert!(aside.is_changed_by_hand(false).unwrap());
}

/// Goal: if somebody changes a file again after a session that set it aside ended halfway, the second change is not
/// lost.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_file_that_is_changed_again_is_set_aside_again() {
    let theirs = TestCopy::new();
    sh_in(&theirs, "echo first > a");
    let mut pair = Pair::of(TestCopy::new(), theirs, false, "echo ours > a");
    let (copy, path) = (Arc::clone(&pair.theirs.copy), pair.theirs.path().join("a"));
    let use_id = copy.begin_use(false);
    let keeper = copy.keeper(Epoch(1), None).unwrap().unwrap();
    let file = std::fs::File::open(&path).unwrap().into();
    let stat = rustix::fs::fstat(&file).unwrap();
    keeper.suspect(&stat, None, None).unwrap();
    keeper
        .keep_content(&file, InodeKey::of(&stat), None)
        .unwrap();
    std::fs::write(&path, "half of ours").unwrap();
    copy.end_use(use_id);
    drop((keeper, copy, file));
    by_hand(&pair.theirs, "echo second > a");
    pair.follow();
    let set = pair.theirs.copy.aside().sets(10).unwrap().remove(0);
    let kept = ["a", "a.~2~"].map(|name| set.directory.join("overwritten").join(name));
    let kept = kept.map(|path| std::fs::read_to_string(path).unwrap());
    assert_eq!(kept, ["first\n", "second\n"]);
    pair.finish_equal();
}

/// Goal: a takeover does not read the whole tree, unless the copy was out of use before as well. Method: a change in the
/// moment between the two mounts, which only such a reader finds.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_takeover_does_not_look_for_changes_by_hand() {
    let mut pair = Pair::new(false, "touch f");
    pair.follow();
    let copy = Arc::clone(&pair.theirs.copy);
    pair.stop_secondary();
    for is_only_gap in [true, false] {
        by_hand(&pair.theirs, "touch f");
        let use_id = copy.begin_use(true);
        assert_eq!(copy.aside().is_changed_by_hand(true).unwrap(), !is_only_gap);
        copy.end_use(use_id);
    }
    pair.primary().stop(Unmount::Clean).unwrap();
}

/// Goal: copies that a switchover took for equal stop counting as that when either server finds a change from the time between its
/// mounts, also when the application hides the time of that change.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_change_during_a_switchover_ends_the_session() {
    for (on_primary, is_hidden) in [(true, false), (true, true), (false, false), (false, true)] {
        println!("on the primary: {on_primary}; hidden: {is_hidden}");
        let (ours, theirs) = (TestCopy::in_memory(), TestCopy::in_memory());
        let mut pair = Pair::of(ours, theirs, false, "seq 10 > log");
        pair.follow();
        pair.primary().set_equal();
        pair.primary().checkpoint(crate::testing::PATIENCE);
        pair.primary.take().unwrap().stop(Unmount::Clean).unwrap();
        pair.secondary.take().unwrap().stop().unwrap();
        let (next, former) = (pair.theirs, pair.ours);
        by_hand(if on_primary { &next } else { &former }, "echo row >> log");

        let mut pair = Pair::of(next, former, true, "true");
        pair.attach(true);
        // It waits for its answer until the record drops the secondary.
        let mut chmod = is_hidden.then(|| {
            let log = pair.ours.path().join("log");
            Command::new("chmod").arg("600").arg(log).spawn().unwrap()
        });
        if !is_hidden {
            pair.primary().checkpoint(Duration::ZERO);
        }
        eventually("the session ends", || {
            pair.primary().replicator.session() == 0
        });
        pair.primary().set_record(Epoch(2), false).unwrap();
        assert!(
            chmod
                .as_mut()
                .is_none_or(|chmod| chmod.wait().unwrap().success())
        );
        let changed = if on_primary { &pair.ours } else { &pair.theirs };
        eventually("the next resync compares the file", || {
            changed
                .copy
                .journal
                .marks()
                .is_none_or(|marks| marks.covers(b"log", &crate::journal::marks::Part::WHOLE))
        });
    }
}
