//! The reader, held against the schema, the examples, and files as people save them.

use super::{Description, parse};
use crate::verbs::apply::wish;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

const YAML: &str = include_str!("../../../../../docs/examples/cluster.yaml");
const TOML: &str = include_str!("../../../../../docs/examples/cluster.toml");
const CLOUD_INIT: &str = include_str!("../../../../../docs/examples/cloud-init.yaml");
const SITE: &str = include_str!("../../../../../docs/examples/site.yaml");
const SCHEMA: &str = include_str!("../../../../../docs/cluster.schema.json");

fn example() -> Description {
    parse(YAML.as_bytes(), false).unwrap()
}

#[test]
fn the_examples_describe_one_cluster_and_type_commands_that_exist() {
    use clap::Parser as _;
    assert_eq!(parse(TOML.as_bytes(), true).unwrap(), example());
    let wishes = wish::all_of(&example(), Path::new("cluster.yaml")).unwrap();
    assert_eq!(wishes[0].units, ["postgresql"]);
    let cloud: Value = serde_norway::from_str(CLOUD_INIT).unwrap();
    let written = cloud["write_files"][0]["content"].as_str().unwrap();
    let in_cloud = parse(written.as_bytes(), false).unwrap();
    assert_eq!(
        wish::all_of(&in_cloud, Path::new("cluster.yaml")).unwrap()[0].units,
        ["postgresql"]
    );
    let command = cloud["runcmd"].as_array().unwrap().last().unwrap();
    let args = crate::args::Args::try_parse_from(command.as_str().unwrap().split(' ')).unwrap();
    assert!(matches!(args.verb, crate::args::Verb::Apply(_)));
}

#[test]
fn files_as_people_save_them_say_the_same() {
    for (text, is_toml) in [(YAML, false), (TOML, true)] {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [windows.as_bytes(), &wide, text.trim_end().as_bytes()] {
            assert_eq!(parse(bytes, is_toml).unwrap(), example());
        }
    }
}

#[test]
fn a_mistake_has_its_line_and_its_cause() {
    let cases = [
        (YAML, "  store", "\tstore", "has a tab"),
        (
            YAML,
            "tiebreaker:",
            "TieBreaker:",
            "unknown field `TieBreaker`",
        ),
        (YAML, "name: s2", "name: S2", "a lowercase letter"),
        (
            YAML,
            "store: /mnt/nas",
            "router: 10.0.1.9",
            "accept_split_brain",
        ),
        (SITE, "role: operator", "role: boss", "not a role"),
        (SITE, "kind: mail", "kind: post", "not a kind"),
        (TOML, "template =", "Template =", "unknown field `Template`"),
        (TOML, "\"db\"", "\"my.db\"", "a lowercase letter"),
    ];
    for (text, good, bad, cause) in cases {
        let line = text.lines().position(|line| line.contains(good)).unwrap() + 1;
        let (at, why) = parse(text.replace(good, bad).as_bytes(), text == TOML).unwrap_err();
        assert!(
            at == Some(line) && why.contains(cause),
            "{bad}: {at:?} {why}"
        );
    }
}

