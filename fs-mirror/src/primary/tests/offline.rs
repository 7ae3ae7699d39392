//! An offline change costs what it changed, and no resync searches for one below a cover that stayed on.

use super::by_hand::{by_hand, set_aside};
use super::*;
use crate::mount::{cover, uncover};
use crate::testing::PATIENCE;

const FILL: &str = "mkdir -p d/e other; for f in top d/f d/g d/e/f other/f; do head -c 2M /dev/urandom >$f; done; echo 1 >d/e/link; ln d/e/link other/link";

#[test]
#[ignore = "needs root and FUSE"]
fn an_offline_change_costs_the_changed_files() {
    // The most MiB that are compared; `None` for a full resync.
    for (change, application, mib) in [
        ("echo more >>d/f", "true", Some(2)),
        ("cp d/g d/new; mv d/new d/f", "true", Some(2)),
        ("rm top", "true", Some(2)),
        ("rm d/f", "truncate -s 2M d/f", Some(2)),
        ("mv d/f other/moved", "true", Some(2)),
        ("mv d/e ../away", "true", Some(2)),
        ("mkdir d/new; echo 1 >d/new/f", "true", Some(0)),
        ("echo 2 >>other/link", "true", Some(0)),
        ("chmod 700 .", "true", Some(1)),
        (
            "mv d/e ../away; cp -a ../away d/e; echo 2 >d/e/link",
            "true",
            None,
        ),
    ] {
        for on_primary in [true, false] {
            println!("{change}; on the primary: {on_primary}");
            let (ours, theirs) = Pair::in_sync(FILL).crash();
            by_hand(if on_primary { &ours } else { &theirs }, change);
            let mut pair = Pair::of(ours, theirs, false, "true");
            pair.sh(application);
            let progress = pair.come_back();
            assert_eq!(progress.is_from_journals, mib.is_some());
            assert!(
                mib.is_none_or(|mib| progress.bytes_total >> 20 <= mib),
                "{progress:?}"
            );
            pair.finish_equal();
        }
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn the_secondary_keeps_what_an_offline_change_of_the_primary_replaces() {
    let (ours, theirs) = Pair::in_sync(FILL).crash();
    by_hand(&ours, "echo restored >d/f");
    let mut pair = Pair::of(ours, theirs, false, "true");
    assert!(pair.ours.copy.aside().is_changed_by_hand(false).unwrap());
    pair.sh("seq 99999 >>d/f; mv d/f moved");
    assert!(pair.come_back().is_from_journals);
    assert_eq!(set_aside(&pair), [("d/f".to_owned(), true)]);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn random_offline_changes_end_with_equal_copies() {
    let mut from_journals = 0;
    for seed in 0..seeds() * 4 {
        println!("seed {seed}");
        let ours = TestCopy::in_memory();
        sh_in(
            &ours,
            "mkdir -p d{0..3}/d{0..3}; for d in . d? d?/d?; do seq 900 | tee $d/f{0..7} >/dev/null; done",
        );
        load::run(&ours.path(), seed, 100);
        let (ours, theirs) = Pair::in_sync_on(ours, TestCopy::in_memory(), "true").crash();
        crate::copy::now_past();
        load::run(&ours.path(), seed + 1_000_000, seed % 7);
        load::run(&theirs.path(), seed + 2_000_000, seed % 5);
        let mut pair = Pair::of(ours, theirs, false, "true");
        load::run(&pair.ours.path(), seed + 3_000_000, seed % 3 * 20);
        from_journals += u64::from(pair.come_back().is_from_journals);
        pair.finish_equal();
    }
    assert!(from_journals >= seeds() * 2, "{from_journals}");
}

/// Method: a write through a descriptor, which passes below the cover, shows when the search runs.
#[test]
#[ignore = "needs root and FUSE"]
fn the_search_is_deferred_only_while_the_same_cover_stayed_on() {
    for has_stayed in [true, false] {
        let theirs = TestCopy::in_memory();
        let directory = theirs.path();
        cover(&directory).unwrap();
        let mut pair = Pair::in_sync_on(TestCopy::in_memory(), theirs, FILL);
        pair.stop_secondary();
        if !has_stayed {
            uncover(&directory).unwrap();
            cover(&directory).unwrap();
        }
        by_hand(
            &pair.ours,
            &format!("echo mine >{}/d/f", pair.below_secondary()),
        );
        pair.attach(false);
        if has_stayed {
            eventually("the search ends the session", || {
                pair.primary().replicator.session() == 0
            });
            let events = [pair.next_event(), pair.next_event()];
            assert!(
                events
                    .iter()
                    .any(|it| matches!(it, PrimaryEvent::Resynced { bytes_total: 0, .. })),
                "{events:?}"
            );
            // The node may have counted the copy meanwhile.
            pair.theirs.copy.set_equal();
            pair.attach(false);
        }
        assert_eq!(pair.wait_resynced().0, 2 << 20);
        pair.primary().checkpoint(PATIENCE);
        pair.assert_equal();
        assert_eq!(set_aside(&pair), [("d/f".to_owned(), false)]);
        pair.stop_secondary();
        uncover(&directory).unwrap();
    }
}
