//! A witness with another processor than the servers.

use super::arena::{Arena, CONVERGE_DEADLINE};
use super::failover::primary_power_cut;
use super::figures::Figures;
use super::membership::{ask, join, must, token, wait_fresh};
use anyhow::Context as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

pub(super) fn arm64_witness(arena: &mut Arena) -> anyhow::Result<Figures> {
    let sknode = fs::canonicalize(std::env::var_os("SIDEKICK_ARM64_SKNODE").unwrap_or_default())
        .context("SIDEKICK_ARM64_SKNODE names no file: export SIDEKICK_ARM64_SKNODE=$(tools/cross-build arm64)/sknode")?;
    let emulated = arena.lab().site().directory().join("sknode");
    let quoted = module::shell_words(&[sknode.display().to_string()]);
    fs::write(
        &emulated,
        format!("#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu {quoted} \"$@\"\n"),
    )?;
    fs::set_permissions(&emulated, fs::Permissions::from_mode(0o755))?;

    // A daemon that leaves executes itself again, which qemu-user cannot do without binfmt_misc. So the native one leaves, and
    // from the second round on opens what the emulated one has stored.
    arena.lab_mut().terminate_daemon("w", CONVERGE_DEADLINE)?;
    arena.lab_mut().start_daemon("w")?;
    arena.cluster().wait_answers("w")?;
    arena.ready()?;
    ask(arena, "w", &["cluster", "leave", "--yes"])?;
    wait_fresh(arena, "w")?;
    arena.lab_mut().terminate_daemon("w", CONVERGE_DEADLINE)?;
    arena.lab_mut().start_program("w", &emulated)?;
    wait_fresh(arena, "w")?;
    let token = token(arena, "s1", true)?;
    must("w joins", &join(arena, "s1", "w", &token, &[])?)?;
    primary_power_cut(arena)
}