/// Method: the reader lists its keys when it meets an unknown one, and fails without a key that it needs.
#[test]
fn the_schema_has_the_keys_of_the_reader() {
    let schema: Value = serde_json::from_str(SCHEMA).unwrap();
    let machine = json!({"name": "s1", "address": ["a", "b"], "restricted": true});
    let all = json!({
        "cluster": "c", "lease": "wide", "servers": [machine], "witness": machine,
        "tiebreaker": {"store": "s", "endpoint": "e", "region": "r", "secret_file": "f", "switch": "a",
            "options": {"s1": "f"}, "router": "r", "accept_split_brain": true},
        "modules": [{"name": "m", "template": "t", "set": {"A": 1, "B": "b"}, "package": "p", "servers": ["s1"], "start": false, "drill": "d",
            "protect": {"units": ["u"], "vm": "v", "whole_server": true, "compose": ["c"], "address": "a", "farm": true, "directories": ["d"], "files": ["f"], "local": ["l"], "without": ["w"],
                "no_data": true, "logins": true, "host_name": false, "test": "t", "expect": "e"},
            "backup": {"schedule": "s", "command": ["c"], "timeout_s": 1, "pause_replication": true}}],
        "users": [{"name": "u", "role": "r", "modules": ["m"], "password_file": "p"}],
        "channels": [{"name": "c", "kind": "k", "to": "t", "to_file": "t", "least": "l", "language": "l", "modules": ["m"], "format": "f", "server": "s", "security": "s",
            "from": "f", "user": "u", "secret_file": "s", "ca_pem": "c", "oauth": "o", "tenant": "t", "client_id": "c", "refresh_token_file": "r", "token_url": "t"}],
    });
    let read = |value: Value| serde_json::from_value::<Description>(value);
    assert_eq!(json!(read(all.clone()).unwrap()), all);
    for (place, rule) in [
        ("", ""),
        ("/servers/0", "/$defs/machine"),
        ("/witness", "/$defs/machine"),
        ("/tiebreaker", "/properties/tiebreaker"),
        ("/modules/0", "/properties/modules/items"),
        (
            "/modules/0/protect",
            "/properties/modules/items/properties/protect",
        ),
        (
            "/modules/0/backup",
            "/properties/modules/items/properties/backup",
        ),
        ("/users/0", "/properties/users/items"),
        ("/channels/0", "/properties/channels/items"),
    ] {
        let rule = schema.pointer(rule).unwrap();
        let keys = rule["properties"].as_object().unwrap().keys();
        let keys: BTreeSet<&str> = keys.map(String::as_str).collect();
        let mut more = all.clone();
        more.pointer_mut(place).unwrap()["zzz"] = json!(1);
        let refusal = read(more).unwrap_err().to_string();
        let known: BTreeSet<&str> = refusal.split('`').skip(3).step_by(2).collect();
        assert_eq!(known, keys, "{place}");
        assert_eq!(rule["additionalProperties"], false);
        for key in keys {
            let mut less = all.clone();
            let object = less.pointer_mut(place).unwrap().as_object_mut().unwrap();
            object.remove(key).unwrap();
            let is_required = rule["required"].as_array().unwrap().contains(&json!(key));
            assert_eq!(read(less).is_err(), is_required, "{place}/{key}");
        }
    }
    for lease in schema["properties"]["lease"]["enum"].as_array().unwrap() {
        serde_json::from_value::<super::Lease>(lease.clone()).unwrap();
    }
}

#[test]
fn regression_deep_nesting_is_refused_before_it_is_parsed() {
    for level in ["[", "{a: ", "[\"]\",", "[\"\\\"]\",", "['a'']',", "[ # ]\n"] {
        let text = format!("cluster: {}", level.repeat(1000));
        let (_, why) = parse(text.as_bytes(), false).unwrap_err();
        assert!(why.contains("nested more than"), "{level}: {why}");
    }
    let wide = "- {name: \"a\", address: ['[fd00::1]:9453']} # it's [fine]\n".repeat(1000);
    assert_eq!(super::limits::too_deep(&wide), None);
}

#[test]
fn regression_a_setting_or_an_address_that_is_given_twice_is_refused() {
    let with = |modules: &str| {
        let text = format!(
            "{{cluster: c, servers: [{{name: a, address: a}}, {{name: b, address: b}}], modules: [{modules}]}}"
        );
        parse(text.as_bytes(), false)
    };
    let (_, why) = with("{name: m, template: mirror, set: {DIR: /a, dir: /b}}").unwrap_err();
    assert!(why.contains("dir is set twice"), "{why}");
    let two = ["m", "n"]
        .map(|name| format!("{{name: {name}, template: redis, set: {{ADDRESS: 10.0.0.9}}}}"));
    let refused = wish::all_of(&with(&two.join(",")).unwrap(), Path::new("c.yaml")).unwrap_err();
    assert!(refused.to_string().contains("both use 10.0.0.9"));
}

#[test]
fn a_site_with_a_mistake_in_a_module_is_refused() {
    parse(SITE.as_bytes(), false).unwrap();
    for (good, bad, cause) in [
        ("0 3 * * 0", "weekly", "not a cron expression"),
        (
            "address: 10.0.1.100",
            "address: shop",
            "needs units or compose with an IP address",
        ),
        ("vm: erp", "vm: erp, farm: true", "or else only vm"),
        ("servers: [s2, s1]", "servers: [s2]", "exactly two servers"),
        (
            "address: 10.0.1.2}",
            "address: 10.0.1.2, restricted: true}",
            "only to the witness",
        ),
    ] {
        let (_, why) = parse(SITE.replace(good, bad).as_bytes(), false).unwrap_err();
        assert!(why.contains(cause), "{bad}: {why}");
    }
}
