//! The verbs of `skcli cluster`.

use super::daemon::FakeDaemon;
use super::{json_of, skcli, stderr, stdout};
use serde_json::{Value, json};

#[test]
fn a_cluster_is_planned_and_made() {
    let daemon = FakeDaemon::start();
    let init = "cluster init demo --server s1 --address 10.0.0.1:9453 --address [fd00::1]:9453";
    let output = skcli(daemon.root(), init);
    assert_eq!(
        stdout(&output),
        "cluster demo created; this server is s1 (id 1)\n\
         fingerprint of its certificate authority: 10.0.0.1:9453 [fd00::1]:9453 lease 0\n\
         next: skcli cluster token    # once for each server that will join\n"
    );
    let output = skcli(daemon.root(), &format!("{init} --lease fast --dry-run"));
    assert_eq!(stdout(&output), "init demo dry true\nnothing was done\n");
    let output = skcli(daemon.root(), "cluster state --json");
    assert_eq!(json_of(&output)["members"][0]["name"], "s1");
}

#[test]
fn an_upgrade_is_followed_until_it_ends() {
    let daemon = FakeDaemon::start();
    let output = skcli(daemon.root(), "cluster upgrade --back");
    assert_eq!(stdout(&output), "back true settle 30\nstopped\n");
    assert!(stderr(&output).contains("s2 is down"));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_server_joins_with_a_token() {
    let daemon = FakeDaemon::start();
    let output = skcli(daemon.root(), "cluster token --dry-run");
    assert_eq!(
        stdout(&output),
        "would be: a single-use token, valid until 1970-01-01 00:16:40.000Z\ntoken dry true\nnothing was done\n"
    );
    let output = skcli(daemon.root(), "--json cluster token --witness --valid 5m");
    assert_eq!(
        json_of(&output),
        json!({ "token": "witness 300 ann", "expires_at_unix_s": 1000 })
    );
    for (option, token) in [
        ("--restricted", "witness 900 ann"),
        ("--trusted", "trusted 900 ann"),
    ] {
        let output = skcli(
            daemon.root(),
            &format!("--json cluster token --witness {option}"),
        );
        assert_eq!(json_of(&output)["token"], token);
    }
    let join = "cluster join 10.0.0.1:9453 T --server s2 --address 10.0.0.2:9453";
    let output = skcli(daemon.root(), join);
    assert_eq!(
        stdout(&output),
        "this server is s2 (id 2) of cluster demo\nnext: skcli cluster status\n"
    );
    let output = skcli(daemon.root(), &format!("{join} --dry-run --json"));
    assert_eq!(
        json_of(&output),
        json!({ "dry_run": true, "lines": ["join 10.0.0.1:9453 dry true"] })
    );
}

#[test]
fn changes_that_cannot_be_undone_need_a_yes() {
    let daemon = FakeDaemon::start();
    let plan = skcli(daemon.root(), "cluster remove s2 --dry-run");
    assert_eq!(
        stdout(&plan),
        "remove s2 loss false dry true by ann\nnothing was done\n"
    );
    // Standard input is no terminal here, so skcli cannot ask.
    let refused = skcli(daemon.root(), "cluster remove s2");
    assert_eq!(refused.status.code(), Some(2));
    let text = stderr(&refused);
    assert!(
        text.contains("remove s2 loss false dry true") && text.contains("--yes"),
        "{text}"
    );
    let done = skcli(daemon.root(), "cluster remove s2 --accept-loss --yes");
    assert_eq!(stdout(&done), "remove s2 loss true dry false by ann\n");
    let left = skcli(daemon.root(), "cluster leave --alone -y --json");
    assert_eq!(
        json_of(&left),
        json!({ "dry_run": false, "lines": ["leave alone true dry false by ann"] })
    );
}

#[test]
fn a_member_gets_another_name_address_or_certificate() {
    let daemon = FakeDaemon::start();
    let nothing = skcli(daemon.root(), "cluster set s2");
    assert_eq!(nothing.status.code(), Some(2), "neither name nor address");
    let set = "cluster set s2 --name s3 --address 10.0.0.3:9453";
    assert_eq!(
        stdout(&skcli(daemon.root(), set)),
        "set s2 name s3 at 10.0.0.3:9453 dry false\n"
    );
    let renew = skcli(daemon.root(), "cluster renew --dry-run");
    assert_eq!(stdout(&renew), "renew dry true\nnothing was done\n");
}

#[test]
fn events_are_one_json_document_per_line() {
    let daemon = FakeDaemon::start();
    let output = skcli(daemon.root(), "--json cluster events -n 2 -m pg");
    assert_eq!(output.status.code(), Some(0));
    let text = stdout(&output);
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[1]["text"], "event 1 of pg");
    assert_eq!(lines[1]["cause"], Value::Null);
}

#[test]
fn the_plan_tells_a_shortage_from_what_is_not_known() {
    let daemon = FakeDaemon::start();
    let output = skcli(daemon.root(), "cluster plan");
    assert_eq!(
        stdout(&output).rsplit("\n\n").next().unwrap(),
        "after the loss of s1\n\
         SERVER  MEMORY   PROCESSORS  DISK  MODULES\n\
         s2      unknown  2.5 of 2.0        db\n\
         WARN s2 has too little processor time\n"
    );
    let plan = json_of(&skcli(daemon.root(), "cluster plan --json"));
    let spare = &plan["losses"][0]["servers"][0];
    assert_eq!(
        spare["millicores"],
        json!({ "needed": 2500, "capacity": 2000, "suffices": false })
    );
    assert_eq!(
        spare["memory_bytes"],
        json!({ "needed": null, "capacity": null, "suffices": null })
    );
}
