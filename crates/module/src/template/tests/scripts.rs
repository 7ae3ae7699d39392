//! The scripts of the templates, run on this machine with programs that only say how they were called.

mod rhel;
mod stand_ins;

use super::sample;
use crate::template::Template;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// The number of a user that owns nothing on this machine.
const STRANGER: u32 = 47_110;
/// The user that stands for those of the databases; every machine has it.
const NOBODY: u32 = 65_534;

/// Programs that every server has, but that ask for users which this machine may lack.
const OF_USERS: &[(&str, &str)] = &[
    (
        "install",
        "for each; do [[ \"$each\" != /* ]] || /usr/bin/mkdir -p \"$each\"; done",
    ),
    ("runuser", "shift 3; \"$@\""),
    (
        "setpriv",
        "while [[ \"$1\" == --* ]]; do shift; done; \"$@\"",
    ),
    ("find", "/usr/bin/find \"${@/#$OWNER/nobody}\""),
    ("chown", "/usr/bin/chown \"${@/#$OWNER/nobody}\""),
];

/// A module on a server of its own.
struct Server {
    directory: TempDir,
}

impl Server {
    fn with(template: &str, programs: &[(&str, &str)]) -> Server {
        let server = Server {
            directory: tempfile::tempdir().unwrap(),
        };
        for (path, text) in Template::named(template).unwrap().filled(sample) {
            server.write(&format!("package/{path}"), &text);
        }
        for (name, body) in OF_USERS.iter().chain(programs) {
            let text =
                format!("#!/bin/bash\necho \"{name} $*\" >>\"$SAFEUSERVAR/calls\"\n{body}\n");
            server.write(&format!("programs/{name}"), &text);
        }
        fs::create_dir_all(server.path("state/run")).unwrap();
        fs::create_dir_all(server.path("data")).unwrap();
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Runs a script as Sidekick does; returns whether it succeeded, and its output.
    fn run(&self, script: &str, variables: &[(&str, &str)]) -> (bool, String) {
        let output = fs::File::create(self.path("output")).unwrap();
        let programs = self.path("programs").display().to_string();
        let status = Command::new(self.path("package/bin").join(script))
            .env_clear()
            .env("PATH", format!("{programs}:/usr/sbin:/usr/bin:/sbin:/bin"))
            .env("SK_DIRECTORY", self.path("data"))
            .env("SK_MODULE", "app")
            .env("SAFEUSERVAR", self.path("state"))
            .env("PORT", "5555")
            .envs(variables.iter().copied())
            .current_dir(self.path("package"))
            .stderr(output.try_clone().unwrap())
            .stdout(output)
            .status()
            .unwrap();
        (status.success(), self.read("output"))
    }
}

/// Programs of the databases, as far as their start scripts see. Each server says a word.
const DATABASES: &[(&str, &str)] = &[
    ("mariadbd", "echo the server speaks"),
    ("mariadb-install-db", ""),
    ("mariadb", "sleep 0.1"),
    ("redis-server", "echo the server speaks; sleep 0.5"),
    ("redis-cli", "sleep 0.1; echo PONG"),
    ("pg_ctl", "echo the server speaks"),
];

/// Each template with a database, and its user.
const OWNERS: &[(&str, &str)] = &[
    ("postgresql", "postgres"),
    ("mariadb", "mysql"),
    ("redis", "redis"),
];

/// A server whose database was made on another one.
fn with_database(template: &str) -> Server {
    let server = Server::with(template, DATABASES);
    server.write("data/data/table", "rows");
    if template == "postgresql" {
        // The script takes the programs of the version of the data, from a place that it knows.
        let common = server.read("package/bin/common");
        let place = server.path("lib").display().to_string();
        server.write(
            "package/bin/common",
            &common.replace("/usr/lib/postgresql", &place),
        );
        server.write("data/data/PG_VERSION", "15\n");
        server.write("lib/15/bin/postgres", "");
        let said =
            "#!/bin/bash\necho \"pg_ctl $*\" >>\"$SAFEUSERVAR/calls\"\necho the server speaks\n";
        server.write("lib/15/bin/pg_ctl", said);
    }
    server
}

/// Goal: the application takes over although its user has another number on the second server.
#[test]
#[ignore = "needs root"]
fn regression_files_of_the_other_servers_user_are_taken_over() {
    needs::root();
    for (template, owner) in OWNERS {
        let server = with_database(template);
        let file = server.path("data/data/table");
        std::os::unix::fs::chown(&file, Some(STRANGER), None).unwrap();
        let (is_started, said) = server.run("start_prim", &[("OWNER", owner)]);
        assert!(is_started, "{template}: {said}");
        assert_eq!(fs::metadata(file).unwrap().uid(), NOBODY, "{template}");
    }
}

/// Goal: no log grows without limit below the state of the daemon.
#[test]
fn regression_servers_write_to_the_output_of_their_script() {
    for (template, owner) in OWNERS {
        let server = with_database(template);
        let (is_started, said) = server.run("start_prim", &[("OWNER", owner)]);
        assert!(is_started, "{template}: {said}");
        assert!(said.contains("the server speaks"), "{template}: {said}");
        let how = server.read("state/calls") + &server.read("state/run/redis.conf");
        assert!(!how.contains(".log"), "{template}: {how}");
    }
}

/// Goal: a checker that connects every 10 s and says nothing does not lock its own server out.
#[test]
fn regression_mariadb_refuses_nobody_for_silent_connections() {
    let server = with_database("mariadb");
    server.run("start_prim", &[("OWNER", "mysql")]);
    let how = server.read("state/calls");
    assert!(how.contains("--max-connect-errors=4294967295"), "{how}");
}

/// Goal: a store that takes a while to start has not failed. Method: a server that goes to the background when it is told to, as the real
/// one does, and opens its port and writes its number later.
#[test]
fn regression_redis_may_take_its_time() {
    let slow = r#"
[[ "$1" != --version ]] || exit 0
serve() { sleep 0.7; touch "$SAFEUSERVAR/up"; sleep 1; }
if grep -q '^daemonize yes' "$1"; then serve & else serve; fi"#;
    let answers = r#"[[ ! -e "$SAFEUSERVAR/up" ]] || echo PONG"#;
    let server = Server::with("redis", &[("redis-server", slow), ("redis-cli", answers)]);
    let (is_started, said) = server.run("start_prim", &[("OWNER", "redis")]);
    assert!(is_started, "{said}");

    let server = Server::with("redis", &[("redis-server", "exit 1"), ("redis-cli", "")]);
    let (is_started, said) = server.run("start_prim", &[("OWNER", "redis")]);
    assert!(!is_started && said.contains("did not start"), "{said}");
}

/// Goal: after a change of PORT the application listens where the checker looks.
#[test]
fn regression_the_port_follows_the_configuration() {
    let server = Server::with("nginx", &[("nginx", "")]);
    let docker = "echo \"port $PORT\" >>\"$SAFEUSERVAR/calls\"";
    let containers = Server::with("compose", &[("docker", docker), ("podman", "")]);
    for port in ["1000", "2000"] {
        for server in [&server, &containers] {
            let (is_started, said) = server.run("start_prim", &[("PORT", port)]);
            assert!(is_started, "{said}");
        }
    }
    let text = server.read("data/nginx.conf") + &server.read("data/listen.conf");
    assert!(
        text.contains("listen 2000;") && !text.contains("1000"),
        "{text}"
    );
    assert!(text.contains("worker_shutdown_timeout 5s;"), "{text}");
    let text = containers.read("data/compose.yaml");
    assert!(text.contains("\"${PORT}:80\""), "{text}");
    let calls = containers.read("state/calls");
    assert!(calls.ends_with("port 2000\n"), "{calls}");
}

/// Goal: a takeover does not wait for images.
#[test]
fn regression_the_secondary_fetches_images() {
    let server = Server::with("compose", &[("docker", "")]);
    assert!(server.run("start_second", &[]).0, "nothing is there yet");
    server.write("data/compose.yaml", "");
    assert!(server.run("start_second", &[]).0);
    let until = std::time::Instant::now() + std::time::Duration::from_secs(20);
    while !server.read("state/calls").contains("compose.yaml pull") {
        assert!(std::time::Instant::now() < until);
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

/// Goal: `UNIT=postgresql` is refused on Debian, where that unit is active whatever the databases do.
#[test]
fn regression_a_unit_that_only_starts_others_is_refused() {
    let systemctl = |kind: &str| {
        format!(
            "case \"$*\" in
            *=Type*) echo {kind} ;;
            *=ConsistsOf*) echo postgresql@15-main.service ;;
            is-enabled*) exit 1 ;;
            esac"
        )
    };
    for (kind, is_accepted) in [("oneshot", false), ("notify", true)] {
        let server = Server::with("service", &[("systemctl", &systemctl(kind))]);
        for script in ["prestart", "start_prim"] {
            let (is_done, said) = server.run(script, &[("UNIT", "postgresql")]);
            assert_eq!(is_done, is_accepted, "{script}: {said}");
            assert_eq!(!said.contains("postgresql@15-main.service"), is_accepted);
        }
        let calls = server.read("state/calls");
        assert_eq!(calls.contains("systemctl start"), is_accepted, "{calls}");
        assert!(server.run("stop_prim", &[("UNIT", "postgresql")]).0);
    }
}

