//! What was renamed while the secondary was away is renamed there.

use super::*;
use crate::TuningValues;

const MIB: u64 = 1 << 20;
const FILL: &str = "mkdir -p d/sub other logs; ln -s .. up
    for f in d/sub/big other/big file logs/log{,.1,.2}; do head -c 1M /dev/urandom > $f; done; ln d/sub/big d/twin";
const ROTATION: &str = "mv logs/log.1 logs/log.2; mv logs/log logs/log.1; echo new > logs/log";

fn alone() -> Pair {
    let mut pair = Pair::in_sync(FILL);
    pair.stop_secondary();
    pair
}

impl Pair {
    /// The primary will tell of a rename that it has not made. It may lack the new name, so a second one builds on it, which no
    /// secondary follows.
    fn invent_rename(&self, from: &str, to: &str) {
        let mut renames = self.ours.copy.journal.renames.lock();
        renames.note_paths(from, to, u64::MAX);
        renames.note_paths(&format!("{to}/none"), "./.", u64::MAX);
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn what_was_renamed_is_not_sent_again() {
    for (change, bytes_sent) in [
        ("mv d e", 0),
        ("mv file d/sub/", 0),
        ("mkdir -p new/deep; mv d new/deep/e", 0),
        ("mv d x; mkdir d; mv x d/old", 0),
        ("mv d x; mv x/sub sub; mv x y; mv file y/", 0),
        ("mv d x; mv other d; mv x other", 0),
        ("rm -r other; mv d other", 0),
        ("mv d x; mv x/sub sub; rm -r x", 0),
        ("cp -r other new; mv other old; mv new other; rm -r old", 0),
        ("mv file bak; cp bak file; rm bak", 0),
        (ROTATION, 4),
        (
            "mv file f; head -c 4K /dev/urandom | dd of=f bs=4K seek=99 conv=notrunc",
            4096,
        ),
    ] {
        println!("{change}");
        let mut pair = alone();
        pair.sh(change);
        let progress = pair.come_back();
        assert!(progress.is_from_journals);
        assert_eq!(progress.bytes_sent, bytes_sent);
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn renames_survive_a_restart_of_the_primary() {
    let mut pair = alone();
    for change in ["mv d e", "mv e/sub sub"] {
        pair.sh(change);
        pair.primary().stop(Unmount::Clean).unwrap();
        let (ours, theirs) = pair.crash();
        pair = Pair::of(ours, theirs, false, "true");
    }
    pair.sh("mv file sub/");
    assert_eq!(pair.come_back().bytes_sent, 0);
    pair.finish_equal();
}

/// The primary has no mark for the hole, where the file that the secondary moves has data.
#[test]
#[ignore = "needs root and FUSE"]
fn a_renamed_file_keeps_nothing_that_was_cut_off() {
    let mut pair = alone();
    pair.sh("truncate -s 100K file; mv file f; echo far | dd of=f bs=4K seek=200 conv=notrunc");
    assert!(pair.come_back().is_from_journals);
    pair.finish_equal();
}

/// Goal: no rename is followed twice, and the secondary's journal has what it has moved. Method: a slow resync is cut after its first
/// block. One rename is invented, so the primary has no mark for it.
#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_that_is_cut_after_the_renames_goes_on_in_either_direction() {
    for is_taken_back in [false, true] {
        let mut pair = alone();
        pair.sh(ROTATION);
        pair.invent_rename("file", "other/elsewhere");
        let tuning = pair.ours.copy.tuning();
        tuning.set(TuningValues {
            resync_bytes_per_second: Some(4096),
            ..TuningValues::default()
        });
        pair.attach(false);
        eventually("a block is sent", || {
            pair.primary().progress().bytes_sent > 0
        });
        pair.stop_secondary();
        tuning.set(TuningValues::default());
        if is_taken_back {
            let (former, new) = pair.crash();
            pair = Pair::of(new, former, false, "true");
        }
        let progress = pair.come_back();
        assert!(progress.is_from_journals);
        assert!(is_taken_back || progress.bytes_sent <= MIB + 4);
        pair.finish_equal();
    }
}

/// The move would give the file a new change time, and it would not be set aside.
#[test]
#[ignore = "needs root and FUSE"]
fn a_copy_that_was_changed_by_hand_follows_no_rename() {
    let mut pair = alone();
    pair.sh("mv file f");
    sh_in(&pair.theirs, "sleep 0.02; echo by hand >> file");
    let progress = pair.come_back();
    assert!(progress.is_from_journals);
    assert_eq!(progress.bytes_sent, MIB);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn no_rename_leads_out_of_the_directory() {
    let mut pair = alone();
    let outside = pair.theirs.path().with_file_name("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("kept"), "kept").unwrap();
    let absolute = outside.join("kept");
    for (from, to) in [
        ("../outside/kept", "a"),
        ("up/outside/kept", "b"),
        (absolute.to_str().unwrap(), "c"),
        ("file", "../outside/taken"),
        ("logs/log", "up/outside/taken"),
        ("logs/log.1", "up/outside/new/taken"),
        ("logs/log.2", "nul\0"),
        ("other", "other/inside"),
        (".", "e"),
        ("", "f"),
    ] {
        pair.invent_rename(from, to);
    }
    let progress = pair.come_back();
    assert!(progress.is_from_journals);
    assert_eq!(progress.bytes_sent, 0);
    assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 1);
    assert_eq!(std::fs::read(&absolute).unwrap(), b"kept");
    pair.finish_equal();
}

/// Goal: a wrong rename costs only bytes. Method: random changes, with renames and hard links, and invented renames between the same
/// names; the application goes on while the secondary comes back.
#[test]
#[ignore = "needs root and FUSE"]
fn invented_renames_end_with_equal_copies() {
    const PATHS: [&str; 7] = ["d0", "d1/d0", "f1", "d2/f2", "d3/d3/d1", "d1/f0", "d2"];
    for seed in 0..seeds() {
        let mut pair = Pair::in_sync(
            "mkdir -p d{0,1,2}/d{0,1}
             for d in . d? d?/d?; do for f in $d/f{0..3}; do (echo $f; seq 3000) > $f; done; done; ln d0/f0 d2/f9",
        );
        for round in seed * 4..(seed + 1) * 4 {
            println!("round {round}");
            pair.stop_secondary();
            load::run(&pair.ours.path(), round, round % 4 * 30);
            for step in 0..3 {
                let path = |at: u64| PATHS[at as usize % PATHS.len()];
                pair.invent_rename(path(round + step), path(round * 2 + step * 3 + 1));
            }
            let load = load::Load::start(&pair.ours.path(), round % 2 * 2, round);
            pair.follow();
            load.stop();
            pair.primary().set_equal();
            pair.primary().checkpoint(crate::testing::PATIENCE);
            pair.assert_equal();
        }
    }
}
