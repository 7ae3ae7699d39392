//! Goal: every rule of the language is understood as it is meant, and every mistake is named at its place.
//! Method: tables of texts with the rule, printed in its plainest form, or the exact message; and random rules, printed and read again.

use super::parser::{Written, rules};
use crate::configuration::watching::{
    Action, Condition, Operand, Origin, ResourceState, Rule, Which,
};
use crate::position::Position;
use crate::xml::Text;
use proptest::prelude::*;
use std::time::Duration;

fn read(text: &str) -> Result<Vec<Written>, String> {
    let at = Position { line: 1, column: 1 };
    let text = text.to_owned();
    rules(&[Text { text, at }]).map_err(|error| error.to_string())
}

fn as_rule(written: &Written) -> Rule {
    Rule {
        label: written.label.clone(),
        condition: written.condition.clone(),
        action: written.action.clone(),
        holds_for: Duration::ZERO,
        origin: Origin::Written,
    }
}

#[test]
fn rules_are_understood_as_in_c() {
    let cases = [
        ("tcp.a == down", "tcp.a == down"),
        ("( down==local.tcp.a )", "down == tcp.a"),
        ("remote.intf.? != up", "remote.intf.? != up"),
        ("ip.fd00::1 == down", "ip.fd00::1 == down"),
        ("ip.*==unknown", "ip.* == unknown"),
        ("!(tcp.a == init)", "!(tcp.a == init)"),
        (
            "tcp.a == up && !(up == remote.tcp.a)",
            "tcp.a == up && !(up == remote.tcp.a)",
        ),
        ("! ! (tcp.a == tcp.b)", "!(!(tcp.a == tcp.b))"),
        (
            "tcp.a == up || tcp.b == up && tcp.c == up",
            "tcp.a == up || tcp.b == up && tcp.c == up",
        ),
        (
            "(tcp.a == up || tcp.b == up) && !(tcp.c == up) && tcp.d == up",
            "(tcp.a == up || tcp.b == up) && !(tcp.c == up) && tcp.d == up",
        ),
        (
            "((tcp.a == up)) || (tcp.b == up || tcp.c == up)",
            "tcp.a == up || (tcp.b == up || tcp.c == up)",
        ),
    ];
    for (condition, expected) in cases {
        let text = format!("a: if ({condition}) then stop();");
        let found = read(&text).unwrap_or_else(|error| panic!("{error} in {text}"));
        assert_eq!(found.len(), 1, "{condition}");
        assert_eq!(found[0].condition.to_string(), expected);
        let names_remote = found[0].condition.names_remote();
        assert_eq!(names_remote, condition.contains("remote."), "{condition}");
    }
    let grouped = read("a: if (x.a == up || x.b == up && x.c == up) then stop();").unwrap();
    let Condition::Or(_, right) = &grouped[0].condition else {
        panic!("&& binds tighter than ||")
    };
    assert!(matches!(**right, Condition::And(..)));
}

#[test]
fn a_text_has_many_rules_and_comments() {
    let text = "\n/* the
 disk */ a:if(tcp.a==down)then stop();// b: if\r\n# c: ;\n  b_1.x : if (tcp.a == up)\n then swap ( ) ; #";
    let found = read(text).unwrap();
    let told: Vec<String> = found.iter().map(|rule| as_rule(rule).to_string()).collect();
    let expected = [
        "a: if (tcp.a == down) then stop();",
        "b_1.x: if (tcp.a == up) then swap();",
    ];
    assert_eq!(told, expected);
    assert_eq!(found[1].at, Position { line: 5, column: 3 });
    assert_eq!(read("").unwrap(), []);
    assert_eq!(read(" /* never closed").unwrap(), []);
    for action in ["stop", "stopstart", "wait", "restart", "swap"] {
        read(&format!("a: if (x.a == up) then {action}();")).unwrap();
    }
}

