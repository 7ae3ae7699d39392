//! A file system that is mounted inside the replicated directory, and a part of that directory that is mounted elsewhere.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use crate::cluster::{MODULE, package};
use anyhow::ensure;
use std::fs;
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(60);
const LOCAL: &str = r#"<notreplicated path="a/own"/>"#;

/// Goal: a mount that the module does not name is refused, and a local one works in both roles. Method: only s1 has the mount, which covers a file and has a mount of its own.
pub(super) fn mount_inside(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = package::write_bare(arena.lab())?;
    inside(
        arena,
        "s1",
        "mkdir -p a/own; cd a; touch own/covered; mount -t tmpfs own own",
    )?;
    inside(
        arena,
        "s1",
        "cd a/own; mkdir deep; mount -t tmpfs deep deep; echo 1 >deep/rows",
    )?;
    let skcli = arena.cluster().skcli("s1")?;
    let said = format!("{:?}", arena.cluster().install_package(&package, "s2"));
    ensure!(said.contains("add <replicated dir="), "{said}");

    let path = package.join("conf/userconfig.xml");
    let named = format!(">{LOCAL}</replicated></rfs>");
    fs::write(
        &path,
        fs::read_to_string(&path)?.replace("/></rfs>", &named),
    )?;
    arena.cluster().install_package(&package, "s1")?;
    inside(arena, "s1", "echo 2 >>a/own/deep/rows; touch a/shared")?;
    skcli.run(&["module", "swap", "-m", MODULE, "--wait", "60"])?;
    ensure!(arena.cluster().wait_mirrored(SOON)? == "s2");
    inside(
        arena,
        "s2",
        "rm a/shared; touch a/own/s2; test $(ls a/own) = s2",
    )?;

    let is_kept = "seq 2 | cmp - a/own/deep/rows; test $(ls a/own) = deep";
    skcli.run(&["module", "stop", "-m", MODULE, "--wait", "60"])?;
    inside(arena, "s1", is_kept)?;
    inside(arena, "s2", "chmod 750 a/own")?;
    skcli.run(&["module", "start", "-m", MODULE, "--wait", "60"])?;
    arena.cluster().wait_mirrored(SOON)?;
    inside(arena, "s1", is_kept)?;
    Ok(Figures::default())
}

/// Goal: a restart and a switchover succeed although the stop script aborts the FUSE connection, as that of K3s does.
pub(super) fn forced_unmount(arena: &mut Arena) -> anyhow::Result<Figures> {
    let start = r#"#!/bin/sh -e
cd "$SAFEUSERVAR"
mkdir -p pod "$SK_DIRECTORY/volume"
mount --bind "$SK_DIRECTORY/volume" pod
echo started >>pod/rows
"#;
    let stop = "#!/bin/sh\numount -f \"$SAFEUSERVAR/pod\"\nexit 0\n";
    let module = write_module(arena, "", &[("start_prim", start), ("stop_prim", stop)])?;
    arena.cluster().install_package(&module, "s1")?;
    let skcli = arena.cluster().skcli("s1")?;
    for (verb, primary) in [("restart", "s1"), ("swap", "s2")] {
        skcli.run(&["module", verb, MODULE, "--wait", "60"])?;
        inside(arena, primary, "touch written")?;
        ensure!(arena.cluster().wait_mirrored(SOON)? == primary);
    }
    inside(arena, "s2", "test $(wc -l <volume/rows) = 3")?;
    Ok(Figures::default())
}

fn inside(arena: &Arena, server: &str, script: &str) -> anyhow::Result<()> {
    let directory = package::replicated_directory(arena.lab());
    arena.run(
        server,
        &format!("set -e; cd {}; {script}", directory.display()),
    )
}
