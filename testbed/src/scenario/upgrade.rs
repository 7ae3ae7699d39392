//! A rolling upgrade: two servers that are one release apart.

pub(super) mod by_command;

use super::arena::{Arena, CONVERGE_DEADLINE};
use super::failover::{SERVED_DEADLINE, primary_power_cut};
use super::figures::Figures;
use super::membership::{ask, found, join, must, token, wait_fresh};
use super::pairs;
use crate::cluster::MODULE;
use crate::cluster::package::{self, Acknowledgement, Cache};
use crate::lab::Tiebreaker;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// Names the `sknode` of the earlier release.
const EARLIER_ENV: &str = "SIDEKICK_EARLIER_SKNODE";

/// Goal: each release leads and follows the other, and opens what the other has stored. Method: s2 goes back to the earlier release.
pub(super) fn earlier_release(arena: &mut Arena) -> anyhow::Result<Figures> {
    let earlier = earlier_sknode()?;
    let this = crate::lab::program("sknode")?;
    let program_of = |server: &str| if server == "s2" { &earlier } else { &this };
    restart(arena, "s2", &earlier)?;
    if std::process::Command::new(&earlier)
        .arg("--version")
        .output()?
        .stdout
        == b"sknode 0.1.0\n"
    {
        new_words_are_refused(arena)?;
    }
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

/// A module with a word that s2 cannot read is not installed, and the error names s2.
fn new_words_are_refused(arena: &Arena) -> anyhow::Result<()> {
    const NAME: &str = "newer";
    let (cluster, lab) = (arena.cluster(), arena.lab());
    for server in cluster.server_names() {
        fs::create_dir_all(lab.data_below(&server).join(NAME))?;
    }
    let written = lab.site().directory().join("packages").join(NAME);
    fs::create_dir_all(written.join("conf"))?;
    let plain = package::bare_configuration(&lab.data_path().join(NAME).display().to_string());
    let install = format!(
        "module install {} -m {NAME} --servers s1,s2",
        written.display()
    );
    for (ack, cache) in [
        (Acknowledgement::Disk, Cache::Writebehind),
        (Acknowledgement::Semisync, Cache::Writethrough),
    ] {
        fs::write(written.join("conf/userconfig.xml"), &plain)?;
        package::set_mode(&written, ack, cache)?;
        pairs::refused(arena, "s1", &install, "s2 runs an earlier release")?;
        let count = cluster.modules("s1")?.len();
        ensure!(
            count == 1,
            "the cluster has {count} modules after a refused installation"
        );
    }
    Ok(())
}

/// Goal: a pair of the earlier release gets a store when both servers are updated, and then survives its first server.
pub(super) fn earlier_pair(arena: &mut Arena) -> anyhow::Result<Figures> {
    let earlier = earlier_sknode()?;
    for server in ["s2", "s1"] {
        ask(arena, server, &["cluster", "leave", "--alone", "--yes"])?;
        wait_fresh(arena, server)?;
        arena
            .lab_mut()
            .terminate_daemon(server, CONVERGE_DEADLINE)?;
        arena.lab_mut().start_program(server, &earlier)?;
        wait_fresh(arena, server)?;
    }
    found(arena, "s1", "earlier")?;
    let token = token(arena, "s1", false)?;
    must("s2 joins", &join(arena, "s1", "s2", &token, &[])?)?;
    arena.start_module()?;
    let set = arena.cluster_mut().prepare_tiebreaker(Tiebreaker::Share)?;
    for (server, other) in [("s2", "s1"), ("s1", "s2")] {
        arena.make_primary(other)?;
        if other == "s2" {
            pairs::refused(arena, other, &set, "release")?;
        }
        arena
            .lab_mut()
            .terminate_daemon(server, CONVERGE_DEADLINE)?;
        arena.lab_mut().start_daemon(server)?;
        arena.ready()?;
    }
    arena
        .cluster_mut()
        .set_tiebreaker(Some(Tiebreaker::Share))?;
    arena.make_primary("s1")?;
    let mut figures = primary_power_cut(arena)?;
    figures.set(Figures::ROWS, arena.audit()?.acknowledged as f64);
    Ok(figures)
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