#[test]
fn mistakes_are_named_at_their_place() {
    let form = "; a rule is LABEL: if (CONDITION) then ACTION();";
    let unexpected = |text: &'static str, column: u32, what: &str| {
        let message = format!("line 1, column {column}: expected {what}{form}");
        (text, message)
    };
    let named = |text: &'static str, message: &str| (text, format!("line 1, column {message}"));
    let cases = [
        unexpected("a if", 3, "\":\" after the label, found \"if\""),
        unexpected(": if", 1, "the label of a rule, found \":\""),
        unexpected("a: iff (", 4, "\"if\", found \"iff\""),
        unexpected("a: if x.a == up", 7, "\"(\" after \"if\", found \"x.a\""),
        unexpected("a: if (x.a = up)", 12, "== for \"equal\", found \"=\""),
        unexpected("a: if (x.a == up & x", 18, "&& for \"and\", found \"&\""),
        unexpected(
            "a: if (x.a == up then",
            18,
            "\")\", \"&&\" or \"||\", found \"then\"",
        ),
        unexpected("a: if (x.a == up) stop", 19, "\"then\", found \"stop\""),
        unexpected(
            "a: if (x.a == up) then stop;",
            28,
            "\"()\" after the action, found \";\"",
        ),
        unexpected(
            "a: if (x.a == up) then stop(now);",
            29,
            "\")\": an action takes no arguments, found \"now\"",
        ),
        unexpected(
            "a: if (x.a == up) then stop()",
            30,
            "\";\" after the action, found the end",
        ),
        unexpected(
            "a: if () then stop();",
            8,
            "a resource such as tcp.ID, or a state, found \")\"",
        ),
        unexpected(
            "a: if (x. == up) then stop();",
            8,
            "the name of a resource, ? or * after the dot, found \"x.\"",
        ),
        named(
            "a: if (x.a == up) then restrat();",
            "24: unknown action \"restrat\"; allowed: restart, stopstart, wait, stop, swap; did you mean \"restart\"?",
        ),
        named(
            "a: if (x.a == dwon) then stop();",
            "15: unknown state \"dwon\"; allowed: up, down, init, unknown; did you mean \"down\"?",
        ),
        named(
            "a: if (tcp.a) then stop();",
            "8: tcp.a alone is not a condition: compare a resource with up or down, such as tcp.a == down",
        ),
        named(
            "a: if (!tcp.a == up) then stop();",
            "9: tcp.a alone is not a condition: compare a resource with up or down, such as tcp.a == down",
        ),
        named(
            "a: if (tcp.a == up || down) then stop();",
            "23: down alone is not a condition: compare a resource with up or down, such as tcp.ID == down",
        ),
        named(
            "a: if (up == down) then stop();",
            "11: this compares two states, which never changes: compare a resource with a state",
        ),
        named(
            "a: if ((x.a == up) == (x.b == up)) then stop();",
            "20: conditions cannot be compared: write (A && B) || (!A && !B) for A == B, and (A && !B) || (!A && B) for A != B",
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(read(text).unwrap_err(), expected, "{text}");
    }
}

/// Goal: one look that fails by chance moves no service, however long the checker waits between two looks. Method: the times of all rules of a
/// configuration, and the notices.
#[test]
fn regression_a_rule_waits_for_a_second_look() {
    let text = r#"<safe><service mode="mirror" defaultprim="alone" maxloop="3" loop_interval="24">
        <rfs><replicated dir="/data/app"/></rfs><user/>
        <errd polltimer="60s"><proc name="db" class="prim"/></errd>
        <check>
          <tcp ident="slow"><to addr="10.0.0.1" port="80" interval="30s"/></tcp>
          <ping ident="quick"><to addr="10.0.0.1" interval="2s" timeout="1s"/></ping>
          <custom ident="own" exec="own" action="restart"/>
          <module name="other"/>
        </check>
        <failover handle_time="5s"><![CDATA[
          any: if (remote.ping.? == down || custom.own == down) then swap();
          process: if (!(proc.db == up)) then stop();
        ]]></failover>
      </service></safe>"#;
    let (configuration, notices) = crate::Configuration::parse(text).unwrap();
    let rules = configuration.watching.rules.iter();
    let found: Vec<(&str, u64)> = rules
        .map(|rule| (rule.label.as_str(), rule.holds_for.as_secs()))
        .collect();
    let expected = [
        ("any", 5),
        ("process", 61),
        ("proc_db", 0),
        ("t_slow", 35),
        ("p_quick", 5),
        ("c_own", 5),
        ("module_failure", 5),
    ];
    assert_eq!(found, expected);
    let told = notices.iter().map(ToString::to_string);
    let told: Vec<String> = told.filter(|text| text.contains("the rule")).collect();
    let expected = [
        "line 5, column 11: the rule t_slow acts after 35000 ms instead of 5000 ms, because tcp.slow is checked every 30000 ms, and a single failure may be transient",
        "line 12, column 11: the rule process acts after 61000 ms instead of 5000 ms, because proc.db is checked every 60000 ms, and a single failure may be transient",
    ];
    assert_eq!(told, expected);
}

