//! Two scripts that run the application and its addresses without the module, for maintenance.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use module::Mode;

use super::ScriptEnvironment;
use super::words::quoted;

/// The functions of both scripts. Above them stand what Sidekick itself gives to scripts, `me` (the name of this server), `host` (the virtual
/// host name, or nothing), `package` (its directory), `pair` and `role` (such as prim and PRIM),
/// `module_environment` and `each_address`. Only `run` may call `module_environment`: the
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
shown="$(skcli module status "$SK_MODULE" --json)" || shown=""
state="$(printf '%s' "$shown" | tr -d ' \n')"
"#;

/// The guards of a mirror: no acknowledged write may be lost.
const OF_MIRROR: &str = r#"
may_start() {
    case "$state" in
    *'"wanted":"started"'*) refuse "Module $SK_MODULE is not stopped on all servers: skcli module stop $SK_MODULE --all" ;;
    *'"primary":null'*) ;;
    *) refuse "Module $SK_MODULE is not known to be stopped: skcli module status $SK_MODULE" ;;
    esac
    age="$(printf '%s' "$state" | sed 's/.*"applied_age_ms":\([0-9]*\).*/\1/')"
    case "$age" in
    # Less than 10 seconds.
    [0-9] | [0-9][0-9] | [0-9][0-9][0-9] | [0-9][0-9][0-9][0-9]) ;;
    *) refuse "This server has no contact with a quorum, so the module may run elsewhere: skcli cluster status" ;;
    esac
    in_sync="$(printf '%s' "$state" | sed 's/.*"in_sync":\[\([^]]*\)\].*/\1/')"
    case ",$in_sync," in
    ",\"$me\",") ;;
    *",\"$me\","*) refuse "These servers have the last writes: $in_sync. Another one could be promoted later without what the application writes here. Make this one the only one: skcli module promote $SK_MODULE --server $me --wait 60, then skcli module stop $SK_MODULE --all" ;;
    *) refuse "The copy of $me lacks the last writes. These servers have them: $in_sync" ;;
    esac
    copy="$(printf '%s\n' "$shown" | sed -n '/^ *"copy":/h; /^ *"server": "'"$me"'"/{g;s/.*: "\(.*\)".*/\1/p;}')"
    case "$copy" in
    open | equal) ;;
    *) refuse "The replicated directory of $SK_MODULE is not in place here. Is its disk mounted? skcli module status $SK_MODULE" ;;
    esac
    # The daemon of a stopped module does not notice that a directory is moved away.
    if [ -e "$SAFEUSERVAR/wrapper.directories" ]; then
        while read -r opened directory; do
            [ "$(stat -L -c %d:%i "$directory" 2>/dev/null)" = "$opened" ] ||
                refuse "$directory is not the directory that $SK_MODULE last used here. Put that one back, or start and stop the module once: skcli module start $SK_MODULE"
        done <"$SAFEUSERVAR/wrapper.directories"
    fi
}
may_stop() {
    case "$state" in
    *"\"primary\":\"$me\""*) refuse "The module itself runs here: skcli module stop $SK_MODULE" ;;
    esac
}
say_next() {
    echo "Only this server has what was written meanwhile, so start the module here first: skcli module promote $SK_MODULE --server $me"
}
removed="; its addresses were removed"
"#;

/// Replaces guards of a mirror that has no files: its other server is never out of date, so nothing would hold it back.
const WITHOUT_FILES: &str = r#"
may_start() {
    refuse "Module $SK_MODULE has no <rfs>, so nothing would keep the other server from running the application too. To run it here without a failover: skcli module stop $SK_MODULE --all --wait 300, then skcli module start $SK_MODULE --server $me"
}
say_next() {
    echo "To start the module here again: skcli module start $SK_MODULE"
}
"#;

