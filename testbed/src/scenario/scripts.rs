//! The rarer scripts of a module, and rules on its built-in resources.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use super::remedies::{SOON, TELL, ran, type_on, wait_text};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};

const RULES: &str = r#"<failover period="100ms" handle_time="100ms"><![CDATA[
broken: if (custom.board == down && heartbeat.* == up && remote.rfs.uptodate == up) then stopstart();
closed: if (custom.gate == down && usersetting.failover == up) then wait();
stale: if (rfs.uptodate == down) then wait();
eager: if (custom.eager == up && state.local == up) then swap();
]]></failover></service>"#;
const SAY: &str = "#!/bin/sh\necho \"$*\"\n";
/// The application speaks again after the stop script has.
const START: &str = r#"#!/bin/sh
cd "$SAFEUSERVAR"
echo "$*"
(until [ -e ending ]; do sleep 0.05; done; sleep 0.05; echo goodbye; rm ending) &
"#;
const STOP: &str = r#"#!/bin/sh
cd "$SAFEUSERVAR"
echo "$*"
skcli module set -r custom.board -v up
touch ending
while [ -e ending ]; do sleep 0.02; done
"#;

/// Goal: each script runs when the documentation says, with its arguments, and log and explanation tell what a rule has done.
pub(super) fn scripts_and_rules(arena: &mut Arena) -> anyhow::Result<Figures> {
    let module = install(arena)?;
    expect(
        arena,
        "s1",
        "safekit state -v -m app",
        &["PRIM", "state of app"],
    )?;
    expect(arena, "s2", "safekit level -m app", &["level of app"])?;
    expect(arena, "s2", "safekit level", &[env!("CARGO_PKG_VERSION")])?;
    expect(arena, "w", "module state -v app", &["PRIM", "was not run"])?;
    expect_failure(arena, "s1", "safekit confcheck -m app", "no licence")?;
    fs::write(module.join("bin/postconfig"), SAY)?;
    type_on(
        arena,
        "s1",
        &format!("module config app {}", module.display()),
    )?;
    expect(arena, "s2", "module log app", &["[postconfig]"])?;
    let log = type_on(arena, "s1", "module log app")?;
    ensure!(
        !log.contains("[postconfig]"),
        "it ran beside the application: {log}"
    );
    rules_move_the_role(arena)?;
    a_stale_copy_does_not_lead(arena)?;
    wrappers_run_a_light_module(arena, &module)?;
    Ok(Figures::default())
}

fn install(arena: &Arena) -> anyhow::Result<PathBuf> {
    let tells = "#!/bin/sh\necho \"$SK_SCRIPT of $SK_MODULE\"\n";
    let scripts = [
        ("start_prim", START),
        ("stop_prim", STOP),
        ("_rfs_in_sync", SAY),
        ("_rfs_out_of_sync", SAY),
        ("state", tells),
        ("level", tells),
        ("confcheck", "#!/bin/sh\necho no licence; exit 3\n"),
    ];
    let module = write_module(arena, "", &scripts)?;
    let path = module.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?.replace("<rfs ", "<rfs scripts=\"on\" ");
    fs::write(&path, text.replace("</service>", RULES))?;
    arena.cluster().install_package(&module, "s1")?;
    expect(arena, "s1", "module log app", &["[_rfs_in_sync]"])?;
    Ok(module)
}

fn rules_move_the_role(arena: &Arena) -> anyhow::Result<()> {
    type_on(arena, "s1", "module set -m app -r custom.board -v down")?;
    let story = [
        "[start_prim] WAIT PRIM start",
        "ERROR  [sidekick] broken",
        "[stop_prim] PRIM STOP stopstart",
        "[start_prim] goodbye",
        "[postconfig]",
    ];
    expect(arena, "s1", "module log app", &story)?;
    expect(
        arena,
        "s2",
        "module explain app",
        &["after a failure: s2 is primary", "broken: custom.board"],
    )?;
    arena.primary()?;
    type_on(arena, "s2", "module set -m app -r custom.gate -v down")?;
    expect(
        arena,
        "s2",
        "module log app",
        &["[stop_prim] PRIM WAIT stopwait"],
    )?;
    expect(arena, "s1", "module explain app", &["closed: custom.gate"])?;
    type_on(arena, "s2", "module set -m app -r custom.gate -v up")?;
    arena.primary().map(drop)
}

