//! Verification, repair, the progress of a reintegration, and replication by schedule, as an operator uses them.

use super::arena::Arena;
use super::copies::wait_says;
use super::figures::Figures;
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::ensure;
use api::v1::ModuleState;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
const REFUSED: i32 = 4;
const DIFFERS: i32 = 6;

pub(super) fn verified_and_scheduled(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = package::write_bare(arena.lab())?;
    arena.cluster().install_package(&package, "s1")?;
    damage_is_repaired(arena, &package)?;
    progress_outlasts_a_cut(arena, &package)?;
    stale_copy_waits(arena, &package)?;
    Ok(Figures::default())
}

fn damage_is_repaired(arena: &Arena, package: &Path) -> anyhow::Result<()> {
    write(arena, "seq 100000 >table")?;
    typed(arena, "verify", 0)?;
    let file = fs::File::options()
        .write(true)
        .open(below_s2(arena, "table"))?;
    let modified = file.metadata()?.modified()?;
    file.write_all_at(b"X", 5000)?;
    file.set_modified(modified)?;
    drop(file);
    let epoch = arena.cluster().module_state("s1")?.epoch;
    let said: Value = serde_json::from_str(&typed(arena, "verify --json", DIFFERS)?)?;
    let page = json!([{ "offset": 4096, "length": 4096 }]);
    ensure!(said["found"]["differences"][0]["ranges"] == page, "{said}");
    for (verb, code) in [
        ("verify --repair --dry-run", DIFFERS),
        ("resync --dry-run", 0),
    ] {
        let plan = typed(arena, verb, code)?;
        ensure!(plan.contains("risk: s2 cannot take over"), "{plan}");
    }
    ensure!(arena.cluster().module_state("s1")?.epoch == epoch);
    typed(arena, "verify --repair", 0)?;
    ensure!(!fs::read(below_s2(arena, "table"))?.contains(&b'X'));
    wait_shown(arena, "diverged", "table")?;

    fs::write(below_s2(arena, "stray"), "")?;
    configure(arena, package, r#"verifyat="* * * * * *""#)?;
    wait_shown(arena, "state", "2 differences")?;
    wait_shown(arena, "log", "stray\" (extra)")?;
    typed(arena, "resync --wait 30", 0)?;
    ensure!(!below_s2(arena, "stray").exists());
    Ok(())
}

fn progress_outlasts_a_cut(arena: &Arena, package: &Path) -> anyhow::Result<()> {
    configure(arena, package, r#"reiallowedbw="1000""#)?;
    typed(arena, "stop --wait 30", 0)?;
    ensure!(typed(arena, "verify", REFUSED)?.contains("not in sync"));
    write(arena, "head -c 6M /dev/urandom >large")?;
    typed(arena, "start", 0)?;
    wait_shown(arena, "state", "left, limited by reiallowedbw")?;
    let mut seen = vec![progress(arena)?];
    typed(arena, "stop --wait 30", 0)?;
    typed(arena, "start", 0)?;
    wait::answer("the end of the reintegration", || {
        let now = progress(arena)?;
        seen.push(now.clone());
        ensure!(now["percent"] == 100 && now["interruptions"] == 1, "{now}");
        Ok(())
    })?;
    ensure!(
        seen.is_sorted_by_key(|each| each["percent"].as_u64()),
        "{seen:?}"
    );
    Ok(())
}

fn stale_copy_waits(arena: &mut Arena, package: &Path) -> anyhow::Result<()> {
    const LEAP_DAY: &str = r#"syncat="0 1 29 2 *""#;
    configure(arena, package, LEAP_DAY)?;
    wait_says(arena, "s2", ModuleState::Wait, "-02-29 01:00:00")?;
    write(arena, "echo 1 >late")?;
    typed(arena, "start --wait 30", 0)?;
    ensure!(!below_s2(arena, "late").exists());
    configure(arena, package, r#"syncat="*/2 * * * * *""#)?;
    arena.cluster().wait_mirrored(SOON)?;
    configure(arena, package, LEAP_DAY)?;
    wait_says(arena, "s2", ModuleState::Wait, "-02-29 01:00:00")?;
    ensure!(below_s2(arena, "late").exists() && progress(arena)?["from_journals"] == true);
    arena.lab_mut().power_cut("s1")?;
    wait_says(arena, "s2", ModuleState::Wait, "waits for s1")
}

/// Types a verb of `skcli module` on the secondary, and returns all that it printed.
fn typed(arena: &Arena, verb: &str, code: i32) -> anyhow::Result<String> {
    let line = format!("module {verb} -m {MODULE}");
    let done = arena
        .cluster()
        .skcli("s2")?
        .try_run(&line.split(' ').collect::<Vec<_>>())?;
    ensure!(
        done.status.and_then(|status| status.code()) == Some(code),
        "{line}: {}",
        done.summary()
    );
    Ok(done.stdout + &done.stderr)
}

fn wait_shown(arena: &Arena, verb: &str, text: &str) -> anyhow::Result<()> {
    Ok(wait::answer(&format!("{verb} to show {text:?}"), || {
        let shown = arena
            .cluster()
            .skcli("s1")?
            .run(&["module", verb, "-m", MODULE])?;
        ensure!(shown.contains(text), "{shown}");
        Ok(())
    })?)
}

fn progress(arena: &Arena) -> anyhow::Result<Value> {
    let state: Value = serde_json::from_str(&typed(arena, "state --json", 0)?)?;
    Ok(state["servers"][1]["reintegration"].clone())
}

/// Puts the package in force with one more attribute of `<rfs>`.
fn configure(arena: &Arena, package: &Path, attribute: &str) -> anyhow::Result<()> {
    let path = package.join("conf/userconfig.xml");
    let plain = fs::read_to_string(&path)?;
    fs::write(&path, plain.replace("<rfs ", &format!("<rfs {attribute} ")))?;
    typed(arena, &format!("config {}", package.display()), 0)?;
    Ok(fs::write(&path, plain)?)
}

fn write(arena: &Arena, script: &str) -> anyhow::Result<()> {
    let directory = package::replicated_directory(arena.lab());
    arena.run("s1", &format!("cd {} && {script}", directory.display()))
}

fn below_s2(arena: &Arena, name: &str) -> PathBuf {
    arena.lab().data_below("s2").join(MODULE).join(name)
}
