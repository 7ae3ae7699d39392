//! Coming back costs what changed (R9).

use super::*;
use crate::testing::PATIENCE;

impl Pair {
    /// Two copies that are equal and share a checkpoint.
    pub(super) fn in_sync(fill: &str) -> Pair {
        Pair::in_sync_on(TestCopy::in_memory(), TestCopy::in_memory(), fill)
    }

    pub(super) fn in_sync_on(ours: TestCopy, theirs: TestCopy, fill: &str) -> Pair {
        let mut pair = Pair::of(ours, theirs, false, fill);
        assert!(!pair.come_back().is_from_journals);
        pair
    }

    /// Reintegrates, and makes the two checkpoints after which no coarse mark is left.
    pub(super) fn come_back(&mut self) -> Progress {
        self.follow();
        self.primary().checkpoint(PATIENCE);
        self.primary().checkpoint(PATIENCE);
        self.primary().progress()
    }

    /// Ends both daemons without a checkpoint. Only what is in their files is left.
    pub(super) fn crash(mut self) -> (TestCopy, TestCopy) {
        self.primary.take().unwrap().stop(Unmount::Abort).unwrap();
        drop(self.secondary.take());
        (self.ours.reopened(), self.theirs.reopened())
    }

    pub(super) fn assert_equal(&self) {
        self.primary().drain(PATIENCE).unwrap();
        let below = |copy: &TestCopy| {
            let root = std::os::fd::AsRawFd::as_raw_fd(&copy.copy.root());
            std::path::PathBuf::from(format!("/proc/self/fd/{root}/"))
        };
        assert_equal(&below(&self.ours), &below(&self.theirs));
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn only_what_changed_after_an_orderly_leave_is_compared() {
    let mut pair = Pair::in_sync(TREE);
    pair.sh("seq 900000 > a/table");
    pair.secondary.as_ref().unwrap().take_leave();
    eventually("the checkpoint is complete", || {
        pair.ours.copy.journal.checkpoints().len() == 1
    });
    pair.stop_secondary();
    pair.sh("printf X | dd of=a/table bs=1 seek=5000000 conv=notrunc status=none; rm d/e/f3");
    let progress = pair.come_back();
    assert_eq!(
        (progress.entries, progress.bytes_total, progress.bytes_sent),
        (4, 4096, 4096)
    );
    pair.sh(CHANGES);
    pair.finish_equal();
}

/// Most of it is sent without digests, the hole too.
#[test]
#[ignore = "needs root and FUSE"]
fn a_large_new_file_arrives_with_its_hole() {
    let mut pair = Pair::in_sync("true");
    pair.stop_secondary();
    pair.sh("head -c 48M /dev/urandom > f; fallocate -p -o 45M -l 1M f");
    let progress = pair.come_back();
    assert_eq!(
        (progress.bytes_done, progress.bytes_sent),
        (48 << 20, 47 << 20)
    );
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn each_kind_of_change_is_sent_or_taken_back() {
    let changes = [
        CHANGES,
        "echo more >> a/big; rm a/big",
        "mv a moved",
        "mv a moved; mkdir a; echo other > a/big",
        "cp a/big copy; mv copy d/hard",
        "ln a/big third",
        "truncate -s 0 a/sparse; truncate -s 6M a/sparse",
        "rm a/sparse; truncate -s 6M a/sparse",
        "truncate -s 200 d/e/f1; echo far | dd of=d/e/f2 bs=4k seek=9; echo new | dd of=a/new bs=4k seek=9",
        "rm -r d; echo file > d; rm s; mkdir s",
        "chmod 700 . d/e; chown 3:4 d/e/f1",
        "exec 3<> d/e/f1; echo 1 >&3; mv d/e/f1 a/b/f; seq 400000 >&3",
    ];
    for (change, is_taken_back) in changes
        .iter()
        .flat_map(|change| [(change, false), (change, true)])
    {
        println!("{change}; taken back: {is_taken_back}");
        let mut pair = Pair::in_sync(TREE);
        pair.stop_secondary();
        pair.sh(change);
        if is_taken_back {
            let (former, new) = pair.crash();
            pair = Pair::of(new, former, false, "true");
        }
        assert!(pair.come_back().is_from_journals);
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_file_that_has_lost_its_first_name_keeps_the_secondary() {
    for history in [
        "echo 1 > first; ln first kept; rm first",
        "echo 1 > first; ln first other; mv other kept; rm first",
        "echo 1 > first; ln first kept; echo 2 > new; mv new first",
        "echo 1 > first; ln first other; ln first kept; rm first; chmod 600 other; rm other",
        "echo 1 > kept; ln kept other; ln kept third; rm other; chmod 600 kept; rm third",
        "echo 1 > first; ln first kept; for i in $(seq 20); do ln first a$i; mv a$i b$i; rm b$i; done; rm first",
        "stat old; rm old; mv unseen kept",
    ] {
        println!("{history}");
        let mut pair = Pair::in_sync("echo 1 > old; ln old unseen");
        pair.sh(history);
        pair.primary().checkpoint(PATIENCE);
        pair.primary().checkpoint(PATIENCE);
        pair.stop_secondary();
        assert!(pair.come_back().is_from_journals);
        let session = pair.primary().replicator.session();
        pair.sh("echo more >> kept");
        assert_eq!(pair.primary().replicator.session(), session);
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_write_to_a_file_without_a_known_name_keeps_the_secondary() {
    // The other name is replicated, or outside the directory.
    for (other, expected) in [("d/b", "a\nrow\n"), ("../outside", "")] {
        let mut pair = Pair::in_sync(&format!("mkdir d; echo a > a; ln a {other}"));
        let path = pair.ours.path().join("a");
        let mut open = std::fs::File::options().append(true).open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        for _ in 0..2 {
            pair.stop_secondary();
            assert!(pair.come_back().is_from_journals);
        }
        std::io::Write::write_all(&mut open, b"row\n").unwrap();
        pair.assert_equal();
        assert_eq!(pair.primary().replicator.session(), pair.session);
        let theirs = std::fs::read_to_string(format!("{}/d/b", pair.below_secondary()));
        assert_eq!(theirs.unwrap_or_default(), expected);
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_file_that_was_changed_below_a_stopped_module_is_found() {
    const BY_HAND: &str = "printf X | dd of=a/sparse bs=1 seek=4500000 conv=notrunc status=none";
    // The application's own write to the file hides the time of the change.
    for (on_primary, application) in [
        (false, "true"),
        (true, "true"),
        (true, "chmod 600 a/sparse"),
    ] {
        let pair = Pair::in_sync(TREE);
        let (ours, theirs) = pair.crash();
        sh_in(
            if on_primary { &ours } else { &theirs },
            &format!("stat a/sparse; sleep 0.02; {BY_HAND}"),
        );
        let mut pair = Pair::of(ours, theirs, false, "true");
        pair.sh(application);
        let progress = pair.come_back();
        assert_eq!((progress.entries, progress.bytes_total), (2, (5 << 20) + 3));
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_checkpoint_does_not_show_in_the_times_of_the_directory() {
    let pair = Pair::in_sync("true");
    let changed = || {
        let stat = pair
            .primary()
            .fs
            .attributes(crate::fs::NodeId::ROOT)
            .unwrap()
            .stat;
        (stat.st_ctime, stat.st_ctime_nsec)
    };
    let before = changed();
    pair.primary().checkpoint(PATIENCE);
    assert_eq!(changed(), before);
}

/// Goal: the journals never say less than differs. Method: random changes with the secondary, without it, and after a takeover by it;
/// more of them while it comes back. The fine marks are saved between the changes and during them, and crashes read them back.
/// The trees are compared byte by byte after each round.
#[test]
#[ignore = "needs root and FUSE"]
fn random_histories_end_with_equal_copies() {
    const ROUNDS: u64 = 6;
    let (mut from_journals, mut saves) = (0, 0);
    for seed in 0..seeds() {
        let mut pair = Pair::in_sync(
            "mkdir -p d{0,1,2}/d{0,1}; for f in {.,d?,d?/d?}/; do seq 3000 | tee $f/f{0..7} >/dev/null; done",
        );
        for round in seed * ROUNDS..(seed + 1) * ROUNDS {
            println!("round {round}");
            let change = |pair: &Pair, step: u64| {
                load::run(&pair.ours.path(), round * 4 + step, 5 + round * 7 % 90)
            };
            change(&pair, 0);
            pair.stop_secondary();
            change(&pair, 1);
            if round % ROUNDS < 5 {
                let copy = Arc::clone(&pair.ours.copy);
                let saving = std::thread::spawn(move || copy.save_marks());
                change(&pair, 3);
                saves += u64::from(saving.join().unwrap());
                load::run(&pair.ours.path(), round + 1_000_000, 10);
            }
            if round % 3 == 1 {
                let (ours, theirs) = pair.crash();
                pair = Pair::of(ours, theirs, false, "true");
                change(&pair, 2);
            }
            if round % 3 == 0 {
                let (former, new) = pair.crash();
                pair = Pair::of(new, former, false, "true");
                change(&pair, 2);
            }
            let load = load::Load::start(&pair.ours.path(), round % 2 * 2, round);
            pair.attach(false);
            pair.wait_resynced();
            pair.primary().checkpoint(PATIENCE);
            load.stop();
            from_journals += u64::from(pair.primary().progress().is_from_journals);
            pair.secondary.as_ref().unwrap().set_whole();
            pair.primary().set_equal();
            pair.assert_equal();
        }
    }
    println!("{from_journals} rounds were from the journals");
    assert!(from_journals >= seeds() * ROUNDS / 2);
    assert!(saves >= seeds() * ROUNDS / 2);
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_crash_after_a_save_costs_only_the_changed_pages() {
    let mut pair = Pair::in_sync("seq 900000 > table");
    pair.stop_secondary();
    pair.sh("for at in 9 3000000 5000000; do printf X | dd of=table bs=1 seek=$at conv=notrunc status=none; done");
    assert!(pair.ours.copy.save_marks());
    let (ours, theirs) = pair.crash();
    let mut pair = Pair::of(ours, theirs, false, "true");
    let progress = pair.come_back();
    assert_eq!(
        (progress.bytes_total, progress.bytes_sent),
        (3 * 4096, 3 * 4096)
    );
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_primary_that_is_alone_saves_many_marks_by_itself() {
    use crate::journal::marks::Part;

    let mut pair = Pair::in_sync("true");
    pair.stop_secondary();
    let journal = &pair.ours.copy.journal;
    for at in (0..300_000_u64).map(|number| number * 8192) {
        journal.mark(b"f", &Part::Bytes(at..at + 4096)).unwrap();
    }
    let file = pair.ours.path().with_file_name("state").join("journal");
    eventually("the file names a database", || {
        std::fs::read(&file).unwrap().starts_with(b"SKJOURN3")
    });
}

/// Goal: files lose their numbers at any moment without harm. Method: it happens all the time during a whole comparison with a copy in which
/// they are all one file.
#[test]
#[ignore = "needs root and FUSE"]
fn files_that_are_unbound_stay_equal_and_are_synced() {
    const DIRECTORIES: &str =
        "mkdir -p d{0..3}/d{0..3} x{0..99}; seq 9 > kept; for d in d?/d? x*; do";
    let fill = format!("{DIRECTORIES} echo $d > $d/f1; : > $d/f2; done");
    let mut pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, &fill);
    sh_in(
        &pair.theirs,
        &format!("{DIRECTORIES} ln kept $d/f1; ln kept $d/f2; done"),
    );
    pair.attach(false);
    while pair.primary().progress().phase != crate::primary::resync::ResyncPhase::Done {
        assert_ne!(pair.primary().replicator.session(), 0);
        pair.primary().fs.unbind_parked();
    }
    pair.primary().fs.unbind_parked();
    let shipped = || pair.primary().stats().frames_shipped;
    let before = shipped();
    pair.sh("sync kept");
    assert_eq!(shipped(), before + 2, "a Bind and a Sync");
    load::run(&pair.ours.path(), 1, 2000);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_change_by_hand_during_a_switchover_outlasts_the_checkpoints() {
    for (on_primary, has_journals) in [(false, true), (true, true), (false, false), (true, false)] {
        let pair = Pair::in_sync(TREE);
        let (ours, theirs) = pair.crash();
        if !has_journals {
            ours.copy.journal.give_up("it is damaged").unwrap();
            theirs.copy.journal.give_up("it is damaged").unwrap();
        }
        sh_in(
            if on_primary { &ours } else { &theirs },
            "sleep 0.02; echo by hand > d/e/f1",
        );
        let mut pair = Pair::of(ours, theirs, true, "true");
        pair.attach(true);
        pair.primary().checkpoint(PATIENCE);
        pair.secondary.as_ref().unwrap().end_session();
        pair.wait_lost();
        assert_eq!(pair.come_back().is_from_journals, has_journals);
        pair.finish_equal();
    }
}