fn a_stale_copy_does_not_lead(arena: &Arena) -> anyhow::Result<()> {
    arena.lab().isolate("s2")?;
    expect(arena, "s1", "module log app -n 1", &["[_rfs_out_of_sync]"])?;
    wait::until("a silent server", SOON, || {
        let all = arena
            .cluster()
            .own_state("s1")
            .map_err(|e| format!("{e:#}"))?
            .resources;
        let has = |name: &str, value: &str| {
            all.iter()
                .any(|each| each.name == name && each.value == value)
        };
        let is_silent = has("heartbeat.default", "down")
            && has("state.remote", "unknown")
            && has("rfs.synced", "down");
        is_silent.then_some(()).ok_or(format!("{all:?}"))
    })?;
    type_on(arena, "s1", "module set -m app -r custom.eager -v up")?;
    type_on(arena, "s1", "module stop app --wait 30")?;
    let stopped = wait::answer("the record of s1", || arena.cluster().module_state("s1"))?.epoch;
    arena.lab().heal()?;
    // The rule holds as soon as s2 has applied its drop, and s1 still leads in that record.
    wait::until("s2 to know of the stop", SOON, || {
        let state = arena.cluster().module_state("s2");
        let epoch = state.map_err(|e| format!("{e:#}"))?.epoch;
        (epoch >= stopped)
            .then_some(())
            .ok_or(format!("epoch {epoch}"))
    })?;
    expect(
        arena,
        "s2",
        "module state app",
        &["waits by the rule stale"],
    )?;
    expect_failure(
        arena,
        "s2",
        "module set -m app -r rfs.uptodate -v up",
        "it cannot be set",
    )?;
    let primary = arena.cluster().module_state("s2")?.primary;
    ensure!(primary.is_empty(), "{primary} leads");
    Ok(())
}

fn wrappers_run_a_light_module(arena: &Arena, module: &Path) -> anyhow::Result<()> {
    const RUN: &str = "start_both WAIT UP start\nstop_both UP STOP stop\n";
    fs::write(
        module.join("conf/userconfig.xml"),
        r#"<safe><service mode="light"><user/></service></safe>"#,
    )?;
    fs::write(module.join("bin/start_both"), TELL)?;
    fs::write(module.join("bin/stop_both"), TELL)?;
    arena.wait_members()?;
    type_on(
        arena,
        "s1",
        &format!("module install {} -m cache", module.display()),
    )?;
    type_on(arena, "s1", "module start cache --all --wait 30")?;
    let ran = ran(arena, "s1", "cache");
    let run_both = |succeeds: bool| {
        for name in ["start_wrapper.sh", "stop_wrapper.sh"] {
            let path = ran.with_file_name(name);
            let done = arena
                .lab()
                .exec("s1", &[path.to_str().context("a path")?], SOON)?;
            ensure!(done.is_success() == succeeds, "{name}: {}", done.summary());
        }
        Ok(())
    };
    run_both(false)?;
    type_on(arena, "s1", "module stop cache --wait 30")?;
    wait_text(&ran, RUN)?;
    run_both(true)?;
    wait_text(&ran, RUN)
}

/// Waits until a command prints these texts, in this order.
fn expect(arena: &Arena, server: &str, command: &str, texts: &[&str]) -> anyhow::Result<()> {
    Ok(wait::until(
        &format!("{texts:?} from {command} on {server}"),
        SOON,
        || {
            let said = type_on(arena, server, command).map_err(|e| format!("{e:#}"))?;
            let rest = texts
                .iter()
                .try_fold(said.as_str(), |rest, text| Some(rest.split_once(text)?.1));
            rest.map(drop).ok_or(said)
        },
    )?)
}

fn expect_failure(arena: &Arena, server: &str, command: &str, text: &str) -> anyhow::Result<()> {
    let words: Vec<&str> = command.split(' ').collect();
    let done = arena.cluster().skcli(server)?.try_run(&words)?;
    let is_said = done.stdout.contains(text) || done.stderr.contains(text);
    ensure!(
        !done.is_success() && is_said,
        "{command}: {}",
        done.summary()
    );
    Ok(())
}
