//! The keeper of the third vote.

use super::*;
use crate::precedence::{Service, Side};
use crate::state::{ClusterState, Round, VoteHolder};

/// A server that took over by hand while the store was gone has no record, so its return leaves `records_returned` as it was. The other
/// server did not make that return durable, and after a blackout it waited for the former holder.
#[test]
fn regression_a_return_without_a_record_is_made_durable() {
    let note = VoteNote::default();
    let mut keeper = VoteKeeper::new(Timing::default(), S2, run(1), 0, note.clone(), ms(0));
    let mut state = ClusterState::default();
    let take = Round {
        incarnation: run(1),
        number: 1,
    };
    state.third_vote.holder = Some(VoteHolder { server: S1, take });
    keeper.on_applied(&state, 1);
    assert_eq!(keeper.on_tick(LogFacts::default(), ms(0)), []);

    state.third_vote.holder = None;
    keeper.on_applied(&state, 2);
    let actions = keeper.on_tick(LogFacts::default(), ms(0));
    assert_eq!(actions, [KeeperAction::Save(note)]);
}

/// Goal: a server that served for months and then died does not undo the takeover that replaced it.
#[test]
fn service_that_ended_before_a_takeover_does_not_count() {
    let stance = |service, at_unix_ms| Stance {
        lineage: Lineage {
            at_unix_ms,
            ..Lineage::default()
        },
        side: Some(Side {
            has_written: true,
            service,
            ..Side::default()
        }),
        ..Stance::default()
    };
    let taken_over = stance(Service::JustBooted, 100);
    assert!(!stance(Service::Until(99), 0).takes_precedence(&taken_over));
    assert!(stance(Service::Until(101), 0).takes_precedence(&taken_over));
    let earlier_release = Stance::default();
    assert!(!taken_over.takes_precedence(&earlier_release));
}

#[test]
fn of_two_rebooted_servers_the_one_that_continued_longer_wins() {
    let stance = |service, continued_until_s| Stance {
        side: Some(Side {
            has_written: true,
            service,
            continued_until_s,
            ..Side::default()
        }),
        ..Stance::default()
    };
    for (service, wins) in [
        (Service::Idle, true),
        (Service::JustBooted, true),
        (Service::Ongoing, false),
    ] {
        assert_eq!(
            stance(service, 9).takes_precedence(&stance(service, 8)),
            wins
        );
        assert!(!stance(service, 8).takes_precedence(&stance(service, 9)));
    }
}

/// Goal: a server that was off for weeks does not win by the tie rules after it has been cut off for longer than it counts as just booted.
#[test]
fn regression_of_two_serving_sides_the_one_that_served_longer_wins() {
    let stance = |served_minutes, seizures| Stance {
        lineage: Lineage {
            seizures,
            ..Lineage::default()
        },
        side: Some(Side {
            has_written: true,
            service: Service::Ongoing,
            served_minutes,
            ..Side::default()
        }),
        ..Stance::default()
    };
    assert!(stance(30_000, 0).takes_precedence(&stance(60, 0)));
    assert!(!stance(60, 0).takes_precedence(&stance(30_000, 0)));
    assert!(!stance(61, 0).takes_precedence(&stance(60, 0)), "one split");
    assert!(
        !stance(30_000, 0).takes_precedence(&stance(60, 1)),
        "an operator has chosen the other side"
    );
}

#[test]
fn serving_sides_need_a_clear_lead_and_others_the_later_end() {
    use crate::precedence::Service::{JustBooted, Ongoing};

    let side = |service, served_minutes, continued_until_s| crate::precedence::Side {
        has_written: true,
        service,
        continued_until_s,
        served_minutes,
    };
    for (own, other, expected) in [
        (side(Ongoing, 16, 0), side(Ongoing, 5, 9), true),
        (side(Ongoing, 15, 9), side(Ongoing, 5, 0), false),
        (side(JustBooted, 0, 9), side(JustBooted, 99, 8), true),
        (side(JustBooted, 99, 9), side(JustBooted, 0, 9), false),
    ] {
        assert_eq!(own.has_served_longer(other), expected, "{own:?}");
        assert!(!other.has_served_longer(own), "{other:?}");
    }
}
