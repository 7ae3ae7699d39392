//! The templates whose application cannot be had here, and the choices of `ocf`, `compose` and `vm`.

use super::Server;
use crate::template::ALL;
use std::fs;

/// Runs a script that must succeed.
fn run(server: &Server, script: &str, variables: &[(&str, &str)]) {
    let (is_done, said) = server.run(script, variables);
    assert!(is_done, "{script}: {said}");
}

/// Runs a script that must fail with these words.
fn refuses(server: &Server, script: &str, variables: &[(&str, &str)], words: &str) {
    let (is_done, said) = server.run(script, variables);
    assert!(!is_done && said.contains(words), "{script}: {said}");
}

fn was_called(server: &Server, words: &str) {
    let calls = server.read("state/calls");
    assert!(calls.contains(words), "no {words} in {calls}");
}

/// Lets the scripts take a place of the server's directory for one of this machine.
fn redirect(server: &Server, place: &str, name: &str) {
    let common = server.read("package/bin/common");
    assert!(common.contains(place), "{place}");
    let ours = server.path(name).display().to_string();
    server.write("package/bin/common", &common.replace(place, &ours));
}

#[test]
fn templates_that_no_test_runs_with_their_application_say_so() {
    let marked = ALL.iter().filter(|template| {
        template
            .about()
            .contains("Not tested with the application.")
    });
    let names: Vec<&str> = marked.map(|template| template.name).collect();
    assert_eq!(names, ["k3s", "oracle", "sqlserver"]);
}

