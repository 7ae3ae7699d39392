use super::*;
use crate::Resources;
use crate::testing::{name, rule, states};
use ResourceState::{Down, Init, Unknown, Up};
use module::{Condition, Probe, When};
use proptest::prelude::*;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// One line of a story: the time, the states of `ping.a` and `tcp.a`, and what the judge says: `deciding`, `waits` or `free`, the action,
/// and when it wants to look again.
type Line = (
    u64,
    [ResourceState; 2],
    &'static str,
    Option<Action>,
    Option<u64>,
);

fn tell(rules: &[Rule], story: &[Line]) {
    let mut judge = Judge::new();
    for (seconds, [ping, tcp], lead, action, again) in story {
        let local = states(&[("ping.a", *ping), ("tcp.a", *tcp)]);
        let verdict = judge.look(at(*seconds), rules, &local, None);
        let found = match (&verdict.waits, verdict.is_deciding) {
            (Some(_), true) => "deciding",
            (Some(_), false) => "waits",
            (None, _) => "free",
        };
        let acts = verdict.action.map(|(action, _)| action);
        let found = (found, acts, verdict.look_again_at);
        assert_eq!(
            found,
            (*lead, action.clone(), again.map(at)),
            "at {seconds} s"
        );
    }
}

/// Goal: a program that reports only faults, or nothing at all, does not keep the module from starting for ever.
#[test]
fn a_start_waits_for_the_first_looks_for_a_while_only() {
    let rules = [rule("ping.a", Action::Wait, 15)];
    tell(
        &rules,
        &[
            (0, [Init, Init], "deciding", None, None),
            (14, [Init, Init], "deciding", None, None),
            (15, [Init, Init], "free", None, None),
        ],
    );
}

#[test]
fn a_start_waits_for_the_first_looks_and_as_long_as_a_wait_rule_holds() {
    let rules = [rule("ping.a", Action::Wait, 15)];
    tell(
        &rules,
        &[
            (0, [Init, Init], "deciding", None, None),
            (1, [Down, Init], "waits", None, None),
            (2, [Up, Init], "free", None, None),
            // It has led, so now the rule must hold for its time.
            (10, [Down, Init], "free", None, Some(25)),
            (20, [Up, Init], "free", None, None),
            (21, [Down, Init], "free", None, Some(36)),
            (35, [Down, Init], "free", None, Some(36)),
            (36, [Down, Init], "waits", None, None),
            (37, [Init, Init], "free", None, None),
        ],
    );
}

#[test]
fn waiting_ends_only_when_no_wait_rule_holds() {
    let rules = [
        rule("ping.a", Action::Wait, 15),
        rule("tcp.a", Action::Wait, 15),
    ];
    tell(
        &rules,
        &[
            (0, [Up, Up], "free", None, None),
            (1, [Down, Up], "free", None, Some(16)),
            (16, [Down, Down], "waits", None, None),
            (17, [Up, Down], "waits", None, None),
            (18, [Up, Up], "free", None, None),
        ],
    );
}

#[test]
fn an_action_needs_its_whole_time_and_the_first_rule_wins() {
    let rules = [
        rule("ping.a", Action::Swap, 10),
        rule("tcp.a", Action::Restart, 5),
    ];
    tell(
        &rules,
        &[
            (0, [Init, Init], "free", None, None),
            (1, [Up, Down], "free", None, Some(6)),
            (4, [Down, Down], "free", None, Some(6)),
            (5, [Down, Up], "free", None, Some(14)),
            (6, [Down, Down], "free", None, Some(11)),
            (11, [Down, Down], "free", Some(Action::Restart), Some(14)),
            (14, [Down, Down], "free", Some(Action::Swap), Some(19)),
        ],
    );
}

/// A primary without a secondary cannot exchange its role, and must still start its application again.
#[test]
fn a_swap_that_cannot_be_done_lets_the_next_rule_act() {
    let rules = [
        rule("ping.a", Action::Swap, 5),
        rule("tcp.a", Action::Restart, 10),
    ];
    let mut judge = Judge::new();
    let mut look = |seconds, may_swap| {
        judge.set_may_swap(may_swap);
        let local = states(&[("ping.a", Down), ("tcp.a", Down)]);
        let verdict = judge.look(at(seconds), &rules, &local, None);
        let action = verdict.action.map(|(action, _)| action);
        (action, verdict.look_again_at)
    };
    assert_eq!(look(0, false), (None, Some(at(10))));
    assert_eq!(look(10, false), (Some(Action::Restart), Some(at(20))));
    assert_eq!(look(11, true), (Some(Action::Swap), Some(at(16))));
}

