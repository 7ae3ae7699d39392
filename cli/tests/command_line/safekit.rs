//! The words of SafeKit, behind `skcli safekit` and under the name `safekit`.

use super::daemon::FakeDaemon;
use super::{in_script, skcli, stderr, stdout};
use std::process::Command;

#[test]
fn old_commands_run_as_new_ones() {
    let daemon = FakeDaemon::start();
    for (command, code, answer) in [
        (
            "safekit stop -i probe",
            0,
            "stop pg on () by script probe, wait 0, dry run false\n",
        ),
        (
            "safekit -H * start -m web",
            0,
            "start web on (*) by ann, wait 0, dry run false\n",
        ),
        (
            "safekit set -r custom.x -v up -i probe",
            0,
            "custom.x of pg is up () by probe, dry run false\n",
        ),
        (
            "safekit printw -5 degrees",
            0,
            "warning of pg: -5 degrees\n",
        ),
        ("safekit get -r custom.x", 1, "down\n"),
        ("safekit state -lq", 3, "PRIM\n"),
        ("module state -lq pg", 3, "PRIM\n"),
        ("safekit --dry-run stop", 0, "skcli module stop -m pg\n"),
        ("safekit errd enable mail", 0, "mail: enabled (proc.mail)\n"),
        (
            "safekit errd list",
            0,
            "batch: disabled (proc.batch)\nmail: disabled (proc.mail)\n",
        ),
        ("safekit errd disable", 2, ""),
        (
            "safekit checkloop",
            0,
            "failures within 1 h: 3; maxloop allows 3\n",
        ),
        (
            "safekit incloop -i mend",
            1,
            "failures within 1 h: 4; maxloop allows 3\n",
        ),
        (
            "safekit resetloop",
            0,
            "failures within 1 h: 0; maxloop allows 3\n",
        ),
        ("safekit stopstart", 2, ""),
        ("safekit boot on", 2, ""),
        ("safekit -p", 2, ""),
        ("safekit set -r custom.x -v unknown", 2, ""),
        ("safekit", 2, ""),
    ] {
        let output = in_script(daemon.root(), command);
        let found = (output.status.code().unwrap(), stdout(&output));
        let text = stderr(&output);
        assert_eq!(found, (code, answer.to_owned()), "{command}: {text}");
        assert_eq!(text.is_empty(), code != 2, "{command}: {text}");
    }
    let output = skcli(daemon.root(), "safekit restart");
    assert_eq!(output.status.code(), Some(2), "without a module");
}

/// The packages call `$SAFE/safekit`, a link to `skcli`.
#[test]
fn a_link_with_the_old_name_takes_the_old_words() {
    let daemon = FakeDaemon::start();
    let link = daemon.root().join("safekit");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_skcli"), &link).unwrap();
    let output = Command::new(&link)
        .env_clear()
        .env("SIDEKICK_ROOT", daemon.root())
        .env("SK_MODULE", "pg")
        .args(["printi", "the text of a script"])
        .output()
        .unwrap();
    assert_eq!(stdout(&output), "info of pg: the text of a script\n");
    assert_eq!(stderr(&output), "");
}
