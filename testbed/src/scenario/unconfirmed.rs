//! Planned hand-overs in which the secondary refuses a change while the mount of the primary comes off (R16).

use super::arena::{Arena, hold};
use super::figures::Figures;
use super::force::{below, write};
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// The drain has ended by then, and the unmount still waits for the program outside the module.
const INTO_UNMOUNT: Duration = Duration::from_secs(1);
/// Keeps the mount busy from the directory `$1`, and makes files there until it is cut off.
const OUTSIDER: &str =
    r#"cd "$1" && n=0 && while touch "$n" 2>/dev/null; do n=$((n + 1)); sleep 0.1; done"#;

/// Goal: neither a switchover, nor a stop, nor the end of the daemon gives the role to a copy that has just refused a change.
pub(super) fn secondary_does_not_confirm(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    let skcli = arena.cluster().skcli("s1")?;

    let swap = damaged_during(arena, "swap", |_| {
        skcli.try_run(&["module", "swap", "-m", MODULE])
    })?;
    let is_refused = !swap.is_success() && swap.stderr.contains("did not confirm");
    ensure!(is_refused, "{}", swap.summary());
    s1_leads_again(arena)?;

    damaged_during(arena, "stop", |_| {
        skcli.run(&["module", "stop", "-m", MODULE, "--wait", "60"])
    })?;
    only_s1_counts(arena)?;
    skcli.run(&["module", "start", "-m", MODULE])?;
    s1_leads_again(arena)?;

    damaged_during(arena, "end", |arena| {
        arena.lab_mut().terminate_daemon("s1", SOON)
    })?;
    only_s1_counts(arena)?;
    arena.lab_mut().start_daemon("s1")?;
    s1_leads_again(arena)?;
    Ok(Figures::default())
}

/// Takes the directory `name` away from the copy of s2 while `hand_over` waits for a program that works in it.
fn damaged_during<T>(
    arena: &mut Arena,
    name: &str,
    hand_over: impl FnOnce(&mut Arena) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    arena.run_on_mount(&format!("mkdir {name}"), SOON)?;
    let directory = package::replicated_directory(arena.lab()).join(name);
    let mut outsider = arena.lab().command("s1", &["sh", "-c", OUTSIDER, "-"])?;
    let mut outsider = outsider.arg(directory).spawn()?;
    let theirs = below(arena, "s2", name);
    wait::answer("the first file", || Ok(fs::metadata(theirs.join("0"))?))?;
    let log = arena.lab().server("s1")?.log().to_owned();
    let unmounts = || anyhow::Ok(fs::read_to_string(&log)?.matches("DrainAndUnmount").count());
    let before = unmounts()?;
    let damage = || {
        wait::answer("the unmount", || {
            ensure!(unmounts()? > before, "it has not begun");
            Ok(())
        })?;
        hold(wait::boot_ns(), INTO_UNMOUNT);
        let away = theirs.with_extension("away");
        fs::rename(&theirs, &away)?;
        anyhow::Ok(fs::remove_dir_all(away)?)
    };
    let done = std::thread::scope(|scope| {
        let damaged = scope.spawn(damage);
        let done = hand_over(arena);
        damaged.join().expect("the damage does not panic").and(done)
    })?;
    wait::end_of(&mut outsider, SOON)?.context("the program was not cut off")?;
    Ok(done)
}

fn only_s1_counts(arena: &Arena) -> anyhow::Result<()> {
    let what = "the end of the hand-over";
    let state = wait::answer(what, || {
        let state = arena.cluster().module_state("s2")?;
        ensure!(state.in_sync.len() == 1, "both copies count");
        Ok(state)
    })?;
    ensure!(
        state.in_sync == ["s1"],
        "the damaged copy counts: {state:?}"
    );
    Ok(())
}

fn s1_leads_again(arena: &Arena) -> anyhow::Result<()> {
    let primary = arena.cluster().wait_mirrored(SOON)?;
    ensure!(primary == "s1", "the damaged copy leads");
    write(arena, "s1", "row", "both have it")?;
    arena.verify_trees().map(drop)
}
