use module::Configuration;

use super::*;

/// Goal: a role that is given away because of the application counts for `maxloop`, one that is given away because of the server does not.
#[test]
fn regression_what_only_a_primary_sees_counts() {
    let text = r#"<safe><service mode="mirror" defaultprim="alone" maxloop="3" loop_interval="24">
            <rfs><replicated dir="/data/app"/></rfs>
            <check>
              <tcp ident="db"><to addr="10.0.0.1" port="80"/></tcp>
              <ping ident="gateway"><to addr="10.0.0.1"/></ping>
            </check></service></safe>"#;
    let checkers = Configuration::parse(text).unwrap().0.watching.checkers;
    let counts = |class: &str, id: &str| {
        let (class, id) = (class.to_owned(), id.to_owned());
        let reason = Reason {
            label: "lost".to_owned(),
            text: String::new(),
            resources: vec![ResourceName { class, id }],
        };
        is_of_primary(&reason, &checkers)
    };
    assert!(counts("tcp", "db") && !counts("ping", "gateway"));
}

/// Goal: while an operator mends something, people see what the rules think of it, and nothing follows.
#[test]
fn rules_that_are_off_are_shown_and_have_no_consequence() {
    let reason = Reason {
        label: "gate".to_owned(),
        text: "custom.gate is down".to_owned(),
        resources: Vec::new(),
    };
    let rule = |acts_at| RuleState {
        label: "gate".to_owned(),
        text: "if (custom.gate == down) then wait();".to_owned(),
        holds_since: Some(Duration::from_secs(1)),
        acts_at,
    };
    let verdict = Verdict {
        waits: Some(reason.clone()),
        is_deciding: true,
        action: Some((Action::StopStart, reason)),
        look_again_at: Some(Duration::from_secs(2)),
        rules: vec![rule(Some(Duration::from_secs(2)))],
    };
    let expected = Verdict {
        rules: vec![rule(None)],
        ..Verdict::default()
    };
    assert_eq!(without_consequences(verdict, &[], &States::new()), expected);
}
