//! An interrupted resync resumes.

use super::*;
use crate::TuningValues;
use crate::journal::marks::Part;

const FILES: &str = "mkdir -p d/e; head -c 4M /dev/urandom >d/large; for n in $(seq 32); do head -c 128K /dev/urandom >d/e/$n; done";

impl Pair {
    fn limit(&self, resync_bytes_per_second: Option<u64>) {
        self.ours.copy.tuning().set(TuningValues {
            resync_bytes_per_second,
            resume_point_interval: Duration::ZERO,
            block_bytes: 4096,
            ..TuningValues::default()
        });
    }

    /// Begins a resync, and cuts it once a resume point has recorded at least `bytes`.
    fn interrupt_after(&mut self, bytes: u64) {
        self.limit(Some(8 << 20));
        self.attach(false);
        eventually("the resync advances", || {
            let done = self.primary().progress().bytes_done;
            self.limit(Some((4 * bytes.saturating_sub(done)).max(32 << 10)));
            done >= bytes
        });
        // The first one may have begun earlier, and the third shows that the second is complete on the primary.
        for _ in 0..3 {
            self.wait_for_resume_point();
        }
        self.stop_secondary();
        self.limit(None);
    }

    fn wait_for_resume_point(&self) {
        let before = self.theirs.copy.journal.checkpoints();
        eventually("a resume point", || {
            self.theirs.copy.journal.checkpoints() != before
        });
    }

    fn restarted(self) -> Pair {
        let (ours, theirs) = self.crash();
        Pair::of(ours, theirs, false, "true")
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_first_copy_resumes_after_both_daemons_have_crashed() {
    let mut pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, FILES);
    for bytes in [2 << 20, 4 << 20] {
        pair.interrupt_after(bytes);
        pair = pair.restarted();
    }
    assert!((1..=2 << 20).contains(&pair.come_back().bytes_total));
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn the_marks_of_a_former_primary_survive_a_resume_point() {
    let mut pair = Pair::in_sync(FILES);
    pair.stop_secondary();
    pair.sh(FILES);
    let (former, new) = pair.crash();
    let mut pair = Pair::of(new, former, false, "true");
    pair.interrupt_after(6 << 20);
    let mut pair = pair.restarted();
    assert!((1..=2 << 20).contains(&pair.come_back().bytes_total));
    pair.finish_equal();
}

/// Method: marks of a file that does not exist use up what a resync loads at once.
#[test]
#[ignore = "needs root and FUSE"]
fn stored_blocks_are_cleared_as_the_resync_advances() {
    let mut pair = Pair::in_sync("truncate -s 16M table");
    pair.stop_secondary();
    for at in (0..100_000).map(|page| page * 8192) {
        pair.ours
            .copy
            .journal
            .mark(b"absent", &Part::Bytes(at..at + 1))
            .unwrap();
    }
    let table = std::fs::File::options()
        .write(true)
        .open(pair.ours.path().join("table"))
        .unwrap();
    for page in 0..2048 {
        std::os::unix::fs::FileExt::write_all_at(&table, b"row", page * 8192).unwrap();
    }
    drop(table);
    assert!(pair.ours.copy.save_marks());
    pair.interrupt_after(6 << 20);
    let mut pair = pair.restarted();
    assert!((1..=2 << 20).contains(&pair.come_back().bytes_total));
    pair.finish_equal();
}

/// Method: the only resume point follows the listing of the root, so one name is done and the other is not.
#[test]
#[ignore = "needs root and FUSE"]
fn hard_links_are_neither_separated_nor_overwritten() {
    const LINKED: &str = "mkdir d; touch a; ln a d/b; head -c 1M /dev/urandom >large";
    const SEPARATE: &str = "mkdir d; touch a; echo b >d/b; head -c 1M /dev/urandom >large";
    for (ours, theirs) in [(LINKED, SEPARATE), (SEPARATE, LINKED)] {
        let other = TestCopy::in_memory();
        sh_in(&other, theirs);
        let mut pair = Pair::of(TestCopy::in_memory(), other, false, ours);
        pair.limit(Some(1));
        pair.attach(false);
        eventually("a resume point", || {
            !pair.theirs.copy.journal.checkpoints().is_empty()
        });
        eventually("content is sent", || {
            pair.primary().progress().bytes_sent > 0
        });
        pair.primary().end_session();
        pair.wait_lost();
        // As a power cut would, undo what the secondary has done since.
        let undo = if theirs == LINKED {
            "ln a d/b"
        } else {
            "echo b >d/b"
        };
        pair.sh(&format!("cd {}; rm d/b; {undo}", pair.below_secondary()));
        pair.limit(None);
        assert!(pair.come_back().is_from_journals);
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn random_interruptions_under_load_end_with_equal_copies() {
    for seed in 0..seeds() {
        println!("seed {seed}");
        let fill = "mkdir -p d{0..3}/d{0..3}; for d in . d? d?/d?; do seq 9000 | tee $d/f{0..7} >/dev/null; done";
        let mut pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, fill);
        for round in seed * 4..seed * 4 + 4 {
            load::run(&pair.ours.path(), round, 60);
            // Keeps the resync from ending.
            pair.sh("head -c 4M /dev/urandom >d-large");
            pair.limit(Some(256 << 10));
            pair.attach(false);
            for step in 0..=round % 3 {
                load::run(&pair.ours.path(), 1_000_000 + round * 3 + step, 40);
                pair.wait_for_resume_point();
            }
            pair.stop_secondary();
            if round % 3 == 1 {
                pair = pair.restarted();
            }
            if round % 2 == 1 {
                pair.ours.copy.tuning().set(TuningValues::default());
                assert!(pair.come_back().is_from_journals);
                pair.assert_equal();
                pair.stop_secondary();
            }
        }
    }
}
