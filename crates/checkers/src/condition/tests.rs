use super::*;
use crate::testing::{equal, name, one, state, states};
use ResourceState::{Down, Init, Unknown, Up};
use proptest::prelude::*;

fn class(which: Which, is_remote: bool) -> Operand {
    Operand::Resource {
        is_remote,
        class: "ping".to_owned(),
        which,
    }
}

/// Facts in short: `ping.a` or `remote ping.a`.
fn shortened(facts: Vec<Fact>) -> Vec<String> {
    let scope = |fact: &Fact| if fact.is_remote { "remote " } else { "" };
    facts
        .iter()
        .map(|fact| format!("{}{}", scope(fact), fact.name))
        .collect()
}

#[test]
fn conditions_hold_because_of_resources() {
    let local = states(&[("ping.a", Down), ("ping.b", Up), ("tcp.a", Init)]);
    let remote = states(&[("ping.a", Up), ("ping.b", Up)]);
    let any = || class(Which::Any, false);
    let all = || class(Which::All, false);
    let not = |inner| Condition::Not(Box::new(inner));
    let and = |a, b| Condition::And(Box::new(a), Box::new(b));
    let or = |a, b| Condition::Or(Box::new(a), Box::new(b));
    let a_down = || equal("ping.a", Down);
    let b_down = || equal("ping.b", Down);
    let table: Vec<(Condition, Option<&[&str]>)> = vec![
        (a_down(), Some(&["ping.a"])),
        (b_down(), None),
        (not(b_down()), Some(&["ping.b"])),
        (not(not(a_down())), Some(&["ping.a"])),
        (
            Condition::Equal(state(Down), one("ping.a")),
            Some(&["ping.a"]),
        ),
        (
            Condition::Different(one("ping.a"), one("ping.b")),
            Some(&["ping.a", "ping.b"]),
        ),
        (Condition::Equal(any(), state(Down)), Some(&["ping.a"])),
        (Condition::Equal(all(), state(Down)), None),
        (
            Condition::Different(all(), state(Init)),
            Some(&["ping.a", "ping.b"]),
        ),
        (not(Condition::Equal(all(), state(Up))), Some(&["ping.a"])),
        (and(a_down(), b_down()), None),
        (and(a_down(), not(b_down())), Some(&["ping.a", "ping.b"])),
        (or(b_down(), a_down()), Some(&["ping.a"])),
        (not(or(a_down(), b_down())), None),
        (not(and(a_down(), b_down())), Some(&["ping.b"])),
        (equal("ping.missing", Unknown), Some(&["ping.missing"])),
        (
            equal("splitbrain.uptodate", Up),
            Some(&["splitbrain.uptodate"]),
        ),
        (
            Condition::Equal(class(Which::All, true), state(Up)),
            Some(&["remote ping.a", "remote ping.b"]),
        ),
    ];
    let scene = Scene {
        local: &local,
        remote: Some(&remote),
    };
    for (condition, expected) in table {
        let found = scene.proof(&condition).map(shortened);
        let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(found, expected, "{condition}");
    }
}

/// Goal: a resource that nobody has looked at is not taken for one that is not up. Otherwise `tcp.db != up` would stop a secondary, where
/// nobody looks at the port.
#[test]
fn regression_what_nobody_has_looked_at_proves_nothing() {
    let local = states(&[("ping.a", Init), ("ping.b", Down), ("tcp.a", Init)]);
    let scene = Scene {
        local: &local,
        remote: None,
    };
    let not = |inner| Condition::Not(Box::new(inner));
    let not_up = |side| Condition::Different(side, state(Up));
    let table: Vec<(Condition, Option<&[&str]>)> = vec![
        (not_up(one("tcp.a")), None),
        (not(equal("tcp.a", Up)), None),
        (not(equal("tcp.a", Down)), None),
        (Condition::Different(state(Up), one("tcp.a")), None),
        (not_up(class(Which::Any, false)), Some(&["ping.b"])),
        (not_up(class(Which::All, false)), None),
        (
            not(Condition::Equal(class(Which::All, false), state(Up))),
            Some(&["ping.b"]),
        ),
        (Condition::Different(one("tcp.a"), one("ping.b")), None),
        (equal("tcp.a", Init), Some(&["tcp.a"])),
        (
            Condition::Different(one("ping.b"), state(Init)),
            Some(&["ping.b"]),
        ),
    ];
    for (condition, expected) in table {
        let found = scene.proof(&condition).map(shortened);
        let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(found, expected, "{condition}");
    }
}

