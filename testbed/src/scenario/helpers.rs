//! The processes that `prestart` leaves running.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use super::remedies::{SOON, ran, type_on};
use crate::cluster::MODULE;
use crate::wait;
use anyhow::ensure;
use api::v1::ModuleState;
use std::fs;

const WATCHING: &str = r#"<errd polltimer="1s"><proc name="sk_helper" class="pre" action="restart"/></errd>
<failover period="100ms" handle_time="100ms">unhelped: if (custom.helper == down) then wait();</failover></service>"#;
/// After the call `stand`, its helper stands in the directory, and the module waits for the next one. The run that starts it
/// continues after it has ended the wait.
const PRESTART: &str = r#"#!/bin/sh
echo >>"$SAFEUSERVAR/begun"
if mv "$SAFEUSERVAR/stand" "$SAFEUSERVAR/slow"; then
    skcli module set -r custom.helper -v down
    cd "$SK_DIRECTORY"
    sleep 1000 &
else
    "$SAFEUSERBIN/sk_helper" &
    skcli module set -r custom.helper -v up
    if rm "$SAFEUSERVAR/slow"; then sleep 1; fi
fi
echo $! >>"$SAFEUSERVAR/ran"
"#;
/// Gives a helper the time to answer after the last unmount.
const TRANSITION: &str =
    "#!/bin/sh\n[ $2 != STOP ] || { touch \"$SAFEUSERVAR/ping\"; sleep 0.2; }\n";
/// Keeps the mount busy.
const STATE: &str =
    "#!/bin/sh\ncd \"$SK_DIRECTORY\"\ntouch \"$SAFEUSERVAR/asked\"\nexec sleep 1000\n";
/// Answers a call by removing it. After the call `write` it keeps a replicated file open and writes to it.
const HELPER: &str = r#"#!/bin/sh
cd "$SAFEUSERVAR"
exec 3>/dev/null
while sleep 0.02; do
    if [ -e write ]; then exec 3>>"$SK_DIRECTORY/of-helper"; rm write; fi
    if [ -e ping ]; then rm ping; fi
    echo line >&3
done
"#;

/// Goal: a helper lives from `prestart` to `poststop`. When it has to die earlier, it comes back without a failure that counts for
/// `maxloop`, and the copies stay equal.
pub(super) fn prestart_helpers(arena: &mut Arena) -> anyhow::Result<Figures> {
    install(arena)?;
    type_on(arena, "s1", "module restart app --wait 30")?;
    a_swap_ends_an_asked_script(arena)?;
    expect_starts(arena, [1, 1])?;

    call(arena, "s2", "write")?;
    type_on(arena, "s2", "module swap app --wait 30")?;
    expect_starts(arena, [1, 2])?;

    call(arena, "s1", "write")?;
    arena.lab().isolate("s1")?;
    arena
        .cluster()
        .wait_state("s2", &[ModuleState::Alone], SOON)?;
    arena.lab().heal()?;
    expect_starts(arena, [2, 2])?;
    arena.verify_trees()?;
    for server in ["s1", "s2"] {
        let log = type_on(arena, server, "module log app")?;
        ensure!(!log.contains("ERROR"), "{server}: {log}");
    }

    let helper = living(arena, "s2")?.concat();
    arena.lab().exec("s2", &["kill", &helper], SOON)?;
    expect_starts(arena, [2, 3])?;

    type_on(arena, "s2", "module stop app --all --wait 30")?;
    wait::until("the end of the helpers", SOON, || {
        let left = ["s1", "s2"].map(|server| living(arena, server));
        let are_gone = left
            .iter()
            .all(|each| each.as_ref().is_ok_and(Vec::is_empty));
        are_gone.then_some(()).ok_or(format!("{left:?}"))
    })?;
    a_server_that_waits_gets_its_helper_back(arena)?;
    Ok(Figures::default())
}

fn a_swap_ends_an_asked_script(arena: &Arena) -> anyhow::Result<()> {
    let asked = ran(arena, "s1", MODULE).with_file_name("asked");
    let skcli = arena.cluster().skcli("s1")?;
    std::thread::scope(|scope| {
        let asking = scope.spawn(move || skcli.run(&["module", "state", "-v", "app"]));
        wait::until("the script state", SOON, || {
            fs::metadata(&asked).map_err(|error| error.to_string())
        })?;
        type_on(arena, "s1", "module swap app --wait 30")?;
        let said = asking.join().expect("a command does not panic")?;
        ensure!(said.contains("SIGKILL"), "{said}");
        Ok(())
    })
}

fn a_server_that_waits_gets_its_helper_back(arena: &Arena) -> anyhow::Result<()> {
    for server in ["s1", "s2"] {
        let ran = ran(arena, server, MODULE);
        ensure!(
            ran.with_file_name("ping").exists(),
            "a helper ran on the bare directory of {server}"
        );
        fs::write(ran.with_file_name("stand"), "")?;
    }
    type_on(arena, "s2", "module start app --all")?;
    expect_starts(arena, [4, 5])
}

fn install(arena: &Arena) -> anyhow::Result<()> {
    let scripts = [
        ("start_prim", "#!/bin/sh\n"),
        ("stop_prim", "#!/bin/sh\n"),
        ("prestart", PRESTART),
        ("transition", TRANSITION),
        ("state", STATE),
        ("sk_helper", HELPER),
    ];
    let module = write_module(arena, "", &scripts)?;
    let path = module.join("conf/userconfig.xml");
    fs::write(
        &path,
        fs::read_to_string(&path)?.replace("</service>", WATCHING),
    )?;
    arena.cluster().install_package(&module, "s1")?;
    expect_starts(arena, [1, 1])
}

/// Waits until `prestart` has run so often on each server, and one helper answers there.
fn expect_starts(arena: &Arena, expected: [usize; 2]) -> anyhow::Result<()> {
    arena.primary()?;
    for (server, expected) in ["s1", "s2"].into_iter().zip(expected) {
        wait::until(
            &format!("{expected} runs of prestart on {server}"),
            SOON,
            || {
                let started = fs::read_to_string(ran(arena, server, MODULE)).unwrap_or_default();
                (started.lines().count() == expected)
                    .then_some(())
                    .ok_or(started)
            },
        )?;
        let begun = fs::read(ran(arena, server, MODULE).with_file_name("begun"))?.len();
        ensure!(
            begun == expected,
            "prestart was interrupted on {server}: {begun} runs began, {expected} finished"
        );
        call(arena, server, "ping")?;
        let living = living(arena, server)?;
        ensure!(living.len() == 1, "helpers on {server}: {living:?}");
    }
    Ok(())
}

fn call(arena: &Arena, server: &str, word: &str) -> anyhow::Result<()> {
    let file = ran(arena, server, MODULE).with_file_name(word);
    fs::write(&file, "")?;
    Ok(wait::until("the answer of a helper", SOON, || {
        (!file.exists())
            .then_some(())
            .ok_or(format!("{word} on {server}"))
    })?)
}

/// The process ids of the helpers that live on a server.
fn living(arena: &Arena, server: &str) -> anyhow::Result<Vec<String>> {
    let started = fs::read_to_string(ran(arena, server, MODULE))?
        .trim()
        .replace('\n', ",");
    let listed = arena
        .lab()
        .exec(server, &["ps", "-o", "pid=,stat=", "-p", &started], SOON)?;
    let alive = listed.stdout.lines().filter(|line| !line.contains('Z'));
    Ok(alive
        .filter_map(|line| Some(line.split_whitespace().next()?.to_owned()))
        .collect())
}
