//! Programs that try to write past the mirror.

use super::arena::Arena;
use super::copies::wait_says;
use super::figures::Figures;
use super::force::{below, read, wait_state, write};
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::{Context as _, ensure};
use api::v1::ModuleState;
use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(60);
/// The pause before a background scan, the scan, and a resync.
const SCANNED_WITHIN: Duration = Duration::from_secs(90);

/// Fails when an append succeeds.
const APPENDS: &str = r#"
exec 2>/dev/null 4<> <(:)
touch "$2"
while [ -e "$2" ]; do
    ! echo more >>"$1/row" || exit 1
    read -rt 0.001 -u 4 || true
done"#;
/// Has the directory as a volume, and opens nothing.
const CONTAINER: &str = r#"
mkdir -p "$1.volume"
exec unshare --mount --propagation private sh -ec 'mount --rbind "$1" "$1.volume"; touch "$2"; while [ -e "$2" ]; do sleep 0.1; done' - "$@""#;

/// A script on `s2`. It gets the directory and the name of a file, creates that file, and exits when it is gone.
struct Outsider(Child, PathBuf);

impl Outsider {
    fn start(arena: &Arena, script: &str) -> anyhow::Result<Outsider> {
        let flag = arena.lab().root("s2").join("outsider");
        let mut command = arena.lab().command("s2", &["bash", "-c", script, "-"])?;
        let child = command
            .arg(package::replicated_directory(arena.lab()))
            .arg(&flag)
            .spawn()?;
        wait::answer("the start of the script", || Ok(fs::metadata(&flag)?))?;
        Ok(Outsider(child, flag))
    }

    fn stop(mut self) -> anyhow::Result<()> {
        fs::remove_file(self.1)?;
        let status = wait::end_of(&mut self.0, SOON)?.context("the script does not exit")?;
        ensure!(status.success(), "a write has reached the bare directory");
        Ok(())
    }
}

/// Goal: the directory of a secondary is writable only while its module is stopped, or after `sknode --uncover`.
pub(super) fn cover_holds(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    write(arena, "s1", "row", "first")?;
    let program = fs::read_link(format!(
        "/proc/{}/exe",
        arena
            .lab()
            .server("s2")?
            .daemon_pid()
            .context("no daemon")?
    ))?;
    let sknode = format!(
        "{} --root {}",
        program.display(),
        arena.lab().root("s2").display()
    );
    let reads = format!(
        "cat {}/row",
        package::replicated_directory(arena.lab()).display()
    );
    let restart = |arena: &mut Arena| {
        wait_state(arena, "s1", ModuleState::Alone)?;
        arena.lab_mut().start_daemon("s2")?;
        arena.cluster().wait_mirrored(SOON)
    };

    let writer = Outsider::start(arena, APPENDS)?;
    arena.lab_mut().kill_daemon("s2")?;
    restart(arena)?;
    arena.lab_mut().terminate_daemon("s2", SOON)?;
    restart(arena)?;
    writer.stop()?;
    arena.run(
        "s2",
        &format!("! {sknode} --uncover && {sknode} --cover && {reads}"),
    )?;

    arena.lab_mut().power_cut("s2")?;
    arena.lab_mut().power_on("s2")?;
    arena.run(
        "s2",
        &format!("{sknode} --cover && {sknode} --uncover && {reads} && {sknode} --cover"),
    )?;
    let writer = Outsider::start(arena, APPENDS)?;
    restart(arena)?;
    writer.stop()?;

    let skcli = arena.cluster().skcli("s2")?;
    skcli.run(&["module", "stop", "-m", MODULE, "--wait", "60"])?;
    let container = Outsider::start(arena, CONTAINER)?;
    skcli.run(&["module", "start", "-m", MODULE])?;
    wait_says(arena, "s2", ModuleState::Wait, "app.volume")?;
    container.stop()?;
    arena.cluster().wait_mirrored(SOON)?;
    arena.verify_trees()?;

    skcli.run(&["module", "stop", "-m", MODULE, "--wait", "60"])?;
    arena.lab_mut().power_cut("s2")?;
    arena.lab_mut().power_on("s2")?;
    arena.run("s2", &format!("{sknode} --cover && {reads}"))?;
    arena.lab_mut().start_daemon("s2")?;
    Ok(Figures::default())
}

/// Goal: writes that no search could prevent are found without an operator. Method: they come from outside the servers.
pub(super) fn change_below_mount(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    write(arena, "s1", "row", "first")?;
    fs::write(below(arena, "s1", "row"), "later")?;
    fs::write(below(arena, "s2", "stray"), "only on s2")?;
    wait::until("the resync", SCANNED_WITHIN, || {
        match read(arena, "s2", "row") {
            Ok(row) if row == "later" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    arena.cluster().wait_mirrored(SOON)?;
    arena.verify_trees()?;
    let saved = arena
        .cluster()
        .skcli("s1")?
        .json(&["module", "diverged", "-m", MODULE])?;
    ensure!(saved.to_string().contains("stray"), "{saved}");
    Ok(Figures::default())
}