#[test]
fn a_class_without_resources_fits_nothing() {
    let local = states(&[("tcp.a", Up)]);
    let scene = Scene {
        local: &local,
        remote: None,
    };
    for which in [Which::Any, Which::All] {
        for state_wanted in [Init, Up, Down, Unknown] {
            let condition = Condition::Equal(class(which.clone(), false), state(state_wanted));
            assert_eq!(scene.proof(&condition), None);
        }
    }
}

#[test]
fn resources_of_a_server_that_does_not_answer_are_unknown() {
    let local = states(&[("ping.a", Up), ("ping.b", Up)]);
    let scene = Scene {
        local: &local,
        remote: None,
    };
    for which in [Which::One("a".to_owned()), Which::Any, Which::All] {
        let condition = Condition::Equal(class(which, true), state(Unknown));
        assert!(scene.proof(&condition).is_some());
    }
}

#[test]
fn only_local_resources_that_exist_are_named() {
    let local = states(&[("ping.a", Up), ("ping.b", Up)]);
    let condition = Condition::And(
        Box::new(Condition::Equal(one("remote.ping.a"), one("ping.b"))),
        Box::new(equal("ping.missing", Up)),
    );
    assert_eq!(named(&condition, &local), BTreeSet::from([name("ping.b")]));
}

/// Goal: a program can set what a rule names, on both servers, and no other name.
#[test]
fn rules_name_the_resources_of_programs() {
    let down = |resource| crate::testing::rule(resource, module::Action::Wait, 0);
    let both = Condition::And(
        Box::new(equal("custom.b", Down)),
        Box::new(Condition::Not(Box::new(equal("remote.custom.c", Up)))),
    );
    let mixed = Rule {
        condition: both,
        ..down("ping.a")
    };
    let found = set_by_programs(&[down("custom.a"), down("tcp.a"), mixed]);
    let expected = ["custom.a", "custom.b", "custom.c"].map(name);
    assert_eq!(found, BTreeSet::from(expected));
}

fn any_condition() -> impl Strategy<Value = Condition> {
    let which = prop_oneof![
        prop::sample::select(vec!["a", "b", "missing"]).prop_map(|id| Which::One(id.to_owned())),
        Just(Which::Any),
        Just(Which::All),
    ];
    let side = prop_oneof![
        any_state().prop_map(Operand::State),
        (which, any::<bool>()).prop_map(|(which, is_remote)| class(which, is_remote)),
    ];
    let comparison = (side.clone(), side, any::<bool>()).prop_map(|(a, b, is_equal)| {
        if is_equal {
            Condition::Equal(a, b)
        } else {
            Condition::Different(a, b)
        }
    });
    comparison.prop_recursive(4, 16, 2, |inner| {
        let pair = (inner.clone(), inner.clone());
        let boxed = |(a, b)| (Box::new(a), Box::new(b));
        prop_oneof![
            inner.prop_map(|a| Condition::Not(Box::new(a))),
            pair.clone()
                .prop_map(boxed)
                .prop_map(|(a, b)| Condition::And(a, b)),
            pair.prop_map(boxed).prop_map(|(a, b)| Condition::Or(a, b)),
        ]
    })
}

fn any_state() -> impl Strategy<Value = ResourceState> {
    prop::sample::select(vec![Init, Up, Down, Unknown])
}

proptest! {
    /// Goal: each condition holds or does not hold, and never both, whatever the resources are. It may be open while nobody has looked at one.
    #[test]
    fn a_condition_is_true_or_false(
        condition in any_condition(),
        local in [any_state(), any_state()],
        remote in prop::option::of(any_state()),
    ) {
        let local = states(&[("ping.a", local[0]), ("ping.b", local[1])]);
        let remote = remote.map(|state| states(&[("ping.a", state)]));
        let scene = Scene { local: &local, remote: remote.as_ref() };
        let holds = scene.prove(&condition, true).is_some();
        let fails = scene.prove(&condition, false).is_some();
        prop_assert!(!(holds && fails));
        let is_open = local.values().any(|state| *state == Init);
        prop_assert!(holds || fails || is_open);
    }
}
