use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use super::super::test_module::environment_in;
use super::*;

/// A server with a module whose scripts note what they do.
struct Server {
    folder: tempfile::TempDir,
    environment: ScriptEnvironment,
}

impl Server {
    fn new() -> Server {
        let folder = tempfile::tempdir().unwrap();
        let mut environment = environment_in(folder.path());
        environment.programs = folder.path().join("programs");
        for name in ["host", "me", "state", "script", "dev", "package"] {
            let value = format!("my {name}");
            environment.variables.insert(name.to_owned(), value);
        }
        let server = Server {
            folder,
            environment,
        };
        let note = server.note();
        server.program("programs/ip", &note);
        server.program("programs/arping", "");
        server.program("package/bin/start_prim", &note);
        server.program("package/bin/stop_prim", &note);
        let address = module::VirtualAddress {
            addr: "10.0.0.9".parse().unwrap(),
            interface: Some("eth0".to_owned()),
            resets_connections: false,
            announcements: None,
            routes: module::Routes::default(),
        };
        write_wrappers(&server.environment, Mode::Mirror, &[address], "s1").unwrap();
        server
    }

    fn note(&self) -> String {
        format!("echo \"$0 $*\" >>'{}/done'", self.folder.path().display())
    }

    fn program(&self, path: &str, text: &str) {
        let path = self.folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Runs a script while `skcli` says `state`; returns whether it succeeded, and what it did and said.
    fn run(&self, script: &str, state: &str) -> (bool, String) {
        self.program("programs/skcli", &format!("echo '{state}'"));
        let ran = Command::new(self.environment.module_state.join(script))
            .env("OF_THE_CALLER", "1")
            .output()
            .unwrap();
        let done = self.folder.path().join("done");
        let text = fs::read_to_string(&done).unwrap_or_default();
        let _ = fs::remove_file(done);
        let text = text.replace(&format!("{}/", self.folder.path().display()), "");
        let said = String::from_utf8_lossy(&ran.stderr).into_owned();
        (ran.status.success(), text + &said)
    }
}

/// The answer of `skcli module status --json`.
struct State {
    primary: &'static str,
    in_sync: &'static str,
    wanted: &'static str,
    copy: &'static str,
    age: u64,
}

const STOPPED: State = State {
    primary: "null",
    in_sync: "\"s1\"",
    wanted: "stopped",
    copy: "open",
    age: 90,
};

impl State {
    fn text(&self) -> String {
        let State {
            primary,
            in_sync,
            wanted,
            copy,
            age,
        } = self;
        let server = |name, copy| {
            format!(
                "{{\n \"copy\": \"{copy}\",\n \"server\": \"{name}\",\n \"wanted\": \"{wanted}\"\n }}"
            )
        };
        let servers = [server("s1", copy), server("s2", &"equal")].join(",\n");
        format!(
            "{{\n \"applied_age_ms\": {age},\n \"in_sync\": [\n {in_sync}\n ],\n \"primary\": {primary},\n \"servers\": [ {servers} ]\n}}"
        )
    }
}

/// Goal: the application runs without the module only where nothing is lost by it.
#[test]
#[ignore = "needs root"]
fn the_application_runs_without_a_module_that_is_stopped() {
    let server = Server::new();
    let refused = [
        (
            State {
                wanted: "started",
                ..STOPPED
            },
            "is not stopped",
        ),
        (
            State {
                primary: "\"s2\"",
                ..STOPPED
            },
            "is not known to be stopped",
        ),
        (
            State {
                in_sync: "\"s2\"",
                ..STOPPED
            },
            "lacks the last writes. These servers have them: \"s2\"",
        ),
        (
            State {
                in_sync: "\"s2\",\n \"s1\"",
                ..STOPPED
            },
            "skcli module promote shop --server s1 --wait 60",
        ),
        (
            State {
                age: 12_000,
                ..STOPPED
            },
            "no contact with a quorum",
        ),
        (
            State {
                age: u64::MAX,
                ..STOPPED
            },
            "no contact with a quorum",
        ),
        (
            State {
                copy: "missing",
                ..STOPPED
            },
            "Is its disk mounted?",
        ),
    ];
    let refused = refused.map(|(state, why)| (state.text(), why));
    for (state, why) in refused
        .into_iter()
        .chain([(String::new(), "is not known to be stopped")])
    {
        let (is_done, what) = server.run("start_wrapper.sh", &state);
        assert!(!is_done && what.contains(why), "{what}");
        assert!(what.ends_with("Nothing was done.\n"), "{what}");
        assert!(!what.contains("programs/ip"), "{what}");
    }
    let (is_done, what) = server.run("start_wrapper.sh", &STOPPED.text());
    assert!(is_done, "{what}");
    assert_eq!(
        what,
        "programs/ip address replace 10.0.0.9/32 dev eth0\npackage/bin/start_prim WAIT PRIM start\n"
    );
}

/// Goal: a second start does not touch the application that runs. After a boot, or a stop, it may start again.
#[test]
#[ignore = "needs root"]
fn regression_a_second_start_leaves_the_application_alone() {
    let server = Server::new();
    let start = || server.run("start_wrapper.sh", &STOPPED.text());
    assert!(start().0);
    let (is_done, what) = start();
    assert!(
        !is_done && what.contains("stop_wrapper.sh") && !what.contains("_prim"),
        "{what}"
    );
    assert!(server.run("stop_wrapper.sh", "").0);
    assert!(start().0);
    fs::write(
        server.environment.module_state.join("wrapper.on"),
        "another boot\n",
    )
    .unwrap();
    assert!(start().0);
}

/// Goal: what is undone after a failure is told, and no address stays.
#[test]
#[ignore = "needs root"]
fn regression_a_failure_is_told_and_leaves_no_address() {
    let server = Server::new();
    let ip = format!(
        "{}\n[ \"$3\" != show ] || echo 2: eth0 inet 10.0.0.9/32",
        server.note()
    );
    server.program("programs/ip", &ip);
    server.program("package/bin/start_prim", "echo no room; exit 1");
    let (is_done, what) = server.run("start_wrapper.sh", &STOPPED.text());
    let deleted = "programs/ip address delete 10.0.0.9/32 dev eth0\n";
    assert!(!is_done && what.contains("no room\n"), "{what}");
    assert!(
        what.contains(deleted) && !what.contains("Nothing was done"),
        "{what}"
    );
    server.program("package/bin/stop_prim", "echo it hangs; exit 1");
    let (is_done, what) = server.run("stop_wrapper.sh", "");
    assert!(!is_done && what.contains(deleted), "{what}");
    assert!(what.contains("may still run") && what.contains("it hangs"));
}

/// Goal: scripts see what the daemon gives them, whatever names the module's variables have.
#[test]
#[ignore = "needs root"]
fn regression_scripts_run_as_the_daemon_runs_them() {
    let server = Server::new();
    let seen = server.folder.path().join("seen");
    let text = format!(
        ". \"$SAFEUSERVAR/vhostenv\"\n{{ pwd; uname -n; echo \"$PORT,$host,$me,$state,$script,$dev,$package,${{OF_THE_CALLER-}}\"; }} >'{}'",
        seen.display()
    );
    server.program("package/bin/start_prim", &text);
    let (is_done, what) = server.run("start_wrapper.sh", &STOPPED.text());
    assert!(is_done, "{what}");
    let expected = format!(
        "{}\nshop-db\n5432,my host,my me,my state,my script,my dev,my package,\n",
        server.environment.package.display()
    );
    assert_eq!(fs::read_to_string(seen).unwrap(), expected);
}

#[test]
#[ignore = "needs root"]
fn it_ends_whatever_the_daemon_says_unless_the_module_leads_here() {
    let server = Server::new();
    let elsewhere = State {
        primary: "\"s2\"",
        wanted: "started",
        ..STOPPED
    };
    for state in [String::new(), elsewhere.text()] {
        let (is_done, what) = server.run("stop_wrapper.sh", &state);
        assert!(is_done, "{what}");
        assert!(what.starts_with("package/bin/stop_prim PRIM STOP stop\n"));
    }
    let here = State {
        primary: "\"s1\"",
        ..STOPPED
    };
    let (is_done, what) = server.run("stop_wrapper.sh", &here.text());
    assert!(!is_done && !what.contains("stop_prim"), "{what}");
}

#[test]
#[ignore = "needs root"]
fn regression_a_directory_that_was_moved_away_is_not_in_place() {
    let server = Server::new();
    let [data, away] = ["my data", "away"].map(|name| server.folder.path().join(name));
    fs::create_dir(&data).unwrap();
    note_directories(
        &server.environment.module_state,
        [(data.clone(), data.metadata())],
    );
    fs::rename(&data, &away).unwrap();
    fs::create_dir(&data).unwrap();
    let (is_done, what) = server.run("start_wrapper.sh", &STOPPED.text());
    assert!(
        !is_done && what.contains("my data is not the") && !what.contains("_prim"),
        "{what}"
    );
    fs::rename(&away, &data).unwrap();
    assert!(server.run("start_wrapper.sh", &STOPPED.text()).0);
}

/// Goal: the remedy is one that works. Both servers of a stopped mirror without files are in sync, whichever led last.
#[test]
fn regression_a_mirror_without_files_is_not_told_to_make_one_copy_the_only_one() {
    let mut server = Server::new();
    server.environment.directories.clear();
    write_wrappers(&server.environment, Mode::Mirror, &[], "s1").unwrap();
    let both = State {
        in_sync: "\"s1\",\n \"s2\"",
        ..STOPPED
    };
    let (is_done, what) = server.run("start_wrapper.sh", &both.text());
    assert!(!is_done && !what.contains("prim"), "{what}");
    assert!(
        what.contains("skcli module start shop --server s1"),
        "{what}"
    );
}
