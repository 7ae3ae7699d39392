//! Two scripts that run the application and its addresses without the module, for maintenance.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::ScriptEnvironment;
use super::words::quoted;

/// The functions of both scripts. Above them stand what Sidekick itself gives to scripts, `me` (the name of this server), `host` (the virtual
/// host name, or nothing), `package` (its directory), `module_environment` and `each_address`. Only `run` may call `module_environment`: the
/// module's variables may have any name, such as `me`.
const FUNCTIONS: &str = r#"
refuse() {
    echo "$1. Nothing was done." >&2
    exit 1
}
# add ADDRESS LENGTH INTERFACE; without an interface it is the one whose network has the address.
add() {
    dev="${3:-$(ip -o route get "$1" | sed 's/.* dev \([^ ]*\).*/\1/')}"
    ip address replace "$1/$2" dev "$dev" || return 1
    # The neighbours may remember another server.
    ! command -v arping >/dev/null || arping -q -U -c 2 -I "$dev" "$1" || true
}
drop() {
    ip -o address show to "$1/$2" | while read -r _ dev _; do
        ip address delete "$1/$2" dev "$dev" || echo "Address $1 is still on this server." >&2
    done
}
# Runs a script of the module as the daemon does; its output, and that of the application, goes into a file.
run() (
    script="$SAFEUSERBIN/$1"
    shift
    [ -e "$script" ] || exit 0
    set -- setsid --wait "$script" "$@"
    if [ -n "$host" ]; then
        set -- unshare --uts sh -c 'echo "$0" >/proc/sys/kernel/hostname; exec "$@"' "$host" "$@"
    fi
    cd "$package" || exit 1
    exec >>"$SAFEUSERVAR/wrapper.log" 2>&1 </dev/null
    module_environment
    exec "$@"
)
# Holds the number of the boot in which the application was started without the module.
on="$SAFEUSERVAR/wrapper.on"
boot="$(cat /proc/sys/kernel/random/boot_id)"
shown="$(skcli module state "$SK_MODULE" --json)" || shown=""
state="$(printf '%s' "$shown" | tr -d ' \n')"
"#;

const START: &str = r#"
if [ "$(cat "$on" 2>/dev/null)" = "$boot" ]; then
    refuse "The application of $SK_MODULE was already started here without the module. To end it: $SAFEUSERVAR/stop_wrapper.sh"
fi
case "$state" in
*'"wanted":"started"'*) refuse "Module $SK_MODULE is not stopped on all servers: skcli module stop $SK_MODULE --all" ;;
*'"primary":null'*) ;;
*) refuse "Nobody says that module $SK_MODULE has stopped: skcli module state $SK_MODULE" ;;
esac
age="$(printf '%s' "$state" | sed 's/.*"applied_age_ms":\([0-9]*\).*/\1/')"
case "$age" in
# Less than 10 seconds.
[0-9] | [0-9][0-9] | [0-9][0-9][0-9] | [0-9][0-9][0-9][0-9]) ;;
*) refuse "This server is not in touch with a majority, so the module may run elsewhere: skcli cluster state" ;;
esac
in_sync="$(printf '%s' "$state" | sed 's/.*"in_sync":\[\([^]]*\)\].*/\1/')"
case ",$in_sync," in
",\"$me\",") ;;
*",\"$me\","*) refuse "These servers have the last writes: $in_sync. Another one could lead later without what the application writes here. Make this one the only one: skcli module prim $SK_MODULE --server $me --wait 60, then skcli module stop $SK_MODULE --all" ;;
*) refuse "The copy of $me lacks the last writes. These servers have them: $in_sync" ;;
esac
copy="$(printf '%s\n' "$shown" | sed -n '/^ *"copy":/h; /^ *"server": "'"$me"'"/{g;s/.*: "\(.*\)".*/\1/p;}')"
case "$copy" in
open | equal) ;;
*) refuse "The replicated directory of $SK_MODULE is not in place here. Is its disk mounted? skcli module state $SK_MODULE" ;;
esac
# The daemon of a stopped module does not notice that a directory is moved away.
if [ -e "$SAFEUSERVAR/wrapper.directories" ]; then
    while read -r opened directory; do
        [ "$(stat -L -c %d:%i "$directory" 2>/dev/null)" = "$opened" ] ||
            refuse "$directory is not the directory that $SK_MODULE last used here. Put that one back, or start and stop the module once: skcli module start $SK_MODULE"
    done <"$SAFEUSERVAR/wrapper.directories"
fi

# Undoes a start that has failed.
undo() {
    what="The application was stopped again"
    run stop_prim force PRIM STOP stop || what="stop_prim has failed, too, so a part of the application may still run"
    each_address drop
    rm -f "$on"
    echo "$1. $what; its addresses were removed." >&2
    exit 1
}
echo "$boot" >"$on"
: >"$SAFEUSERVAR/wrapper.log"
each_address add || undo "An address could not be added"
run start_prim WAIT PRIM start || {
    tail -n 20 "$SAFEUSERVAR/wrapper.log" >&2
    undo "start_prim has failed"
}
echo "The application of $SK_MODULE runs here without the module, so no other server takes over. To end it: $SAFEUSERVAR/stop_wrapper.sh"
"#;

