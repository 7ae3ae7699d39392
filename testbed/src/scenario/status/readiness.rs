//! The readiness check on real servers: accounts, exports and clocks of their own.

use super::Watcher;
use crate::cluster::package::replicated_directory;
use crate::lab::WallClock;
use crate::scenario::arena::Arena;
use crate::wait;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::fs;

const OWNERS: &str = "owners_differ:app";

/// Goal: the check finds at once what the status then shows, an accepted finding counts on no member, and a remedy ends a finding.
/// Method: s1 gets an `/etc` of its own and the witness a clock of its own, while s2 is primary.
pub(super) fn findings_come_and_go(arena: &Arena, watcher: &Watcher) -> anyhow::Result<()> {
    wait::answer("a check without a finding", || check(arena, "s2", &[]))?;
    let (etc, app) = (
        arena.lab().site().directory().join("etc"),
        replicated_directory(arena.lab()),
    );
    fs::create_dir(&etc)?;
    fs::write(etc.join("passwd"), "shop:x:4101:0::/:/bin/sh\n")?;
    fs::write(etc.join("exports"), format!("{} *(rw)\n", app.display()))?;
    let (etc, app) = (etc.display(), app.display());
    arena.run("s2", &format!("mkdir -p {app}/a/b; chown 4101 {app}/a/b"))?;
    arena.run("s1", &format!("mount --bind {etc} /etc"))?;
    set_clock_of_witness(arena, 60)?;
    let all = [OWNERS, "nfs_export:app:s1", "clock_differs:w"];
    check(arena, "s2", &all)?;
    watcher.until("the findings in the status", |seen| {
        all.iter().all(|id| counted(seen).contains(id)) && seen["modules"][0]["sign"] == "at_risk"
    })?;

    let s1 = arena.cluster().skcli("s1")?;
    for id in all {
        s1.run(&["cluster", "accept", id, "--reason", "only a lab"])?;
    }
    check(arena, "w", &[])?;
    let status = s1.run(&["status"])?;
    ensure!(status.contains("user shop\n  why:  only a lab"), "{status}");
    s1.run(&["cluster", "accept", OWNERS, "--revoke"])?;
    check(arena, "s2", &[OWNERS])?;

    arena.run("s1", "umount --lazy /etc")?;
    set_clock_of_witness(arena, 0)?;
    check(arena, "s1", &[])
}

fn set_clock_of_witness(arena: &Arena, offset_s: i64) -> anyhow::Result<()> {
    let clock = WallClock {
        offset_s,
        drift_ppm: 0,
    };
    arena.lab().set_wall_clock("w", clock)
}

/// The ids of the troubles that nobody has accepted.
fn counted(overview: &Value) -> Vec<&str> {
    let troubles = overview["troubles"].as_array().into_iter().flatten();
    let counted = troubles.filter(|each| each["accepted"].is_null());
    counted.filter_map(|each| each["id"].as_str()).collect()
}

/// Other troubles, such as a full disk of this machine, count for the exit code alone.
fn check(arena: &Arena, member: &str, expected: &[&str]) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli(member)?;
    let done = skcli.try_run(&["cluster", "check", "--json"])?;
    let overview: Value = serde_json::from_str(&done.stdout).with_context(|| done.summary())?;
    let troubles = overview["troubles"]
        .as_array()
        .with_context(|| done.summary())?;
    let findings = troubles
        .iter()
        .filter(|each| each["accepted"].is_null() && each["accept_command"] != "");
    let ids: Vec<&str> = findings.filter_map(|each| each["id"].as_str()).collect();
    ensure!(ids == expected, "{ids:?} instead of {expected:?}");
    let sign = &overview["headline"]["sign"];
    let is_well = counted(&overview).is_empty() && sign == "ready";
    let code = done.status.and_then(|status| status.code());
    ensure!(
        code == Some(if is_well { 0 } else { 7 }),
        "{}",
        done.summary()
    );
    ensure!(
        sign != "at_risk" || !counted(&overview).is_empty(),
        "{overview}"
    );
    Ok(())
}
