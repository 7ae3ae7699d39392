//! `skcli cluster tiebreaker` and `skcli cluster takeover`.

use super::daemon::FakeDaemon;
use super::{json_of, skcli, stdout};
use serde_json::json;

#[test]
fn each_choice_reaches_the_daemon_and_no_mixture_does() {
    let daemon = FakeDaemon::start();
    let set = |words: &str| skcli(daemon.root(), &format!("cluster tiebreaker set {words}"));
    for (words, sent) in [
        (
            "s3://b/p --endpoint https://s3.test --region r --secret-file /key",
            "s3://b/p|https://s3.test|r|/key||{}||false dry false by ann\n",
        ),
        (
            "--switch fence_x --options s1=/a,s2=/b",
            "||||fence_x|{\"s1\": \"/a\", \"s2\": \"/b\"}||false dry false by ann\n",
        ),
        (
            "--router 10.0.0.254 --accept-split-brain --dry-run",
            "|||||{}|10.0.0.254|true dry true by ann\nnothing was done\n",
        ),
    ] {
        assert_eq!(stdout(&set(words)), sent);
    }
    for words in [
        "",
        "/mnt/nas --router 10.0.0.254",
        "/mnt/nas --accept-split-brain",
        "--router 10.0.0.254 --secret-file /key",
        "--switch fence_x",
        "--switch fence_x --options /a",
        "--switch fence_x --options s1=/a,s1=/b",
    ] {
        assert_eq!(set(words).status.code(), Some(2), "{words}");
    }
    let unset = skcli(daemon.root(), "cluster tiebreaker unset --dry-run");
    assert_eq!(stdout(&unset), "unset dry true\nnothing was done\n");
}

#[test]
fn a_failing_tiebreaker_fails_the_test_but_not_the_state() {
    let daemon = FakeDaemon::start();
    let run = |words: &str| skcli(daemon.root(), &format!("cluster tiebreaker {words}"));
    let test = run("test");
    assert_eq!(test.status.code(), Some(7));
    assert_eq!(
        stdout(&test),
        "tie-breaker router (10.0.0.254); s1 holds the third vote and decides alone\n\
         ready       NO: the loss of a server may stop the other\n\
         risk        both serve\n\n\
         SERVER  CHECK  DETAIL\n\
         s2      BAD    no answer\n"
    );
    assert_eq!(stdout(&run("test --dry-run")), "ping\nnothing was done\n");
    let state = run("state --json");
    assert_eq!(state.status.code(), Some(0));
    assert_eq!(
        json_of(&state),
        json!({
            "kind": "router", "name": "10.0.0.254", "holder": "s1", "is_ready": false, "risk": "both serve",
            "servers": [{ "server": "s2", "is_healthy": false, "is_ready": false, "detail": "no answer" }],
        })
    );
}

#[test]
fn a_takeover_needs_a_reason_but_its_plan_does_not() {
    let daemon = FakeDaemon::start();
    for verb in ["cluster takeover", "cluster tiebreaker seize"] {
        let run = |words: &str| skcli(daemon.root(), &format!("{verb} {words}"));
        assert_eq!(run("").status.code(), Some(2));
        assert_eq!(
            stdout(&run("--dry-run")),
            "seize \"\" dry true by ann\nnothing was done\n"
        );
        assert_eq!(
            stdout(&run("--reason fire")),
            "seize \"fire\" dry false by ann\n"
        );
    }
}

#[test]
fn the_second_server_is_told_the_five_choices() {
    let daemon = FakeDaemon::start();
    let join = "cluster join 10.0.0.1:9453 T --server second";
    let text = stdout(&skcli(daemon.root(), join));
    let choices = text
        .lines()
        .filter(|line| line.contains(": skcli cluster t"));
    let choices: Vec<_> = choices
        .filter_map(|it| it.split_whitespace().next())
        .collect();
    assert_eq!(choices, ["witness", "store", "switch", "router", "none"]);
    let answer = json_of(&skcli(daemon.root(), &format!("{join} --json")));
    assert_eq!(answer["lacks_tiebreaker"], true);
}
