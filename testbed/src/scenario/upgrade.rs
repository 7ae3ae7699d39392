//! A rolling upgrade: two servers that are one release apart.

pub(super) mod by_command;

use super::arena::{Arena, CONVERGE_DEADLINE};
use super::failover::SERVED_DEADLINE;
use super::figures::Figures;
use crate::cluster::MODULE;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};

/// Names the `sknode` of the earlier release.
const EARLIER_ENV: &str = "SIDEKICK_EARLIER_SKNODE";

/// Goal: each release leads and follows the other, and opens what the other has stored. Method: s2 goes back to the earlier release.
pub(super) fn earlier_release(arena: &mut Arena) -> anyhow::Result<Figures> {
    let earlier = earlier_sknode()?;
    let this = crate::lab::program("sknode")?;
    let program_of = |server: &str| if server == "s2" { &earlier } else { &this };
    restart(arena, "s2", &earlier)?;
    for _each_way in 0..2 {
        let other = arena.cluster().other(&arena.ready()?)?;
        let began = wait::boot_ns();
        let swap = ["module", "swap", "-m", MODULE];
        arena.cluster().skcli("s1")?.json(&swap)?;
        arena.wait_served_by(&other, began, SERVED_DEADLINE)?;
    }
    for _each_way in 0..2 {
        let primary = arena.ready()?;
        restart(arena, &primary, program_of(&primary))?;
        ensure!(arena.ready()? != primary, "nobody took over from {primary}");
    }
    restart(arena, "s2", &this)?;
    Ok(Figures::default())
}

pub(super) fn earlier_sknode() -> anyhow::Result<PathBuf> {
    let earlier = std::env::var_os(EARLIER_ENV).map(PathBuf::from);
    earlier.filter(|path| path.is_file()).with_context(|| {
        format!("{EARLIER_ENV} names no file: build the earlier release, and set it to that sknode")
    })
}

fn restart(arena: &mut Arena, server: &str, program: &Path) -> anyhow::Result<()> {
    arena.ready()?;
    let other = arena.cluster().other(server)?;
    arena.lab_mut().kill_daemon(server)?;
    let alone = [api::v1::ModuleState::Alone];
    arena
        .cluster()
        .wait_state(&other, &alone, SERVED_DEADLINE)?;
    let began = wait::boot_ns();
    arena.lab_mut().start_program(server, program)?;
    arena.wait_settled(began, CONVERGE_DEADLINE).map(drop)
}