#[test]
fn conditions_have_limits() {
    let deep = |depth: usize| {
        format!(
            "a: if {}x.a == up{} then stop();",
            "(".repeat(depth),
            ")".repeat(depth)
        )
    };
    read(&deep(60)).unwrap();
    let error = read(&deep(100_000)).unwrap_err();
    assert!(error.contains("the depth of a condition exceeds the limit of 64"));
    let long = format!(
        "a: if (x.a == up{}) then stop();",
        " || x.a == up".repeat(10_000)
    );
    let error = read(&long).unwrap_err();
    assert!(error.contains("exceeds the limit of 256"), "{error}");
}

fn operands() -> impl Strategy<Value = Operand> {
    let which = prop_oneof![
        Just(Which::Any),
        Just(Which::All),
        "[a-zé0-9_.@+-]{1,8}".prop_map(Which::One),
        Just(Which::One("fd00::1".into())),
    ];
    let class = prop_oneof![Just("tcp"), Just("ip"), Just("custom")];
    (any::<bool>(), class, which).prop_map(|(is_remote, class, which)| Operand::Resource {
        is_remote,
        class: class.to_owned(),
        which,
    })
}

fn conditions() -> impl Strategy<Value = Condition> {
    let state = prop_oneof![
        Just(ResourceState::Up),
        Just(ResourceState::Down),
        Just(ResourceState::Init),
        Just(ResourceState::Unknown),
    ];
    let state = state.prop_map(Operand::State);
    let other = prop_oneof![state, operands()];
    let comparison = (operands(), other, any::<bool>(), any::<bool>());
    let comparison = comparison.prop_map(|(left, right, is_equal, is_turned)| {
        let (left, right) = if is_turned {
            (right, left)
        } else {
            (left, right)
        };
        if is_equal {
            Condition::Equal(left, right)
        } else {
            Condition::Different(left, right)
        }
    });
    comparison.prop_recursive(6, 64, 2, |inner| {
        let pair = (inner.clone(), inner.clone());
        prop_oneof![
            inner.prop_map(|inner| Condition::Not(inner.into())),
            pair.clone()
                .prop_map(|(left, right)| Condition::And(left.into(), right.into())),
            pair.prop_map(|(left, right)| Condition::Or(left.into(), right.into())),
        ]
    })
}

fn actions() -> impl Strategy<Value = Action> {
    prop_oneof![
        Just(Action::Restart),
        Just(Action::StopStart),
        Just(Action::Wait),
        Just(Action::Stop),
        Just(Action::Swap),
    ]
}

/// Words of the language, so that random text gets somewhere.
fn like_rules() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just("a: if (".to_owned()),
        Just("tcp.a == down".to_owned()),
        Just(") then stop();".to_owned()),
        "[a-z.?*:;!=&|()/# \n\r\u{e9}]{0,8}",
    ];
    proptest::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

#[test]
fn regression_the_rule_of_an_interface_follows_a_short_handle_time() {
    for (handle_time, interval, holds_for) in [(1, 1, 6), (10, 5, 10), (15, 10, 15), (60, 10, 60)] {
        let text = format!(
            r#"<safe><service mode="mirror"><rfs><replicated dir="/data/app"/></rfs><user/>
            <check><intf ident="a"><to local_addr="10.0.0.1"/></intf></check>
            <failover period="1s" handle_time="{handle_time}s"/></service></safe>"#
        );
        let watching = crate::Configuration::parse(&text).unwrap().0.watching;
        assert_eq!(watching.checkers[0].interval.as_secs(), interval);
        assert_eq!(watching.rules[0].holds_for.as_secs(), holds_for);
    }
}

proptest! {
    #[test]
    fn a_printed_rule_is_the_same_rule(label in "[a-zé0-9_.-]{1,8}", condition in conditions(), action in actions()) {
        let origin = Origin::Written;
        let rule = Rule { label, condition, action, holds_for: Duration::ZERO, origin };
        let found = read(&rule.to_string()).map_err(TestCaseError::fail)?;
        prop_assert_eq!(found.iter().map(as_rule).collect::<Vec<_>>(), [rule]);
    }

    #[test]
    fn no_text_panics(text in any::<String>(), rules in like_rules()) {
        let _ = read(&text);
        let _ = read(&rules);
    }
}
