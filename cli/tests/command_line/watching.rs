//! Resources and rules, and what scripts of a module say.

use super::daemon::FakeDaemon;
use super::{in_script, json_of, skcli, stderr, stdout};

#[test]
fn one_value_is_a_word_and_an_exit_code() {
    let daemon = FakeDaemon::start();
    for (command, code, text) in [
        ("module get -m pg -r tcp.http", 0, "up\n"),
        ("module get -m pg -r custom.x", 1, "down\n"),
        ("module get -m pg -r custom.y", 2, ""),
        ("module get -m pg -r tcp.http --server s2", 2, ""),
        ("module get -m pg -r tcp.http --server s3", 1, "unknown\n"),
        ("module get -r tcp.http", 2, ""),
    ] {
        let output = skcli(daemon.root(), command);
        let found = (output.status.code().unwrap(), stdout(&output));
        assert_eq!(found, (code, text.to_owned()), "{command}");
    }
    let output = in_script(daemon.root(), "module get -r tcp.http");
    assert_eq!(stdout(&output), "up\n", "{}", stderr(&output));
    let output = skcli(daemon.root(), "module get -m pg -r custom.x --json");
    assert_eq!(json_of(&output)["value"], "down");
}

#[test]
fn resources_and_rules_of_one_module_or_of_all() {
    let daemon = FakeDaemon::start();
    let text = |arguments| stdout(&skcli(daemon.root(), arguments));
    assert!(text("module resources pg").starts_with("SERVER  RESOURCE  VALUE"));
    assert!(text("module resources").starts_with("module pg\nSERVER"));
    assert!(text("module resources --history").ends_with("no resource of module pg has changed\n"));
    assert!(text("module rules -m pg").contains("c_x"));
    let all = json_of(&skcli(daemon.root(), "module rules --json"));
    assert_eq!(all["modules"][0]["servers"][0]["rules"][0]["label"], "c_x");
    let one = json_of(&in_script(daemon.root(), "module resources --json"));
    assert_eq!(one["module"], "pg");
}

#[test]
fn scripts_set_resources_and_write_notes_without_naming_their_module() {
    let daemon = FakeDaemon::start();
    for (command, answer) in [
        (
            "module set -r custom.x -v down -i probe --detail slow",
            "custom.x of pg is down (slow) by probe, dry run false\n",
        ),
        (
            "module set -m web -r custom.x -v up --dry-run",
            "custom.x of web is up () by ann, dry run true\nnothing was done\n",
        ),
        (
            "module checkers off",
            "checkers of pg: false by ann, dry run false\n",
        ),
        (
            "module checkers on -m web --dry-run",
            "checkers of web: true by ann, dry run true\nnothing was done\n",
        ),
        ("module note it works", "info of pg: it works\n"),
        (
            "module note -m web --level error -- -1 is odd",
            "error of web: -1 is odd\n",
        ),
    ] {
        let output = in_script(daemon.root(), command);
        assert_eq!(stdout(&output), answer, "{}", stderr(&output));
    }
    for wrong in [
        "module set -r custom.x -v up",
        "module note hello",
        "module checkers -m pg",
        "module checkers maybe -m pg",
        "module set -m pg -r custom.x -v init",
        "module set -m pg -r x -v up",
        "module note -m pg",
        "module note -m pg --level loud hello",
    ] {
        let output = skcli(daemon.root(), wrong);
        assert_eq!(output.status.code(), Some(2), "{wrong}");
    }
    let output = skcli(daemon.root(), "module note hello");
    assert_eq!(
        stderr(&output),
        "error: the module name is missing: pass NAME or -m NAME, or set SK_MODULE in a script\n  next: skcli module list\n"
    );
}