/// Otherwise a rule with a short time would keep one with a long time from ever acting.
#[test]
fn an_action_leaves_the_times_of_rules_that_are_not_due() {
    let rules = [
        rule("tcp.a", Action::Restart, 5),
        rule("ping.a", Action::Stop, 12),
    ];
    let mut judge = Judge::new();
    let mut acts = |seconds| {
        let local = states(&[("tcp.a", Down), ("ping.a", Down)]);
        let verdict = judge.look(at(seconds), &rules, &local, None);
        judge.acted(at(seconds));
        verdict.action.map(|(action, _)| action)
    };
    let found = [0, 5, 10, 12].map(&mut acts);
    let (restart, stop) = (Some(Action::Restart), Some(Action::Stop));
    assert_eq!(found, [None, restart.clone(), restart, stop]);
}

/// Goal: after `checkers on` each condition must hold for its whole time again, also one that was about to act.
#[test]
fn regression_rules_that_act_again_need_their_whole_time() {
    let rules = [
        rule("tcp.a", Action::Restart, 5),
        rule("ping.a", Action::Wait, 20),
    ];
    let mut judge = Judge::new();
    let mut look = |seconds, resumes| {
        if resumes {
            judge.resume(at(seconds));
        }
        let up = states(&[("tcp.a", Up), ("ping.a", Up)]);
        let down = states(&[("tcp.a", Down), ("ping.a", Down)]);
        let local = if seconds == 0 { up } else { down };
        let verdict = judge.look(at(seconds), &rules, &local, None);
        (verdict.action.is_some(), verdict.waits.is_some())
    };
    let script = [
        (0, false),
        (1, false),
        (5, true),
        (9, false),
        (10, false),
        (21, false),
    ];
    let found = script.map(|(seconds, resumes)| look(seconds, resumes));
    let (nothing, acts) = ((false, false), (true, false));
    assert_eq!(
        found,
        [nothing, nothing, nothing, nothing, acts, (true, true)]
    );
}

#[test]
fn after_an_action_the_times_of_due_rules_but_wait_ones_begin_anew() {
    let rules = [
        rule("tcp.a", Action::Restart, 5),
        rule("ping.a", Action::Wait, 20),
    ];
    let mut judge = Judge::new();
    let look = |judge: &mut Judge, seconds, ping| {
        let local = states(&[("tcp.a", Down), ("ping.a", ping)]);
        judge.look(at(seconds), &rules, &local, None)
    };
    look(&mut judge, 0, Up);
    look(&mut judge, 1, Down);
    assert!(look(&mut judge, 5, Down).action.is_some());
    judge.acted(at(6));
    let verdict = look(&mut judge, 7, Down);
    assert_eq!(
        (verdict.action, verdict.look_again_at),
        (None, Some(at(11)))
    );
    assert!(look(&mut judge, 11, Down).action.is_some());
    assert!(look(&mut judge, 20, Down).waits.is_none());
    assert!(look(&mut judge, 21, Down).waits.is_some());
}

/// A checker of the primary does not look before the server leads, so a wait rule on its resource must not hold up the start.
#[test]
fn a_start_does_not_wait_for_looks_that_come_later() {
    let checker = |resource, when| Checker {
        resource: name(resource),
        when,
        probe: Probe::Ping {
            host: "127.0.0.1".to_owned(),
        },
        interval: at(10),
        timeout: at(5),
    };
    let checkers = [checker("ping.a", When::Pre), checker("tcp.a", When::Prim)];
    let rules = [
        rule("tcp.a", Action::Wait, 15),
        // A program may set it some day.
        rule("custom.a", Action::Wait, 15),
        rule("ping.a", Action::Wait, 15),
    ];
    let mut judge = Judge::new().with_checkers(&checkers);
    let mut waits_for = |ping| {
        let local = states(&[("ping.a", ping), ("tcp.a", Init), ("custom.a", Init)]);
        let waits = judge.look(at(0), &rules, &local, None).waits;
        waits.map(|reason| reason.text)
    };
    let said = "the first check of ping.a has not finished yet".to_owned();
    assert_eq!(waits_for(Init), Some(said));
    assert_eq!(waits_for(Up), None);
}