const STOP: &str = r#"
case "$state" in
*"\"primary\":\"$me\""*) refuse "The module itself runs here: skcli module stop $SK_MODULE" ;;
esac
failed=0
run stop_prim PRIM STOP stop || run stop_prim force PRIM STOP stop || failed=1
each_address drop
rm -f "$on"
if [ "$failed" = 1 ]; then
    echo "stop_prim has failed, so a part of the application may still run; its addresses were removed. The last lines of $SAFEUSERVAR/wrapper.log:" >&2
    tail -n 20 "$SAFEUSERVAR/wrapper.log" >&2
fi
echo "Only this server has what was written meanwhile, so start the module here first: skcli module prim $SK_MODULE --server $me"
exit "$failed"
"#;

/// Writes `start_wrapper.sh` and `stop_wrapper.sh` into the folder of the module's own state. `me` is the name of this server.
///
/// # Errors
/// A file cannot be written.
pub fn write_wrappers(
    environment: &ScriptEnvironment,
    addresses: &[module::VirtualAddress],
    me: &str,
) -> io::Result<()> {
    let folder = &environment.module_state;
    fs::create_dir_all(folder)?;
    environment.write_env_file()?;
    let begin = beginning(environment, addresses, me);
    for (name, own) in [("start_wrapper.sh", START), ("stop_wrapper.sh", STOP)] {
        let path = folder.join(name);
        // The variables of the module may hold passwords.
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o700)
            .open(&path)?;
        // Scripts see nothing of the environment of whoever calls this.
        let clean = format!(
            "#!/bin/sh\n# Written by sknode: the application and its addresses without the module, for maintenance.\n[ \"$*\" = clean ] || exec env -i /bin/sh {} clean\nset -eu\n",
            quoted(&path)
        );
        file.write_all(format!("{clean}{begin}{FUNCTIONS}{own}").as_bytes())?;
    }
    Ok(())
}

/// Tells `start_wrapper.sh` in `folder` which directories the daemon has just opened. A failure is only logged, because a full disk must not
/// hold the module up.
pub fn note_directories(folder: &Path, directories: &[PathBuf]) {
    let line = |directory: &PathBuf| {
        let found = fs::metadata(directory)?;
        Ok(format!(
            "{}:{} {}\n",
            found.dev(),
            found.ino(),
            directory.display()
        ))
    };
    let text: io::Result<String> = directories.iter().map(line).collect();
    if let Err(error) = text.and_then(|text| fs::write(folder.join("wrapper.directories"), text)) {
        tracing::warn!(%error, "start_wrapper.sh cannot tell whether the replicated directory is in place");
    }
}

/// What both scripts know of the module.
fn beginning(
    environment: &ScriptEnvironment,
    addresses: &[module::VirtualAddress],
    me: &str,
) -> String {
    let export = |(name, value): (&String, &std::ffi::OsString)| {
        format!("export {name}={}\n", quoted(value.as_ref()))
    };
    let all = environment.variables();
    let is_own = |name: &str| {
        let is_reserved = name.starts_with("SAFE") || name.starts_with("SK_");
        is_reserved || ["PATH", "SIDEKICK_ROOT"].contains(&name)
    };
    let own = all.iter().filter(|(name, _)| is_own(name));
    let mut text: String = own.map(export).collect();
    let host = environment.host_in("PRIM").unwrap_or_default();
    text += &format!(
        "me={}\nhost={}\npackage={}\nmodule_environment() {{\n    :\n",
        quoted(me.as_ref()),
        quoted(host.as_ref()),
        quoted(&environment.package)
    );
    text.extend(all.iter().map(export));
    text += "}\neach_address() {\n    :\n";
    for address in addresses {
        let length = if address.addr.is_ipv4() { 32 } else { 128 };
        let interface = address.interface.as_deref().unwrap_or_default();
        let interface = quoted(Path::new(interface));
        text += &format!(
            "    \"$1\" {} {length} {interface} || return 1\n",
            address.addr
        );
    }
    text + "}\n"
}

#[cfg(test)]
mod tests {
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
            write_wrappers(&server.environment, &[address], "s1").unwrap();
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

    /// The answer of `skcli module state --json`.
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
                "Nobody says",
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
                "skcli module prim shop --server s1 --wait 60",
            ),
            (
                State {
                    age: 12_000,
                    ..STOPPED
                },
                "not in touch with a majority",
            ),
            (
                State {
                    age: u64::MAX,
                    ..STOPPED
                },
                "not in touch with a majority",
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
        for (state, why) in refused.into_iter().chain([(String::new(), "Nobody says")]) {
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
    fn regression_a_directory_that_was_moved_away_is_not_in_place() {
        let server = Server::new();
        let [data, away] = ["my data", "away"].map(|name| server.folder.path().join(name));
        fs::create_dir(&data).unwrap();
        note_directories(
            &server.environment.module_state,
            std::slice::from_ref(&data),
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
}
