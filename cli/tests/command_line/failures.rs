//! Exit codes and texts of the ways to fail.

use super::daemon::FakeDaemon;
use super::{json_of, skcli, stderr, stdout};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

#[test]
fn without_a_daemon_it_says_how_to_start_one() {
    let root = tempfile::tempdir().unwrap();
    let socket = root.path().join("run/sidekick/control.sock");
    let output = skcli(root.path(), "cluster state");
    assert_eq!(output.status.code(), Some(3));
    let expected = format!(
        "error: the daemon cannot be reached at {}\n  why:  the daemon is not running\n  next: sknode --root {}\n",
        socket.display(),
        root.path().display()
    );
    assert_eq!(stderr(&output), expected);
    let output = skcli(root.path(), "--json module list");
    assert_eq!(output.status.code(), Some(3));
    let error = &json_of(&output)["error"];
    assert_eq!(error["why"], "the daemon is not running");
    assert_eq!(error["exit_code"], 3);
    let output = skcli(root.path(), "--socket /nowhere/x.sock module list");
    assert!(stderr(&output).contains("next: sknode\n"));
}

#[test]
fn the_way_to_a_console_leads_through_the_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let proxy = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let head: Vec<String> = BufReader::new(&stream)
            .lines()
            .map(Result::unwrap)
            .take_while(|line| !line.is_empty())
            .collect();
        let refusal = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(refusal).unwrap();
        head
    });
    let output = Command::new(env!("CARGO_BIN_EXE_skcli"))
        .env_clear()
        .env("https_proxy", url)
        .env("SIDEKICK_TOKEN", "skt_any")
        .args(["--host", "s1.invalid", "--fingerprint"])
        .arg("0".repeat(64))
        .args(["cluster", "state"])
        .output()
        .unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(3), "{text}");
    assert!(
        text.contains("the proxy failed: it responds with 403"),
        "{text}"
    );
    assert_eq!(proxy.join().unwrap()[0], "CONNECT s1.invalid:9454 HTTP/1.1");
}

#[test]
fn usage_errors_exit_with_2() {
    let root = tempfile::tempdir().unwrap();
    for command in [
        "frobnicate",
        "module strat pg",
        "module start",
        "module start pg -m pg",
        "module start PG",
        "module start ../x",
        "module start pg --all --server s1",
        "module start pg --wait soon",
        "cluster init demo",
        "cluster init demo --server s1 --address 10.0.0.5/24",
        "cluster init demo --server s1 --address a:0",
        "cluster join 10.0.0.256 T --server s2 --address a:1",
    ] {
        let output = skcli(root.path(), command);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{command}: {text}");
        assert_eq!(stdout(&output), "", "{command}");
    }
    let text = stderr(&skcli(root.path(), "module strat pg"));
    assert!(text.contains("start"), "the nearest verb is named: {text}");
}

#[test]
fn refusals_say_what_why_and_next() {
    let daemon = FakeDaemon::start();
    let output = skcli(daemon.root(), "module swap nosuch");
    assert_eq!(output.status.code(), Some(4));
    assert_eq!(
        stderr(&output),
        "error: nothing was swapped\n  why:  there is no module nosuch\n  next: skcli module list\n"
    );
    let output = skcli(daemon.root(), "--json module swap nosuch");
    assert_eq!(output.status.code(), Some(4));
    let expected = json!({ "error": {
        "what": "nothing was swapped", "why": "there is no module nosuch", "next_command": "skcli module list",
        "exit_code": 4, "line": null, "column": null,
    }});
    assert_eq!(json_of(&output), expected);
}

#[test]
fn other_answers_without_a_reply_have_their_own_exit_codes() {
    let daemon = FakeDaemon::start();
    let unknown = skcli(daemon.root(), "module restart nosuch");
    assert_eq!(unknown.status.code(), Some(5), "it may still be done");
    assert_eq!(stderr(&unknown), "error: no leader\n");
    let broken = skcli(daemon.root(), "module uninstall nosuch");
    assert_eq!(broken.status.code(), Some(1), "a fault of the daemon");
}
