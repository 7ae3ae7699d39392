//! A module with several replicated directories.

use super::arena::Arena;
use super::copies::{power_on, wait_says};
use super::figures::Figures;
use super::force::wait_state;
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::ensure;
use api::v1::ModuleState;
use std::fs;
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(60);
/// The start of `<rfs>`: replication prefers the second LAN, and names the files that it reintegrates.
const TUNED: &str = r#"<heart><heartbeat name="a"/><heartbeat name="b" ident="flow"/></heart><rfs reidetail="on" reiallowedbw="9000" nbrei="3" "#;

/// Goal: the directories of a module move together, and a copy counts only with all of them. Method: `logs` lies beside `app` on a file
/// system in memory, which a power cut takes away like a broken disk.
pub(super) fn several_directories(arena: &mut Arena) -> anyhow::Result<Figures> {
    install(arena)?;
    append(arena, "s1", 1)?;
    beside(arena, "s1", "test ! -e logs/own; echo s1 >logs/own")?;
    let skcli = arena.cluster().skcli("s1")?;
    let kept = skcli.run(&["module", "diverged", "-m", MODULE])?;
    ensure!(kept.contains("only-on-s2"), "{kept}");

    let epoch = arena.cluster().module_state("s1")?.epoch;
    skcli.run(&["module", "swap", "-m", MODULE, "--wait", "60"])?;
    ensure!(arena.cluster().wait_mirrored(SOON)? == "s2");
    append(arena, "s2", 2)?;
    skcli.run(&["module", "verify", "-m", MODULE])?;
    beside(arena, "s2", "grep s2 logs/own")?;
    arena.lose_lan(2)?;
    append(arena, "s2", 3)?;
    wait_logged(arena, "s2", "over another connection")?;
    arena.mend()?;
    let mut figures = Figures::default();
    let epochs = arena.cluster().module_state("s1")?.epoch - epoch;
    figures.set("epochs_for_swap_and_lost_lan", epochs as f64);
    arena.cluster().wait_mirrored(SOON)?;

    arena.lab_mut().power_cut("s2")?;
    wait_state(arena, "s1", ModuleState::Alone)?;
    append(arena, "s1", 4)?;
    power_on(arena, "s2")?;
    wait_says(arena, "s2", ModuleState::Wait, "logs is empty")?;
    ensure!(arena.cluster().module_state("s1")?.in_sync == ["s1"]);
    let place = ["module", "place", "-m", MODULE, "--server", "s2"];
    let plan = skcli.run(&[&place[..], &["--dry-run"]].concat())?;
    ensure!(
        plan.contains("/logs of s2") && !plan.contains("/app "),
        "{plan}"
    );
    skcli.run(&place)?;
    wait_logged(arena, "s1", "/logs/rows")?;
    arena.cluster().wait_mirrored(SOON)?;

    arena.lab_mut().power_cut("s1")?;
    wait_state(arena, "s2", ModuleState::Alone)?;
    append(arena, "s2", 5)?;
    Ok(figures)
}

fn install(arena: &Arena) -> anyhow::Result<()> {
    let package = package::write_bare(arena.lab())?;
    let logs = package::replicated_directory(arena.lab()).with_file_name("logs");
    let second = format!(
        "<replicated dir=\"{}\"><notreplicated path=\"own\"/></replicated></rfs>",
        logs.display()
    );
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?.replace("<rfs ", TUNED);
    fs::write(&path, text.replace("</rfs>", &second))?;
    for server in ["s1", "s2"] {
        beside(arena, server, "mkdir logs; mount -t tmpfs logs logs")?;
    }
    beside(arena, "s2", "echo s2 | tee logs/only-on-s2 logs/own")?;
    arena.cluster().install_package(&package, "s1")?;
    fs::write(
        &path,
        fs::read_to_string(&path)?.replace("\"own\"", "\"other\""),
    )?;
    let package = package.display().to_string();
    let changed = arena
        .cluster()
        .skcli("s1")?
        .run(&["module", "config", "-m", MODULE, &package]);
    let said = format!("{changed:?}");
    ensure!(said.contains("<notreplicated> cannot change"), "{said}");
    Ok(())
}

/// Appends row number `row` in both directories, which must have all rows before it.
fn append(arena: &Arena, server: &str, row: u32) -> anyhow::Result<()> {
    let script =
        format!("for d in app logs; do echo {row} >>$d/rows; seq {row} | cmp - $d/rows; done");
    beside(arena, server, &script)
}

/// Runs a script in the parent of both directories.
fn beside(arena: &Arena, server: &str, script: &str) -> anyhow::Result<()> {
    let parent = package::replicated_directory(arena.lab()).with_file_name("");
    arena.run(
        server,
        &format!("set -e; cd {}; {script}", parent.display()),
    )
}

fn wait_logged(arena: &Arena, server: &str, text: &str) -> anyhow::Result<()> {
    let log = arena.lab().server(server)?.log();
    wait::until(&format!("{server} to log {text:?}"), SOON, || {
        let logged = fs::read_to_string(log).map_err(|error| error.to_string())?;
        logged
            .contains(text)
            .then_some(())
            .ok_or("it has not".to_owned())
    })?;
    Ok(())
}