#[test]
fn reasons_are_plain_english() {
    let resources = Resources::new([name("ping.a"), name("tcp.a")]);
    for resource in ["ping.a", "tcp.a"] {
        let detail = format!("no answer from {resource}");
        resources.set(&name(resource), Down, "me", &detail).unwrap();
    }
    let both = Rule {
        condition: Condition::And(
            Box::new(rule("ping.a", Action::Stop, 0).condition),
            Box::new(crate::testing::equal("remote.tcp.a", Unknown)),
        ),
        ..rule("ping.a", Action::Stop, 0)
    };
    let rules = [both, rule("tcp.a", Action::Wait, 15)];
    let mut judge = Judge::new();
    let mut texts = |seconds| {
        let verdict = judge.look(at(seconds), &rules, &resources.states(), None);
        let verdict = verdict.with_details(|| resources.snapshot());
        (verdict.action.unwrap().1.text, verdict.waits.unwrap().text)
    };
    let now = (
        "ping.a is down and tcp.a of the other server is unknown: no answer from ping.a".to_owned(),
        "tcp.a is down: no answer from tcp.a".to_owned(),
    );
    assert_eq!(texts(0), now);
    let later = (
        "ping.a has been down and tcp.a of the other server has been unknown for 15 s: no answer from ping.a"
            .to_owned(),
        "tcp.a has been down for 15 s: no answer from tcp.a".to_owned(),
    );
    assert_eq!(texts(15), later);
}

#[test]
fn rules_say_since_when_they_hold_and_when_they_act() {
    let rules = [
        rule("ping.a", Action::Wait, 15),
        rule("tcp.a", Action::Stop, 5),
    ];
    let mut judge = Judge::new();
    let local = states(&[("ping.a", Up), ("tcp.a", Down)]);
    let shown = judge.look(at(3), &rules, &local, None).rules;
    let expected = |label: &str, text: &str, holds_since, acts_at| RuleState {
        label: label.to_owned(),
        text: text.to_owned(),
        holds_since,
        acts_at,
    };
    let tcp = "if (tcp.a == down) then stop();";
    assert_eq!(
        shown,
        [
            expected("ping_a", "if (ping.a == down) then wait();", None, None),
            expected("tcp_a", tcp, Some(at(3)), Some(at(8))),
        ]
    );
}

#[derive(Debug, Clone)]
enum Event {
    Look {
        after: u64,
        states: [ResourceState; 2],
    },
    Acted {
        after: u64,
    },
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let any_state = prop::sample::select(vec![Init, Up, Down, Down, Down, Unknown]);
    let look = (0..8_u64, [any_state.clone(), any_state])
        .prop_map(|(after, states)| Event::Look { after, states });
    let acted = (0..8_u64).prop_map(|after| Event::Acted { after });
    prop::collection::vec(prop_oneof![6 => look, 1 => acted], 0..60)
}

proptest! {
    /// Goal: an action is only given when its condition held for its whole time in every look since. Method: random states and times, and
    /// the obvious model, which searches all former looks.
    #[test]
    fn no_action_before_its_time(events in events(), times in [0..20_u64, 0..20_u64, 0..20_u64]) {
        let rules = [
            rule("ping.a", Action::StopStart, times[0]),
            rule("tcp.a", Action::Restart, times[1]),
            rule("tcp.a", Action::Wait, times[2]),
        ];
        let mut judge = Judge::new();
        let (mut now, mut acted, mut looks) = (0, [0; 2], Vec::new());
        let is_due = |which: usize, now, acted: u64, looks: &[(u64, [ResourceState; 2])]| {
            let is_down = |look: &&(u64, [ResourceState; 2])| look.1[which] == Down;
            let first = looks.iter().rev().take_while(is_down).last();
            first.is_some_and(|(since, _)| now >= times[which] + acted.max(*since))
        };
        for event in events {
            match event {
                Event::Acted { after } => {
                    now += after;
                    for (which, acted) in acted.iter_mut().enumerate() {
                        if is_due(which, now, *acted, &looks) {
                            *acted = now;
                        }
                    }
                    judge.acted(at(now));
                }
                Event::Look { after, states: [ping, tcp] } => {
                    now += after;
                    let local = states(&[("ping.a", ping), ("tcp.a", tcp)]);
                    looks.push((now, [ping, tcp]));
                    let verdict = judge.look(at(now), &rules, &local, None);
                    let expected = [Action::StopStart, Action::Restart]
                        .into_iter()
                        .enumerate()
                        .find_map(|(which, action)| is_due(which, now, acted[which], &looks).then_some(action));
                    prop_assert_eq!(verdict.action.map(|(action, _)| action), expected);
                    prop_assert!(verdict.look_again_at.is_none_or(|again| again > at(now)));
                }
            }
        }
    }
}
