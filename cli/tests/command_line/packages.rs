//! The verbs of `skcli module` that read or write packages.

use super::daemon::FakeDaemon;
use super::{json_of, skcli, stderr, stdout};
use serde_json::json;
use std::path::Path;

const GOOD: &str = r#"<safe>
<service mode="mirror">
<rfs packetsize="1"><replicated dir="/srv/a"/></rfs><user/></service></safe>"#;

/// Makes the directory of a module, and returns its path.
fn module_directory(place: &Path, configuration: &str) -> String {
    let directory = place.join("pg");
    std::fs::create_dir_all(directory.join("conf")).unwrap();
    std::fs::create_dir_all(directory.join("bin")).unwrap();
    std::fs::write(directory.join("conf/userconfig.xml"), configuration).unwrap();
    for script in ["start_prim", "stop_prim"] {
        std::fs::write(directory.join("bin").join(script), "#!/bin/sh\n").unwrap();
    }
    directory.display().to_string()
}

#[test]
fn a_directory_is_checked_packed_and_installed() {
    let (daemon, place) = (FakeDaemon::start(), tempfile::tempdir().unwrap());
    let directory = module_directory(place.path(), GOOD);
    let install = format!("module install {directory} --servers s1,s2");
    let output = skcli(daemon.root(), &install);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let text = stdout(&output);
    assert!(
        text.starts_with("module pg is installed\npackage "),
        "{text}"
    );
    assert!(text.contains("notice: for s1 s2 by ann\n"), "{text}");
    assert!(text.contains("next: skcli module promote pg "), "{text}");

    let safe = place.path().join("other.safe").display().to_string();
    let pack = format!("--json module pack {directory} -o {safe}");
    let packed = json_of(&skcli(daemon.root(), &pack));
    let install = format!("--json module install {safe} -m db --dry-run");
    let installed = json_of(&skcli(daemon.root(), &install));
    assert_eq!(
        installed["package_hash"], packed["package_hash"],
        "the daemon receives the bytes that were packed"
    );
    assert_eq!(installed["module"], "db");
    assert_eq!(installed["dry_run"], true);
}

#[test]
fn a_dry_run_of_pack_names_the_file_that_it_would_replace() {
    let place = tempfile::tempdir().unwrap();
    let directory = module_directory(place.path(), GOOD);
    let safe = place.path().join("pg.safe").display().to_string();
    let pack = format!("module pack {directory} -o {safe}");
    let try_it = || stdout(&skcli(place.path(), &format!("{pack} --dry-run")));
    let plan = try_it();
    assert!(
        plan.starts_with(&format!("would be: {safe} with ")),
        "{plan}"
    );
    assert!(
        plan.ends_with("risk: none seen\nnothing was done\n"),
        "{plan}"
    );
    assert_eq!(skcli(place.path(), &pack).status.code(), Some(0));
    let plan = try_it();
    assert!(plan.contains(&format!("risk: {safe} exists")), "{plan}");
}

/// Goal: an operator edits the configuration in force, and goes back, with the commands that the help and the output name.
#[test]
fn a_configuration_is_shown_exported_changed_and_restored() {
    let daemon = FakeDaemon::start();
    let ask = |arguments: &str| {
        let output = skcli(daemon.root(), &format!("module config {arguments}"));
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        stdout(&output)
    };
    let shown = ask("pg");
    assert!(
        shown.starts_with("module pg, version v2 since 2025-11-30"),
        "{shown}"
    );
    assert!(shown.contains("conf/userconfig.xml:\n<safe>"), "{shown}");
    assert!(shown.contains("\nbin/start_prim, 10 B\n"), "{shown}");
    let versions = ask("-m pg --history");
    assert!(versions.contains("active"), "{versions}");
    assert!(versions.contains("bob"), "{versions}");
    let edited = daemon.root().join("edited").display().to_string();
    let exported = ask(&format!("pg --export {edited}"));
    assert!(exported.ends_with(&format!("skcli module config pg {edited}\n")));
    let changed = "configure pg with a package or 0 by ann, dry run false\n";
    assert_eq!(ask(&format!("pg {edited}")), changed);
    assert_eq!(ask(&format!("-m pg {edited}")), changed);
    for version in ["12", "v1"] {
        assert_eq!(
            ask(&format!("pg --restore {version} --dry-run")),
            "configure pg with nothing or 12 by ann, dry run true\nnothing was done\n"
        );
    }
}

#[test]
fn contradictions_of_config_exit_with_2() {
    let daemon = FakeDaemon::start();
    for wrong in [
        "",
        "PG",
        "pg --dry-run",
        "-m pg DIRECTORY DIRECTORY",
        "pg DIRECTORY --restore 12",
        "pg DIRECTORY --history",
        "pg --restore 0",
        "pg --restore v0",
        "pg --restore v12",
    ] {
        let output = skcli(daemon.root(), &format!("module config {wrong}"));
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{wrong}: {text}");
    }
}

