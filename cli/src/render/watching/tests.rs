use super::{each, history, resources, resources_json, rules, rules_json};
use api::v1::{
    ModuleState, ModuleStateReply, ResourceChange, ResourceReply, RuleReply, ServerModuleReply,
};

/// 2026-03-01 11:59:59.250Z.
const NOON: u64 = 1_772_366_399_250;

fn resource(name: &str, value: &str, detail: &str) -> ResourceReply {
    let change = |at_unix_ms, value: &str| ResourceChange {
        at_unix_ms,
        value: value.into(),
        by: "checker".into(),
    };
    ResourceReply {
        name: name.into(),
        value: value.into(),
        since_unix_ms: NOON,
        looked_at_unix_ms: 0,
        detail: detail.into(),
        by: String::new(),
        history: vec![change(NOON - 5000, "init"), change(NOON, value)],
    }
}

fn reply() -> ModuleStateReply {
    let rule = |label: &str, text: &str, holds: u64, acts: u64| RuleReply {
        label: label.into(),
        text: text.into(),
        holds_since_unix_ms: holds,
        acts_at_unix_ms: acts,
        waits: false,
    };
    let first = ServerModuleReply {
        server: "s1".into(),
        state: ModuleState::Prim.into(),
        resources: vec![
            resource("tcp.http", "down", "refused"),
            resource("custom.x", "up", ""),
        ],
        rules: vec![
            rule(
                "t_http",
                "if (tcp.http == down) then restart();",
                NOON,
                NOON + 15_000,
            ),
            rule("c_x", "if (custom.x == down) then wait();", 0, 0),
        ],
        ..ServerModuleReply::default()
    };
    let second = ServerModuleReply {
        server: "s2".into(),
        state: ModuleState::Unknown.into(),
        detail: "unreachable".into(),
        ..ServerModuleReply::default()
    };
    ModuleStateReply {
        module: "pg".into(),
        servers: vec![first, second],
        ..ModuleStateReply::default()
    }
}

#[test]
fn resources_and_their_history() {
    let expected = "\
SERVER  RESOURCE  VALUE    SINCE                     DETAIL
s1      tcp.http  DOWN     2026-03-01 11:59:59.250Z  refused
s1      custom.x  up       2026-03-01 11:59:59.250Z
s2      all       UNKNOWN                            unreachable
";
    assert_eq!(resources(&reply()), expected);
    let expected = "\
AT                        SERVER  RESOURCE  VALUE  BY
2026-03-01 11:59:54.250Z  s1      tcp.http  init   checker
2026-03-01 11:59:54.250Z  s1      custom.x  init   checker
2026-03-01 11:59:59.250Z  s1      tcp.http  DOWN   checker
2026-03-01 11:59:59.250Z  s1      custom.x  up     checker
";
    assert_eq!(history(&reply()), expected);
}

#[test]
fn rules_say_whether_they_hold_and_when_they_act() {
    let expected = "\
SERVER  RULE    HOLDS SINCE               ACTS AT                   TEXT
s1      t_http  2026-03-01 11:59:59.250Z  2026-03-01 12:00:14.250Z  if (tcp.http == down) then restart();
s1      c_x     does not hold                                       if (custom.x == down) then wait();
";
    assert_eq!(rules(&reply()), expected);
}

#[test]
fn modules_without_any_say_so() {
    let none = ModuleStateReply {
        module: "pg".into(),
        ..ModuleStateReply::default()
    };
    assert_eq!(resources(&none), "nothing is watched for module pg\n");
    assert_eq!(history(&none), "no resource of module pg has changed\n");
    assert_eq!(rules(&none), "no failover rule is active for module pg\n");
    assert_eq!(
        each(&[none.clone(), none], rules),
        "module pg\nno failover rule is active for module pg\n\n\
         module pg\nno failover rule is active for module pg\n"
    );
}

#[test]
fn json_names_are_stable() {
    let names = |value: &serde_json::Value| {
        let map = value.as_object().unwrap();
        map.keys().cloned().collect::<Vec<_>>().join(" ")
    };
    let resources = resources_json(&reply());
    assert_eq!(names(&resources), "module servers");
    let server = &resources["servers"][0];
    assert_eq!(names(server), "resources server");
    let resource = &server["resources"][0];
    assert_eq!(
        names(resource),
        "by detail history looked_at_unix_ms name since_unix_ms value"
    );
    assert_eq!(names(&resource["history"][0]), "at_unix_ms by value");
    assert_eq!(resource["value"], "down");
    assert_eq!(resource["looked_at_unix_ms"], serde_json::Value::Null);
    let rules = rules_json(&reply());
    assert_eq!(names(&rules), "module servers");
    let rule = &rules["servers"][0]["rules"][1];
    assert_eq!(
        names(rule),
        "acts_at_unix_ms holds_since_unix_ms label text"
    );
    assert_eq!(rule["acts_at_unix_ms"], serde_json::Value::Null);
}