/// The guards of a farm or light module, whose other servers go on.
const OF_FARM: &str = r#"
here="\"server\":\"$me\",\"state\":"
may_start() {
    rest="${state#*"$here"}"
    case "${rest%%,*},${rest#*'"wanted":'}" in
    '"STOP","stopped"'*) ;;
    *) refuse "Module $SK_MODULE is not known to be stopped here: skcli module stop $SK_MODULE --wait 60" ;;
    esac
}
may_stop() {
    case "$state" in
    *"$here"'"UP"'*) refuse "The module itself runs here: skcli module stop $SK_MODULE" ;;
    esac
}
say_next() {
    echo "To start the module here again: skcli module start $SK_MODULE"
}
removed=""
"#;

const START: &str = r#"
if [ "$(cat "$on" 2>/dev/null)" = "$boot" ]; then
    refuse "The application of $SK_MODULE was already started here without the module. To stop it: $SAFEUSERVAR/stop_wrapper.sh"
fi
may_start

# Undoes a start that has failed.
undo() {
    what="The application was stopped again"
    run stop_$pair force $role STOP stop || what="stop_$pair has failed, too, so a part of the application may still run"
    each_address drop
    rm -f "$on"
    echo "$1. $what$removed." >&2
    exit 1
}
echo "$boot" >"$on"
: >"$SAFEUSERVAR/wrapper.log"
each_address add || undo "An address could not be added"
run start_$pair WAIT $role start || {
    tail -n 20 "$SAFEUSERVAR/wrapper.log" >&2
    undo "start_$pair has failed"
}
echo "The application of $SK_MODULE runs here without the module, so no other server takes over. To stop it: $SAFEUSERVAR/stop_wrapper.sh"
"#;

const STOP: &str = r#"
may_stop
failed=0
run stop_$pair $role STOP stop || run stop_$pair force $role STOP stop || failed=1
each_address drop
rm -f "$on"
if [ "$failed" = 1 ]; then
    echo "stop_$pair has failed, so a part of the application may still run$removed. The last lines of $SAFEUSERVAR/wrapper.log:" >&2
    tail -n 20 "$SAFEUSERVAR/wrapper.log" >&2
fi
say_next
exit "$failed"
"#;

/// Writes `start_wrapper.sh` and `stop_wrapper.sh` into the folder of the module's own state. `me` is the name of this server.
///
/// # Errors
/// A file cannot be written.
pub fn write_wrappers(
    environment: &ScriptEnvironment,
    mode: Mode,
    addresses: &[module::VirtualAddress],
    me: &str,
) -> io::Result<()> {
    let folder = &environment.module_state;
    fs::create_dir_all(folder)?;
    environment.write_env_file()?;
    let (names, guards, addresses) = match mode {
        Mode::Mirror => ("pair=prim\nrole=PRIM\n", OF_MIRROR, addresses),
        // Without its filter this server would answer the clients of all the others.
        Mode::Farm | Mode::Light => ("pair=both\nrole=UP\n", OF_FARM, &[][..]),
    };
    let begin = beginning(environment, addresses, me) + names;
    let mut guards = guards.to_owned();
    if mode == Mode::Mirror && environment.directories.is_empty() {
        guards += WITHOUT_FILES;
    }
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
        file.write_all(format!("{clean}{begin}{FUNCTIONS}{guards}{own}").as_bytes())?;
    }
    Ok(())
}

/// Tells `start_wrapper.sh` in `folder` which directories the daemon has just opened. A failure is only logged, because a full disk must not
/// hold the module up.
pub fn note_directories(
    folder: &Path,
    directories: impl IntoIterator<Item = (PathBuf, io::Result<fs::Metadata>)>,
) {
    let line = |(directory, found): (PathBuf, io::Result<fs::Metadata>)| {
        let found = found?;
        Ok(format!(
            "{}:{} {}\n",
            found.dev(),
            found.ino(),
            directory.display()
        ))
    };
    let text: io::Result<String> = directories.into_iter().map(line).collect();
    if let Err(error) = text.and_then(|text| fs::write(folder.join("wrapper.directories"), text)) {
        tracing::warn!(%error, "start_wrapper.sh cannot check whether the replicated directory is in place");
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
mod tests;