#[test]
fn bad_configurations_are_found_before_anything_is_sent() {
    // No daemon runs here, so any call would fail with exit code 3.
    let (root, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let directory = module_directory(
        place.path(),
        "<safe>\n <service mode=\"mirror\"><vipp/>\n<rfs async=\"sync\"><replicated dir=\"/srv/a\"/></rfs></service></safe>",
    );
    let file = format!("{directory}/conf/userconfig.xml");
    let expected = format!(
        "error: {file}:2:25: unknown element <vipp> within <service>; allowed: heart, farm, vip, rfs, user, vhost, errd, check, failover, systemd, match, guest, compose, system; did \
         you mean \"vip\"?\nerror: {file}:3:6: async=\"sync\" of <rfs>; allowed: none, second, semisync\n  next: skcli module check {file}\n"
    );
    for command in [
        format!("module install {directory}"),
        format!("module check {directory}"),
        format!("module check {file}"),
        format!("module pack {directory}"),
    ] {
        let output = skcli(root.path(), &command);
        assert_eq!(output.status.code(), Some(2), "{command}");
        assert_eq!(stderr(&output), expected, "{command}");
    }
    let output = skcli(root.path(), &format!("--json module check {file}"));
    assert_eq!(json_of(&output)["error"]["line"], 2);
    assert_eq!(json_of(&output)["error"]["column"], 25);
    let errors = &json_of(&output)["error"]["errors"];
    assert_eq!(errors[0]["nearest"], "vip");
    assert_eq!(
        (&errors[1]["line"], &errors[1]["column"]),
        (&json!(3), &json!(6))
    );
    assert_eq!(errors[1]["allowed"], json!(["none", "second", "semisync"]));
    let output = skcli(root.path(), "module check /nowhere/x.safe");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        stderr(&output),
        "error: cannot read /nowhere/x.safe: No such file or directory (os error 2)\n"
    );
}

#[test]
fn a_good_configuration_is_explained() {
    let (root, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let directory = module_directory(place.path(), GOOD);
    let output = skcli(root.path(), &format!("module check {directory}"));
    let expected = format!(
        "{directory} is valid\n  mode         mirror\n  replicated   /srv/a\n  \
         acknowledges when it is on the disks of both servers (async=\"none\")\n  scripts      start_prim stop_prim\n  \
         timeouts     start 300 s, stop 300 s, forced stop 300 s\n\
         notice: {directory}/conf/userconfig.xml:3:6: packetsize of <rfs> has no effect: sizes and parallelism are \
         chosen automatically\n"
    );
    assert_eq!(stdout(&output), expected, "{}", stderr(&output));
    let output = skcli(root.path(), &format!("--json module check {directory}"));
    let checked = json_of(&output);
    assert_eq!(checked["configuration"]["rfs"]["ack"], "disk");
    assert_eq!(
        checked["notices"][0]["at"],
        json!({ "line": 3, "column": 6 })
    );
    assert_eq!(checked["scripts"], json!(["start_prim", "stop_prim"]));
}

/// Goal: somebody who knows nothing comes to a module by typing what the answers say.
#[test]
fn a_new_module_asks_for_what_it_needs_and_replaces_nothing() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("it's new").display().to_string();
    let new = |words: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_skcli"));
        let begin = ["module", "new", "web", "-o", &directory];
        command.args(begin).args(words).output().unwrap()
    };
    let asked = new(&["--template", "service", "--unit", "my app"]);
    assert_eq!(asked.status.code(), Some(2));
    let asked = stderr(&asked);
    assert!(asked.contains("needs ADDRESS, the free address"), "{asked}");
    let command =
        "next: skcli module new web --template service --set 'UNIT=my app' ADDRESS=10.0.0.100 -o '";
    assert!(asked.contains(command), "{asked}");
    for (wrong, told) in [
        (&[][..], "--template is missing: one of "),
        (&["-t", "nothing"], "there is no template nothing"),
        (
            &["-t", "mirror", "--set", "PORT=1"],
            "has no parameter PORT; it has ADDRESS, DIR",
        ),
        (
            &["-t", "mirror", "--set", "address=10.0.0.5/24"],
            "the address alone, 10.0.0.5, without /24",
        ),
    ] {
        let output = new(wrong);
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        assert!(stderr(&output).contains(told), "{}", stderr(&output));
    }
    assert!(!Path::new(&directory).exists(), "a refusal writes nothing");

    let good = ["-t", "mirror", "--set", "ADDRESS=10.0.0.9"];
    let made = new(&good);
    assert_eq!(made.status.code(), Some(0), "{}", stderr(&made));
    assert!(stdout(&made).contains("next, on each server:  mkdir -p /srv/web\n"));
    let again = new(&good);
    assert_eq!(again.status.code(), Some(2));
    assert!(stderr(&again).contains("already exists, and was not changed"));
}