/// Goal: no container outlives a fencing, and a start takes none over. Method: the directory is gone, and the engine lists two containers.
#[test]
fn regression_containers_are_removed_without_their_file() {
    let lists = r#"[[ "$*" != ps*label=com.docker.compose.project=app ]] || printf 'c1\nc2\n'"#;
    let server = Server::with("compose", &[("docker", lists), ("podman", "exit 1")]);
    assert!(server.run("stop_prim", &[("SK_DIRECTORY", "/nowhere")]).0);
    let calls = server.read("state/calls");
    assert!(calls.contains("docker rm --force c1 c2"), "{calls}");

    server.write("state/calls", "");
    assert!(server.run("start_prim", &[]).0);
    let calls = server.read("state/calls");
    let (before, _) = calls.split_once("up --detach").unwrap();
    assert!(before.contains("docker rm --force c1 c2"), "{calls}");

    let server = Server::with("compose", &[("docker", "exit 1"), ("podman", "exit 1")]);
    let (is_stopped, said) = server.run("stop_prim", &[]);
    assert!(!is_stopped && said.contains("may be running"), "{said}");
}

/// Goal: after a change of UNIT the former unit does not go on beside the new one.
#[test]
fn regression_the_unit_that_was_started_is_stopped() {
    let server = Server::with("service", &[("systemctl", "")]);
    assert!(server.run("start_prim", &[("UNIT", "old")]).0);
    assert!(server.run("stop_prim", &[("UNIT", "new")]).0);
    let calls = server.read("state/calls");
    assert!(calls.ends_with("systemctl stop old\n"), "{calls}");
}

