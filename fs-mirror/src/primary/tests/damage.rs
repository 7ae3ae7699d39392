//! What the journals cannot explain is compared whole.

use super::*;

/// Two copies in a session that names objects on use.
fn returned() -> Pair {
    let mut pair =
        Pair::in_sync("mkdir -p d/e; seq 99999 | tee table d/e/old d/e/log; seq 9 > small");
    pair.stop_secondary();
    assert!(pair.come_back().is_from_journals);
    pair
}

/// Goal: a reintegration does not disguise damage. Method: the secondary loses something below its mount, where no search for changes
/// by hand looks; the application changes the same thing, with the secondary or without it.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_what_the_secondary_has_lost_is_sent_again() {
    let cases = [
        ("rm table", "echo row >> table"),
        ("truncate -s 5000 table", "echo row >> table"),
        ("truncate -s 5 small", "chmod 600 small"),
        ("rm table; mkdir table", "chmod 600 table"),
        ("rm -r d", "touch d/e/new"),
        ("rm -r d", "mv table d/"),
        ("rm -r d/e; touch d/e", "echo row >> d/e/log"),
    ];
    for (damage, change) in cases {
        for is_away in [false, true] {
            println!("{damage}; {change}; away: {is_away}");
            let mut pair = returned();
            if is_away {
                pair.primary().end_session();
                pair.wait_lost();
            }
            pair.sh(&format!(
                "(cd {}; {damage}); {change}",
                pair.below_secondary()
            ));
            if !is_away {
                eventually("the secondary refuses", || {
                    pair.primary().replicator.session() == 0
                });
                pair.wait_lost();
            }
            pair.follow_with_retries();
            pair.assert_equal();
            assert!(!pair.primary().progress().is_from_journals);
        }
    }
}

/// Goal: the damage that a refused change has shown need not be the only one.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_after_a_refused_change_everything_is_compared() {
    let mut pair = returned();
    let below = pair.below_secondary();
    pair.sh(&format!("rm {below}/small {below}/d/e/old; rm small"));
    pair.wait_lost();
    assert_eq!(pair.follow_with_retries(), 1);
    pair.assert_equal();
}
