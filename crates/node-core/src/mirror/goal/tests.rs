use super::*;
use crate::story::record;

const ME: ServerId = ServerId(1);
const PEER: ServerId = ServerId(2);

fn stopped(mut record: MirrorRecord, server: ServerId) -> MirrorRecord {
    record.wanted.insert(server, Wanted::Stopped);
    record
}

const FRESH: DaemonFacts = DaemonFacts {
    me: ME,
    is_fresh: true,
    addition_open: None,
    is_out: false,
};
const NO_WISH: LocalRequests = LocalRequests {
    swap_at: None,
    is_leaving: false,
    is_leave_overdue: false,
    is_right_overdue: false,
    must_wait: false,
    has_given_up: false,
};
const OVERDUE: LocalRequests = LocalRequests {
    is_right_overdue: true,
    ..NO_WISH
};

#[test]
fn goal_follows_record_and_wishes() {
    let both = record(7, Some(ME), &[ME, PEER]);
    let alone = record(7, Some(ME), &[ME]);
    let theirs = record(7, Some(PEER), &[PEER]);
    let swap = LocalRequests {
        swap_at: Some(Epoch(7)),
        ..NO_WISH
    };
    let old_swap = LocalRequests {
        swap_at: Some(Epoch(6)),
        ..NO_WISH
    };
    let leaving = LocalRequests {
        is_leaving: true,
        ..NO_WISH
    };
    let leaving_overdue = LocalRequests {
        is_leaving: true,
        ..OVERDUE
    };
    let out_of_time = LocalRequests {
        is_leave_overdue: true,
        ..leaving
    };
    let lead = |counts_peer| Goal::Lead {
        epoch: Epoch(7),
        counts_peer,
    };
    let hand_over = |to| Goal::HandOver {
        epoch: Epoch(7),
        to,
    };
    let table: [(Option<&MirrorRecord>, LocalRequests, bool, Goal); 20] = [
        (None, NO_WISH, false, Goal::Down),
        (None, NO_WISH, true, Goal::Fence),
        (Some(&both), NO_WISH, false, lead(true)),
        (Some(&alone), NO_WISH, true, lead(false)),
        (Some(&both), swap, true, hand_over(Some(PEER))),
        (Some(&both), old_swap, true, lead(true)),
        (Some(&alone), swap, true, lead(false)),
        (
            Some(&stopped(both.clone(), ME)),
            NO_WISH,
            true,
            hand_over(None),
        ),
        (Some(&theirs), NO_WISH, true, Goal::Fence),
        (Some(&theirs), NO_WISH, false, Goal::Follow),
        (
            Some(&stopped(theirs.clone(), ME)),
            NO_WISH,
            false,
            Goal::Down,
        ),
        (Some(&both), OVERDUE, true, Goal::Fence),
        (Some(&both), OVERDUE, false, Goal::Follow),
        (Some(&alone), OVERDUE, true, lead(false)),
        (Some(&both), leaving, true, hand_over(None)),
        (Some(&both), out_of_time, true, Goal::Fence),
        (Some(&alone), out_of_time, true, Goal::Fence),
        // Nothing runs any more, but the server still gives the role up in order.
        (Some(&both), out_of_time, false, hand_over(None)),
        (Some(&both), leaving_overdue, false, Goal::Down),
        (Some(&theirs), leaving, false, Goal::Down),
    ];
    for (record, requests, is_leading, expected) in table {
        let found = goal(&FRESH, record, requests, is_leading);
        assert_eq!(
            found, expected,
            "{record:?} {requests:?} leading={is_leading}"
        );
    }
}

#[test]
fn regression_a_removed_server_fences_what_it_led_and_runs_nothing() {
    let removed = DaemonFacts {
        is_out: true,
        ..FRESH
    };
    let alone = record(7, Some(ME), &[ME]);
    let theirs = record(7, Some(PEER), &[PEER]);
    let free = record(7, None, &[ME]);
    assert_eq!(goal(&removed, Some(&alone), NO_WISH, true), Goal::Fence);
    assert_eq!(goal(&removed, Some(&alone), NO_WISH, false), Goal::Down);
    assert_eq!(goal(&removed, Some(&theirs), NO_WISH, false), Goal::Down);
    assert!(!may_take_over(&removed, &free));
}

#[test]
fn only_a_fresh_wanted_holder_of_an_in_sync_copy_proposes_itself() {
    let free = record(7, None, &[ME]);
    let stale = DaemonFacts {
        is_fresh: false,
        ..FRESH
    };
    assert!(may_take_over(&FRESH, &free));
    assert!(!may_take_over(&stale, &free));
    assert!(!may_take_over(&FRESH, &stopped(free, ME)));
    assert!(!may_take_over(&FRESH, &record(7, None, &[PEER])));
    assert!(!may_take_over(&FRESH, &record(7, Some(PEER), &[ME])));
    assert!(
        !may_take_over(&FRESH, &record(7, None, &[])),
        "first start: an operator says whose copy counts"
    );
}

#[test]
fn a_promotion_is_due_only_for_a_copy_that_could_serve_now() {
    for (primary, in_sync, has_lease, expected) in [
        (Some(ME), &[ME, PEER][..], true, true),
        (Some(ME), &[ME, PEER], false, false),
        (Some(ME), &[ME], false, true),
        (None, &[ME, PEER], true, true),
        (None, &[PEER], true, false),
        (Some(PEER), &[ME, PEER], true, false),
    ] {
        let is_due = is_promotion_due(&record(7, primary, in_sync), ME, has_lease);
        assert_eq!(is_due, expected, "{primary:?} {in_sync:?} {has_lease}");
    }
}
