//! When the second server of a pair may use its power switch.

use super::*;
use crate::state::{Tiebreaker, TiebreakerKind};

const SLOW: Answer = Answer::On {
    delay_ns: 30_000_000_000,
};

/// The second at which s2 orders "off", within two minutes. It hears s1 at the times of `heard`.
fn switches_off_at(heard: &[u64], status: impl Fn(u64) -> Answer) -> Option<u64> {
    with_response_time(0, heard, status)
}

fn with_response_time(
    response_ms: u64,
    heard: &[u64],
    status: impl Fn(u64) -> Answer,
) -> Option<u64> {
    let mut script = Script::new();
    script.set_up("cluster s1 s2");
    let mut state = script.state;
    state.third_vote.tiebreaker = Some(Tiebreaker {
        kind: TiebreakerKind::Switch,
        name: "fence_slow".to_owned(),
        settings: String::new(),
    });
    let mut keeper = VoteKeeper::new(Timing::default(), S2, run(1), 0, VoteNote::default(), ms(0));
    keeper.on_applied(&state, 1);
    keeper.allow();
    let log = LogFacts {
        has_third_voter: true,
        ..LogFacts::default()
    };
    let mut pending = None;
    for now in (0..120_000).step_by(100) {
        if heard.contains(&now) {
            keeper.on_answer(S1, &Stance::default(), ms(now), true, ms(now));
        }
        for action in keeper.on_tick(log, ms(now)) {
            match action {
                KeeperAction::Ask(_, Ask::Permit) => return Some(now / 1000),
                KeeperAction::Ask(number, _) => pending = Some((number, now + response_ms)),
                _ => {}
            }
        }
        if let Some((number, _)) = pending.take_if(|(_, due)| now >= *due) {
            keeper.on_tiebreaker(number, status(now), ms(now));
        }
    }
    None
}

#[test]
fn regression_the_second_server_waits_as_long_as_the_switch_may_take() {
    assert_eq!(switches_off_at(&[0], |_| SLOW), Some(33));
}

#[test]
fn regression_only_a_late_response_extends_the_delay() {
    assert_eq!(with_response_time(2_000, &[0], |_| SLOW), Some(33));
    assert_eq!(with_response_time(10_000, &[0], |_| SLOW), Some(43));
}

#[test]
fn the_delay_ends_when_the_switch_reports_off() {
    assert_eq!(switches_off_at(&[0], |_| Answer::Off), Some(6));
    let later = |now| if now < 10_000 { SLOW } else { Answer::Off };
    assert_eq!(switches_off_at(&[0], later), Some(10));
}

#[test]
fn the_delay_restarts_after_a_heartbeat() {
    assert_eq!(switches_off_at(&[0, 30_000], |_| SLOW), Some(63));
}

/// The first server could not use its head start either.
#[test]
fn the_delay_does_not_start_while_the_switch_is_unreachable() {
    let status = |now| match now {
        ..60_000 => Answer::Failed("unreachable".to_owned()),
        _ => SLOW,
    };
    assert_eq!(switches_off_at(&[0], status), Some(87));
}
