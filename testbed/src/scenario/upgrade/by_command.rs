//! `skcli cluster upgrade` on one mirror. `topologies/upgrades.rs` has it on several modules.

use crate::cluster::MODULE;
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE};
use crate::scenario::failover::SERVED_DEADLINE;
use crate::scenario::figures::Figures;
use crate::scenario::pairs;
use crate::wait;
use anyhow::ensure;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

/// The number of events so far whose text has these words. An empty `module` means the cluster itself.
pub(in crate::scenario) fn count(
    arena: &Arena,
    module: &str,
    words: &str,
) -> anyhow::Result<usize> {
    let events = arena.all_events()?;
    let of_module = events.iter().filter(|event| event.module == module);
    Ok(of_module.filter(|event| event.text.contains(words)).count())
}

/// Upgrades every member by a command on `server`. Checks that the command has followed to the end, over the restart of its own daemon,
/// and that each member has started once.
pub(in crate::scenario) fn upgrade_all(arena: &Arena, server: &str) -> anyhow::Result<()> {
    let starts = || -> anyhow::Result<Vec<u64>> {
        let mut runs = Vec::new();
        for member in arena.lab().servers() {
            let file = member.root().join("var/lib/sidekick/incarnation");
            runs.push(fs::read_to_string(file)?.trim().parse()?);
        }
        Ok(runs)
    };
    let before = starts()?;
    let command = ["cluster", "upgrade", "--all", "--settle=0", "--timeout=30"];
    let said = arena.cluster().skcli(server)?.run(&command)?;
    let after = starts()?;
    ensure!(
        said.ends_with("the upgrade is done\n")
            && before.iter().zip(&after).all(|(old, new)| old + 1 == *new),
        "the daemons went from the runs {before:?} to {after:?}, and skcli said:\n{said}"
    );
    Ok(())
}

/// Goal: one command restarts all members, and the application moves once. The oracles look for lost rows.
pub(in crate::scenario) fn mirror(arena: &mut Arena) -> anyhow::Result<Figures> {
    let primary = arena.ready()?;
    let skcli = arena.cluster().skcli(&primary)?;
    let said = skcli.run(&["cluster", "upgrade"])?;
    ensure!(said.starts_with("nothing to do"), "no new program: {said}");
    let before = count(arena, MODULE, "planned switchover")?;
    let began = wait::boot_ns();
    upgrade_all(arena, &primary)?;
    let now = arena.wait_settled(wait::boot_ns(), CONVERGE_DEADLINE)?;
    let switchovers = count(arena, MODULE, "planned switchover")? - before;
    ensure!(
        switchovers == 1 && now != primary,
        "{switchovers} switchovers led from {primary} to {now}"
    );
    let mut figures = Figures::default();
    let gap_ms = arena.recorder()?.longest_gap_ms(began, wait::boot_ns());
    figures.set("gap_ms", gap_ms);
    Ok(figures)
}

/// Replaces the file as a package manager does.
fn install(program: &Path, script: &str) -> anyhow::Result<()> {
    let new = program.with_extension("new");
    fs::write(&new, format!("#!/bin/sh\n{script}\n"))?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    Ok(fs::rename(new, program)?)
}

/// Goal: a bad package costs one switchover and no more. Method: the primary is started by a link, which scripts then replace.
pub(in crate::scenario) fn bad_program(arena: &mut Arena) -> anyhow::Result<Figures> {
    let other = arena.ready()?;
    let victim = arena.cluster().other(&other)?;
    let program = arena.lab().root(&victim).join("sknode");
    symlink(crate::lab::program("sknode")?, &program)?;
    let lab = arena.lab_mut();
    lab.terminate_daemon(&victim, CONVERGE_DEADLINE)?;
    lab.start_program(&victim, &program)?;
    arena.cluster().wait_answers(&victim)?;
    arena.wait_members()?;
    arena.ready()?;
    arena.make_primary(&victim)?;
    arena.ready()?;
    let skcli = arena.cluster().skcli(&other)?;

    install(&program, "exit 1")?;
    pairs::refused(arena, &other, "cluster upgrade", "does not run")?;

    install(&program, "[ \"$1\" = --version ] && echo sknode 9.9.9")?;
    wait::answer("the version on the disk", || {
        let said = skcli.run(&["cluster", "state"])?;
        ensure!(said.contains("9.9.9 on disk"), "{said}");
        Ok(())
    })?;
    let command = "cluster upgrade --timeout 10";
    pairs::refused(arena, &other, command, "has not started within 10 s")?;
    arena.wait_served(wait::boot_ns(), SERVED_DEADLINE)?;
    let shows_failure = |expected: bool| {
        wait::answer("the status to tell how the upgrade stands", || {
            let said = skcli.try_run(&["status"])?.stdout;
            ensure!(said.contains("upgrade has stopped") == expected, "{said}");
            Ok(())
        })
    };
    shows_failure(true)?;
    pairs::refused(arena, &other, "cluster upgrade", "is down")?;

    fs::remove_file(&program)?;
    let began = wait::boot_ns();
    arena.lab_mut().start_daemon(&victim)?;
    arena.wait_settled(began, CONVERGE_DEADLINE)?;
    skcli.run(&["cluster", "upgrade", "--abort"])?;
    shows_failure(false)?;
    Ok(Figures::default())
}