/// Goal: parameters arrive as they were written, a failure has its name, and a stop reaches what was started.
#[test]
fn an_agent_gets_its_parameters_and_its_status_is_told() {
    let server = Server::with("ocf", &[]);
    let agent = r#"#!/bin/bash
echo "$1 $OCF_RESOURCE_INSTANCE <$OCF_RESKEY_a> <$OCF_RESKEY_b>" >>"$SAFEUSERVAR/calls"
exit "${OCF_RESKEY_status:-0}""#;
    server.write("ocf/resource.d/ours/app", agent);
    let root = server.path("ocf").display().to_string();
    let with = |agent: &'static str, parameters: &'static str| {
        [
            ("OCF_ROOT", root.as_str()),
            ("TIMEOUT", "20"),
            ("AGENT", agent),
            ("PARAMS", parameters),
        ]
    };
    let ours = "ocf:ours:app";
    run(&server, "start_prim", &with(ours, r#"a='x  "y"' b=$(z)=*"#));
    was_called(&server, r#"start app <x  "y"> <$(z)=*>"#);
    run(&server, "stop_prim", &with("ocf:ours:other", "a=new"));
    was_called(&server, r#"stop app <x  "y">"#);

    run(&server, "prestart", &with(ours, "a=idle status=7"));
    assert!(!server.read("state/calls").contains("stop app <idle>"));
    run(&server, "prestart", &with(ours, "a=runs"));
    was_called(&server, "stop app <runs>");

    for (agent, parameters, words) in [
        (ours, "status=6", "status 6 (not configured)"),
        (ours, "a=x y", "not a list of NAME=VALUE after a"),
        (ours, "a='x", "not a list of NAME=VALUE after a"),
        ("app", "none", "ocf:PROVIDER:NAME"),
        ("ocf:ours:other", "none", "has no agent"),
    ] {
        refuses(&server, "start_prim", &with(agent, parameters), words);
    }
}

/// Method: the stand-in listens on its port, as a child of the process that was started.
#[test]
#[ignore = "needs the program python3"]
fn sql_server_starts_only_when_set_up_and_stops_with_its_child() {
    needs::programs(&["python3", "pgrep"]);
    let listens = r#"python3 -c '
import os, signal, socket, time
port = socket.create_server(("127.0.0.1", int(os.environ["MSSQL_TCP_PORT"])))
signal.signal(signal.SIGTERM, lambda *_: (port.close(), os._exit(0)))
time.sleep(60)' "$0" & wait"#;
    let programs = [
        ("sqlservr", listens),
        ("setpriv", "shift 3; exec \"$@\""),
        ("find", ""),
    ];
    let server = Server::with("sqlserver", &programs);
    redirect(&server, "/opt/mssql/bin", "programs");
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap();
    let port = address.port().to_string();
    let variables = [("PORT", port.as_str())];
    refuses(&server, "start_prim", &variables, "mssql-conf setup");
    server.write("data/data/master.mdf", "");
    refuses(&server, "start_prim", &variables, "another program listens");
    drop(free);
    run(&server, "start_prim", &variables);
    was_called(&server, "setpriv --reuid=mssql");
    assert!(std::net::TcpStream::connect(address).is_ok());
    run(&server, "stop_prim", &variables);
    assert!(std::net::TcpStream::connect(address).is_err());
}

/// Method: the stand-in of sqlplus succeeds whatever happens, as the real one does.
#[test]
fn oracle_has_started_only_when_the_database_is_open() {
    let sqlplus = r#"said="$(cat)"; echo "$said" >>"$SAFEUSERVAR/calls"
case "$said" in
STARTUP*) touch "$SAFEUSERVAR/up" ;;
SHUTDOWN*) rm "$SAFEUSERVAR/up" ;;
*open_mode*) echo "$MODE" ;;
esac"#;
    let programs = [
        ("sqlplus", sqlplus),
        ("lsnrctl", r#"[[ "$1" != status ]]"#),
        ("pgrep", r#"[[ -e "$SAFEUSERVAR/up" ]]"#),
        ("id", "echo 1"),
        ("find", ""),
        ("chown", ""),
    ];
    let server = Server::with("oracle", &programs);
    std::os::unix::fs::symlink("programs", server.path("bin")).unwrap();
    let home = server.path("").display().to_string();
    let with = |mode: &'static str| {
        [
            ("ORACLE_HOME", home.as_str()),
            ("ORACLE_SID", "ORCL"),
            ("MODE", mode),
        ]
    };
    refuses(&server, "start_prim", &with(""), "no parameter file");
    server.write("data/spfileORCL.ora", "");
    refuses(&server, "start_prim", &with("MOUNTED"), "MOUNTED");
    run(&server, "start_prim", &with("READ WRITE"));
    was_called(&server, "lsnrctl start LISTENER_ORCL");
    was_called(&server, "STARTUP FORCE");
    assert!(server.read("state/run/listener.ora").contains("5555"));
    assert!(server.read("state/run/init.ora").contains("data/spfile"));
    run(&server, "stop_prim", &with(""));
    was_called(&server, "lsnrctl stop LISTENER_ORCL");
    was_called(&server, "SHUTDOWN IMMEDIATE");
}

/// The stand-in of `timeout` expires at once, and that of `skcli` ends the checker at its first `down`.
#[test]
fn regression_a_hung_oracle_instance_is_down_and_one_with_errors_is_not() {
    let timeout = r#"case "$(grep -c ^timeout "$SAFEUSERVAR/calls")" in 1 | 2) exit 124 ;; 3) exit 1 ;; *) exit 124 ;; esac"#;
    let skcli = r#"[[ "$*" != *down ]] || kill "$PPID""#;
    let programs = [
        ("timeout", timeout),
        ("skcli", skcli),
        ("pgrep", ""),
        ("id", "echo 1"),
        ("sleep", ""),
    ];
    let server = Server::with("oracle", &programs);
    let script = server.read("package/bin/check_instance");
    server.write(
        "package/bin/check_instance",
        &script
            .replace("query_interval_s=60", "query_interval_s=0")
            .replace("\"$2\"", "instance"),
    );
    server.run(
        "check_instance",
        &[("ORACLE_HOME", "/oracle"), ("ORACLE_SID", "ORCL")],
    );
    let calls = server.read("state/calls");
    assert_eq!(
        calls.lines().filter(|it| it.starts_with("timeout")).count(),
        6,
        "{calls}"
    );
    assert!(calls.ends_with("-v down\n"), "{calls}");
}

#[test]
fn k3s_keeps_its_state_in_the_directory_and_leaves_no_pod() {
    let k3s = r#"[[ "$1" = server ]] || exec test -e "$SAFEUSERVAR/up"
trap 'rm "$SAFEUSERVAR/up"; exit' TERM
echo "$HTTP_PROXY" >"$SAFEUSERVAR/up"
for _ in {1..600}; do sleep 0.1; done"#;
    let server = Server::with(
        "k3s",
        &[("k3s", k3s), ("k3s-killall.sh", "exit 127"), ("umount", "")],
    );
    redirect(&server, "/proc/self/mounts", "mounts");
    server.write(
        "mounts",
        "sidekick /srv/app fuse\nsidekick /var/lib/kubelet/pods/a fuse\n",
    );
    redirect(&server, "/var/lib/rancher/k3s", "local");
    redirect(&server, "/etc/rancher/node", "node");
    redirect(&server, "/sys/fs/cgroup", "groups");
    server.write("groups/kubepods/cgroup.kill", "");
    server.write("local/server/token", "of another cluster");
    refuses(&server, "start_prim", &[], "ran without the module");
    fs::rename(server.path("local/server"), server.path("data/server")).unwrap();

    server.write("local/storage/pvc-1/rows", "kept");
    refuses(&server, "start_prim", &[], "set NODE");
    fs::rename(server.path("local/storage"), server.path("data/storage")).unwrap();
    redirect(&server, "/etc/systemd/system/k3s.service", "k3s.service");
    server.write("k3s.service", "[Service]\nExecStart=/usr/local/bin/k3s \\\n    server \\\n\t'--disable' \\\n\t'$(traefik)' \\\n\nExecStop=/bin/true\n");
    server.write("k3s.service.env", "HTTP_PROXY='http://proxy:3128 $(x)'\n");

    run(
        &server,
        "start_prim",
        &[("ADDRESS", "10.0.0.100"), ("NODE", "old_host")],
    );
    assert_eq!(server.read("local/storage/pvc-1/rows"), "kept");
    assert_eq!(server.read("state/up"), "http://proxy:3128 $(x)\n");
    was_called(&server, "k3s server --disable $(traefik) --data-dir");
    was_called(&server, "--node-name old-host --https-listen-port 5555");
    was_called(&server, "--tls-san 10.0.0.100");
    was_called(&server, "--node-ip 10.0.0.100");
    assert_eq!(server.read("local/server/token"), "of another cluster");
    let identity = fs::read_link(server.path("node")).unwrap();
    assert_eq!(identity, server.path("data/node"));

    let mut pod = std::process::Command::new("sleep")
        .arg("30")
        .spawn()
        .unwrap();
    server.write("groups/kubepods/a/cgroup.procs", &pod.id().to_string());
    run(&server, "stop_prim", &[("SK_DIRECTORY", "/nowhere")]);
    assert!(!pod.wait().unwrap().success(), "the pod got no SIGTERM");
    assert!(!server.path("state/up").exists(), "K3s still runs");
    assert_eq!(server.read("groups/kubepods/cgroup.kill"), "1\n");
    was_called(&server, "/var/lib/kubelet/pods/a\nk3s-killall.sh");
    assert_eq!(server.read("state/calls").matches("umount").count(), 1);
}

/// Goal: `ENGINE=podman` leaves Docker alone, unless that had the containers; and a start without a container has failed.
#[test]
fn podman_is_taken_when_it_is_asked_for() {
    let podman = r#"[[ "$*" != "ps --quiet"* ]] || echo "$RUNS""#;
    let programs = [("docker", ""), ("podman", podman), ("podman-compose", "")];
    let server = Server::with("compose", &programs);
    let asked = ("ENGINE", "podman");
    refuses(&server, "start_prim", &[asked], "no container");
    run(&server, "start_prim", &[asked, ("RUNS", "c1")]);
    was_called(&server, "podman-compose --project-name app");
    assert!(!server.read("state/calls").contains("docker ps"));

    run(&server, "start_prim", &[("ENGINE", "docker")]);
    server.write("state/calls", "");
    run(&server, "stop_prim", &[asked]);
    was_called(&server, "docker ps");
}

#[test]
fn compose_is_tested_only_if_it_has_an_alternative() {
    let programs = [
        ("docker", r#"[[ "$1" != compose ]]"#),
        ("docker-compose", "exit 1"),
        ("podman", "echo c1"),
        ("podman-compose", ""),
    ];
    let server = Server::with("compose", &programs);
    run(&server, "start_prim", &[("ENGINE", "any")]);
    was_called(
        &server,
        "docker-compose version\npodman-compose --project-name app",
    );
}

/// The container exits after two polls, unless its port is open before.
#[test]
fn regression_compose_waits_for_the_port_and_keeps_the_last_output() {
    let docker = r#"case "$*" in
        *status=running) (($(grep -c status=running "$SAFEUSERVAR/calls") > 2)) || echo c1 ;;
        ps*--all) echo c1 ;;
        logs*c1) echo out of memory ;;
    esac"#;
    let server = Server::with("compose", &[("docker", docker), ("podman", "")]);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    for (address, polls) in [("127.0.0.1", 0), ("127.0.0.2", 3)] {
        run(
            &server,
            "start_prim",
            &[
                ("ENGINE", "docker"),
                ("CHECKED_ADDRESS", address),
                ("PORT", &port),
            ],
        );
        assert_eq!(
            server.read("state/calls").matches("status=running").count(),
            polls
        );
    }
    assert!(server.run("stop_prim", &[]).1.contains("out of memory"));
}

