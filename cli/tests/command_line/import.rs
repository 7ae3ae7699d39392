//! `skcli cluster import`. The first server of the files is this machine, by the address that every machine has.

use super::daemon::FakeDaemon;
use super::{json_of, skcli, stderr, stdout};
use std::path::Path;

const HERE_FIRST: &str = r#"<cluster><lans pulse="100">
<lan name="a"><node name="N1" addr="127.0.0.1"/><node name="n2" addr="198.51.100.2"/></lan>
<lan name="b"><node name="N1" addr="fd00:51::1"/><node name="n2" addr="fd00:51::2"/></lan>
</lans></cluster>"#;

/// Writes a `cluster.xml`, and returns the command that reads it.
fn import(root: &Path, text: &str) -> String {
    let file = root.join("cluster.xml");
    std::fs::write(&file, text).unwrap();
    format!("cluster import {}", file.display())
}

const TOKEN: &str = "    skcli cluster token    # once for each server that joins\n";
const INIT: &str =
    "    skcli cluster init cluster --server n1 --address 127.0.0.1:9453,[fd00:51::1]:9453\n";
const OTHERS: &str = "on n2, with a token:
    skcli cluster join 127.0.0.1:9453 TOKEN --server n2 --address 198.51.100.2:9453,[fd00:51::2]:9453
then break ties with a store, a switch or a router (skcli cluster tiebreaker set --help), or
on another machine, with a token from skcli cluster token --witness:
    skcli cluster join 127.0.0.1:9453 TOKEN --server witness --address HOST:9453
";

#[test]
fn the_first_server_makes_the_cluster_and_says_what_to_type_elsewhere() {
    let daemon = FakeDaemon::without_cluster();
    let command = import(daemon.root(), HERE_FIRST);
    let made = stdout(&skcli(daemon.root(), &format!("{command} --name demo")));
    let done = "done: cluster demo created; this server is n1 (id 1); fingerprint of its certificate authority: 127.0.0.1:9453 [fd00:51::1]:9453 lease 0\n";
    let expected = format!("{done}on n1, this server:\n{TOKEN}{OTHERS}! ");
    assert!(made.starts_with(&expected), "{made}");
    assert!(
        made.contains("cluster.xml:1:16: pulse of <lans> has no effect"),
        "{made}"
    );
}

#[test]
fn a_member_and_a_dry_run_only_print() {
    let daemon = FakeDaemon::start();
    let command = import(daemon.root(), HERE_FIRST);
    let member = stdout(&skcli(daemon.root(), &command));
    let rest = format!("on n1, this server:\n{TOKEN}{OTHERS}! ");
    assert!(member.starts_with(&rest), "{member}");
    // Without a daemon.
    let typed = format!("on n1, this server:\n{INIT}{TOKEN}{OTHERS}! ");
    let place = tempfile::tempdir().unwrap();
    let tried = skcli(place.path(), &format!("{command} --dry-run"));
    let tried = stdout(&tried);
    assert!(tried.starts_with(&typed), "{tried}");
    assert!(
        tried.contains("\nwould be: ") && tried.ends_with("\nnothing was done\n"),
        "{tried}"
    );
}

#[test]
fn another_machine_needs_no_daemon() {
    let place = tempfile::tempdir().unwrap();
    let elsewhere = HERE_FIRST.replace("127.0.0.1", "198.51.100.1");
    let command = import(place.path(), &elsewhere);
    let lines = json_of(&skcli(place.path(), &format!("{command} --json")));
    assert_eq!(lines["lines"][0], "on n1:");
    let second = HERE_FIRST
        .replace("127.0.0.1", "198.51.100.1")
        .replace("198.51.100.2", "127.0.0.1");
    let printed = stdout(&skcli(place.path(), &import(place.path(), &second)));
    assert!(
        printed.contains("on n2, this server, with a token:\n"),
        "{printed}"
    );
}

#[test]
fn a_mistake_has_its_place() {
    let place = tempfile::tempdir().unwrap();
    let command = import(place.path(), &HERE_FIRST.replace("pulse", "pulze"));
    let output = skcli(place.path(), &command);
    assert_eq!(output.status.code(), Some(2));
    let text = stderr(&output);
    assert!(
        text.contains("next: skcli cluster import --dry-run /"),
        "{text}"
    );
    assert!(
        text.contains("cluster.xml:1:16: unknown attribute \"pulze\" of <lans>"),
        "{text}"
    );
}