#[test]
fn regression_samba_shares_no_port() {
    let server = Server::with(
        "samba",
        &[
            ("smbd", ""),
            ("smbpasswd", "cat"),
            ("pdbedit", ""),
            ("id", ""),
        ],
    );
    let other = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    let (is_started, said) = server.run("start_prim", &[("PORT", &port)]);
    assert!(
        !is_started && said.contains("another program listens"),
        "{said}"
    );
    assert!(!server.read("state/calls").contains("smbd --daemon"));
}

#[test]
fn regression_mariadb_takes_settings_and_only_a_new_one_gets_utf8mb4() {
    let (new, old) = (Server::with("mariadb", DATABASES), with_database("mariadb"));
    for (server, is_new) in [(new, true), (old, false)] {
        assert!(server.run("start_prim", &[("OWNER", "mysql")]).0);
        assert_eq!(server.read("data/my.cnf").contains("utf8mb4"), is_new);
        let reads = format!(
            "mariadbd --defaults-file={}",
            server.path("data/my.cnf").display()
        );
        assert!(server.read("state/calls").contains(&reads));
        server.write("data/my.cnf", "mine");
        assert!(server.run("start_prim", &[("OWNER", "mysql")]).0);
        assert_eq!(server.read("data/my.cnf"), "mine");
    }
}

#[test]
fn regression_mariadb_says_what_apparmor_must_allow() {
    let server = with_database("mariadb");
    let list = server.path("profiles").display().to_string();
    let common = server.read("package/bin/common");
    let common = common.replace("/sys/kernel/security/apparmor/profiles", &list);
    server.write("package/bin/common", &common);
    for (mode, warns) in [("complain", false), ("enforce", true)] {
        server.write("profiles", &format!("mariadbd ({mode})\n"));
        let (is_done, said) = server.run("prestart", &[]);
        assert!(is_done, "{said}");
        assert_eq!(said.contains("data/**\" rwk,"), warns, "{said}");
    }
}

/// Goal: a server whose program is too old says so when the module starts there, not in a takeover.
#[test]
fn regression_a_program_that_is_too_old_is_named() {
    let redis = ("redis", "redis-server", "Redis server v=");
    let nfs = ("nfs", "ganesha.nfsd", "NFS-Ganesha Release = V");
    for ((template, program, words), version, is_enough) in [
        (redis, "6.0.16", false),
        (redis, "6.2.0", true),
        (redis, "10.0.1", true),
        (nfs, "3.5", false),
        (nfs, "4.0", true),
    ] {
        let server = Server::with(template, &[(program, &format!("echo {words}{version}"))]);
        let (is_done, said) = server.run("prestart", &[]);
        assert_eq!(is_done, is_enough, "{version}: {said}");
        assert_eq!(said.contains(version), !is_enough, "{said}");
    }
}