/// Goal: a machine gets UEFI and a TPM only when it asks, and its variables are made once.
#[test]
fn firmware_and_tpm_keep_their_state_in_the_directory() {
    let server = Server::with("vm", &[("qemu-system-x86_64", ""), ("swtpm", "")]);
    redirect(&server, "/usr/share/OVMF", "ovmf");
    server.write("ovmf/OVMF_CODE_4M.fd", "code");
    server.write("ovmf/OVMF_VARS_4M.fd", "blank");
    server.write("data/disk.img", "");
    let plain = [
        ("BRIDGE", "none"),
        ("FORMAT", "raw"),
        ("MEMORY", "16"),
        ("CPUS", "1"),
    ];
    run(&server, "start_prim", &plain);
    let calls = server.read("state/calls");
    assert!(
        !calls.contains("pflash") && !calls.contains("tpmdev"),
        "{calls}"
    );

    let mut modern = plain.to_vec();
    modern.extend([("FIRMWARE", "uefi"), ("TPM", "yes")]);
    run(&server, "start_prim", &modern);
    assert_eq!(server.read("data/uefi-vars.fd"), "blank");
    was_called(&server, "data/uefi-vars.fd");
    was_called(&server, "data/tpm,mode=0600");
    server.write("data/uefi-vars.fd", "taken");
    run(&server, "start_prim", &modern);
    assert_eq!(server.read("data/uefi-vars.fd"), "taken");
    server.write("data/uefi-vars.fd", "of another size");
    refuses(&server, "start_prim", &modern, "a firmware other than");
    refuses(&server, "prestart", &[("TPM", "on")], "write yes or no");
    server.write("data/domain.xml", "<domain/>");
    refuses(&server, "start_prim", &plain, "skcli protect --vm");
}
