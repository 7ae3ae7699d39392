//! A daemon of s1 starts, and asks the witness about its former run.

use std::collections::BTreeMap;

use super::*;

fn at(of_run: u64, time: u64) -> RunTime {
    RunTime {
        run: run(of_run),
        at: ms(time),
    }
}

/// The witness, which has watched a trio since the time 0.
fn witness() -> Watcher {
    let mut watcher = Watcher::new(Timing::default(), W3, run(1), ms(0));
    watcher.on_applied(&trio().state, ms(0));
    watcher
}

fn hear(watcher: &mut Watcher, of_run: u64, time: u64) {
    let heartbeat = Heartbeat {
        from: S1,
        incarnation: run(of_run),
        sent: ms(time),
        applied: u64::MAX,
        lan: 0,
    };
    watcher.on_heartbeat(&heartbeat, ms(time));
}

/// The first verdict that is sure, and its time. The former run beats until `lives_until`; the new one asks from 5 s on.
fn start(ended: Option<RunTime>, lives_until: u64) -> (CloneVerdict, u64) {
    let (mut watcher, mut check) = (witness(), CloneCheck::new(Timing::default(), ended));
    for now in (0..20_000).step_by(200) {
        if now <= lives_until {
            hear(&mut watcher, 1, now);
        }
        if now >= 5000 {
            let answers = BTreeMap::from([(W3, watcher.sighting(S1, ms(now)))]);
            match check.on_answers(&answers, ms(now)) {
                CloneVerdict::Unsure => {}
                sure => return (sure, now),
            }
        }
    }
    panic!("the daemon never decides");
}

#[test]
fn a_start_waits_only_for_a_run_that_may_live() {
    use CloneVerdict::{HeardBy, NoOtherRun};
    let table = [
        ("a restart", Some(at(1, 5000)), 4800, (NoOtherRun, 5000)),
        ("a reboot", None, 1000, (NoOtherRun, 5000)),
        ("a reboot within a lease", None, 4800, (NoOtherRun, 6800)),
        ("a clone", None, u64::MAX, (HeardBy(W3), 6000)),
        (
            "a restart in a snapshot with memory",
            Some(at(1, 3000)),
            u64::MAX,
            (HeardBy(W3), 6000),
        ),
    ];
    for (what, ended, lives_until, expected) in table {
        assert_eq!(start(ended, lives_until), expected, "{what}");
    }
}

#[test]
fn a_voter_that_has_just_started_may_have_granted_a_lease() {
    let without_state = Watcher::new(Timing::default(), W3, run(2), ms(0));
    for watcher in [witness(), without_state] {
        assert!(watcher.sighting(S1, ms(1800)).may_live);
        assert!(!watcher.sighting(S1, ms(1900)).may_live);
    }
}

#[test]
fn a_lost_answer_lets_no_clone_in_and_a_lost_member_bars_no_start() {
    let mut check = CloneCheck::new(Timing::default(), None);
    let heard = Sighting {
        newest: at(1, 100),
        may_live: true,
    };
    let only_s2 = BTreeMap::from([(S2, Sighting::default())]);
    check.on_answers(&BTreeMap::from([(W3, heard)]), ms(0));
    assert_eq!(check.on_answers(&only_s2, ms(2000)), CloneVerdict::Unsure);
    assert_eq!(
        check.on_answers(&only_s2, ms(6000)),
        CloneVerdict::NoOtherRun
    );
}

#[test]
fn a_member_that_applies_old_starts_hears_no_clone() {
    let mut check = CloneCheck::new(Timing::default(), None);
    for old in 1..10 {
        let sighting = Sighting {
            newest: at(old, 0),
            may_live: true,
        };
        let verdict = check.on_answers(&BTreeMap::from([(W3, sighting)]), ms(old * 200));
        assert_eq!(verdict, CloneVerdict::Unsure);
    }
}

#[test]
fn a_run_is_superseded_by_a_committed_start_and_by_a_twin_that_is_ahead() {
    let (mut script, mut watcher) = (trio(), witness());
    hear(&mut watcher, 1, 9000);
    assert!(!at(1, 9000).is_superseded_by(watcher.committed_run(S1)));
    assert!(at(1, 4000).is_superseded_by(watcher.committed_run(S1)));
    hear(&mut watcher, 2, 100);
    assert!(!at(1, 9100).is_superseded_by(watcher.committed_run(S1)));
    script.must("start s1");
    watcher.on_applied(&script.state, ms(9200));
    assert!(at(1, 9200).is_superseded_by(watcher.committed_run(S1)));
    assert!(!at(2, 300).is_superseded_by(watcher.committed_run(S1)));
}
