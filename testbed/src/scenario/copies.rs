//! Replicated directories that somebody changed: disks that are not mounted, mirrors that are unmounted, files that are added.

use super::arena::Arena;
use super::figures::Figures;
use super::force::{below, read, wait_state, write};
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::{Context as _, ensure};
use api::v1::{CopyPlace, ModuleState};
use std::fs;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(60);
/// A file beside the replicated directory: `prestart` is to change the owner of everything in the directory.
const OWNER_CHANGE: &str = "owner-change";
/// Another one: `prestart` is to wait as long as it exists.
const PAUSE: &str = "pause";
/// Another one, which `prestart` makes before it waits.
const PAUSED: &str = "paused";
/// The record of the directory that has the copy, below the root of a server.
const IDENTITY: &str = "var/lib/sidekick/modules/app/copy";

/// Goal: a server whose disk is not mounted waits, leaves the other copy alone, and goes on by itself later. A mirror that somebody
/// unmounts comes back. One command fills a new disk. Method: the directory is renamed while the server has no power, as if its disk had
/// been taken out, and mounted again below its old name.
pub(super) fn disk_not_mounted(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    write(arena, "s1", "row", "both have it")?;
    arena.lab_mut().power_cut("s2")?;
    wait_state(arena, "s1", ModuleState::Alone)?;
    write(arena, "s1", "row", "only s1 has it")?;
    arena.lab_mut().power_cut("s1")?;
    take_disk_out(arena, "s1")?;
    power_on(arena, "s1")?;
    wait_says(arena, "s1", ModuleState::Wait, "mount its disk")?;
    power_on(arena, "s2")?;
    wait_says(arena, "s2", ModuleState::Second, "not up to date")?;
    ensure!(read(arena, "s2", "row")? == "both have it");
    let path = mount_disk(arena, "s1")?;
    let leads = arena.cluster().wait_mirrored(SOON)?;
    ensure!(leads == "s1", "{leads} leads, and s1 has the newest row");
    ensure!(read(arena, "s2", "row")? == "only s1 has it");

    let epoch = arena.cluster().module_state("s1")?.epoch;
    arena.run("s1", &format!("umount -l {path}"))?;
    wait::until("the mirror to come back", SOON, || {
        match arena.cluster().module_state("s1") {
            Ok(state) if state.epoch > epoch => Ok(()),
            Ok(state) => Err(format!("epoch {}", state.epoch)),
            Err(error) => Err(format!("{error:#}")),
        }
    })?;
    arena.cluster().wait_mirrored(SOON)?;
    write(arena, "s1", "later", "mirrored again")?;
    ensure!(read(arena, "s2", "later")? == "mirrored again");

    arena.lab_mut().power_cut("s2")?;
    take_disk_out(arena, "s2")?;
    power_on(arena, "s2")?;
    wait_says(arena, "s2", ModuleState::Wait, "skcli module place")?;
    let skcli = arena.cluster().skcli("s1")?;
    skcli.run(&["module", "place", "-m", MODULE, "--server", "s2"])?;
    arena.cluster().wait_mirrored(SOON)?;
    ensure!(read(arena, "s2", "row")? == "only s1 has it");
    Ok(Figures::default())
}

/// Appends to `$1` by its path until the file `$2` is gone. Fails when it has opened `$3`, which is that file below the mirror.
const BY_PATH: &str = r#"
exec 2>/dev/null 4<> <(:)
echo >"$2.runs"
while [ -e "$2" ]; do
    { echo row >&3; [ ! /dev/fd/3 -ef "$3" ] || exit 1; } 3>>"$1"
    read -rt 0.001 -u 4
done
exit 0
"#;
/// Keeps `$1` open, and writes each row to `$2` as well. A shell would close a descriptor of it for each row, which passes the row on.
const KEEPS_OPEN: &str =
    r#"while echo row; do sleep 0.2; done | tee --output-error=exit -a "$1" >"$2" 2>/dev/null"#;

/// Goal: programs outside the module lose nothing in a switchover, and write nothing past the mirror. Method: first one on each server
/// opens a file by its path again and again. Then one keeps a file open, whose writes the kernel gathers, unless the
/// run asks for `writebehind`.
pub(super) fn outside_writers(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = package::write_bare(arena.lab())?;
    let is_gathered = arena.cluster().cache() != package::Cache::Writebehind;
    if is_gathered {
        arena.cluster_mut().set_cache(package::Cache::Writeback);
    }
    arena.cluster().install_package(&package, "s1")?;
    let directory = package::replicated_directory(arena.lab());
    let skcli = arena.cluster().skcli("s1")?;
    let swap = ["module", "swap", "-m", MODULE, "--wait", "60"];
    let start = |server, script, file, notes: &Path| -> anyhow::Result<Child> {
        let mut command = arena.lab().command(server, &["bash", "-c", script, "-"])?;
        command.arg(directory.join(file)).arg(notes);
        Ok(command.arg(below(arena, server, file)).spawn()?)
    };
    let has_begun = |notes: &Path| {
        wait::answer("a writer", || {
            ensure!(fs::metadata(notes)?.len() > 0, "it has written nothing");
            Ok(())
        })
    };

    let mut writers = Vec::new();
    for server in ["s1", "s2"] {
        let wish = arena.lab().root(server).join("writer");
        fs::write(&wish, "")?;
        writers.push((start(server, BY_PATH, "log", &wish)?, wish.clone()));
        has_begun(&wish.with_extension("runs"))?;
    }
    skcli.run(&swap)?;
    for (mut writer, wish) in writers {
        fs::remove_file(wish)?;
        let ended = wait::end_of(&mut writer, SOON)?.context("a writer does not end")?;
        ensure!(ended.success(), "a writer has reached the bare directory");
    }
    arena.cluster().wait_mirrored(SOON)?;
    arena.verify_trees()?;

    let notes = arena.lab().root("s2").join("written");
    let mut writer = start("s2", KEEPS_OPEN, "open", &notes)?;
    has_begun(&notes)?;
    skcli.run(&swap)?;
    wait::end_of(&mut writer, SOON)?.context("the writer was not cut off")?;
    let written = fs::read_to_string(notes)?.lines().count();
    let arrived = read(arena, "s1", "open")?.lines().count();
    let is_kept = match is_gathered {
        // The rows between the last sync and the cut were neither synced nor closed.
        true => 2 * arrived > written,
        // The row whose write failed is in the notes too.
        false => arrived + 1 >= written,
    };
    ensure!(is_kept, "{arrived} of {written} rows arrived");
    Ok(Figures::default())
}

/// Goal: after a power cut of both servers, a copy that cannot be opened keeps nobody waiting. Method: the servers return one after the other.
/// First the former primary cannot open its copy, then the disk of the former secondary is missing, then both disks are.
pub(super) fn blackout_disk_missing(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    write(arena, "s1", "row", "both have it")?;
    arena.lab_mut().power_cut_all(&["s1", "s2"])?;
    let identity = arena.lab().root("s1").join(IDENTITY);
    let intact = fs::read(&identity)?;
    fs::write(&identity, "damaged")?;
    s2_takes_the_role(arena, "damaged")?;
    ensure!(read(arena, "s2", "row")? == "both have it");
    write(arena, "s2", "row", "s2 goes on")?;
    fs::write(&identity, intact)?;
    let leads = arena.cluster().wait_mirrored(SOON)?;
    ensure!(leads == "s2", "{leads} leads");
    ensure!(read(arena, "s1", "row")? == "s2 goes on");

    arena.lab_mut().power_cut_all(&["s1", "s2"])?;
    take_disk_out(arena, "s1")?;
    s2_takes_the_role(arena, "mount its disk")?;
    write(arena, "s2", "row", "s2 goes on again")?;
    mount_disk(arena, "s1")?;
    arena.cluster().wait_mirrored(SOON)?;
    let on_disk = arena.lab().data_below("s1").join("app.disk/row");
    ensure!(fs::read_to_string(&on_disk)? == "s2 goes on again");

    arena.lab_mut().power_cut_all(&["s1", "s2"])?;
    take_disk_out(arena, "s2")?;
    for server in ["s1", "s2"] {
        power_on(arena, server)?;
    }
    for server in ["s1", "s2"] {
        wait_says(arena, server, ModuleState::Wait, "mount its disk")?;
    }
    mount_disk(arena, "s1")?;
    wait_state(arena, "s1", ModuleState::Alone)?;
    mount_disk(arena, "s2")?;
    let leads = arena.cluster().wait_mirrored(SOON)?;
    ensure!(leads == "s1", "{leads} leads");
    ensure!(fs::read_to_string(&on_disk)? == "s2 goes on again");
    Ok(Figures::default())
}

/// `s1` returns, gets the role and cannot open its copy, because of `why`. Then `s2` returns and leads.
fn s2_takes_the_role(arena: &mut Arena, why: &str) -> anyhow::Result<()> {
    power_on(arena, "s1")?;
    wait_says(arena, "s1", ModuleState::Wait, why)?;
    wait::until("s1 to be the only one that counts", SOON, || {
        match arena.cluster().module_state("s1") {
            Ok(state) if state.in_sync == ["s1"] => Ok(()),
            Ok(state) => Err(format!("in sync: {:?}", state.in_sync)),
            Err(error) => Err(format!("{error:#}")),
        }
    })?;
    power_on(arena, "s2")?;
    wait_state(arena, "s2", ModuleState::Alone)
}

/// Goal: files that only the second server has are counted before they are set aside, and are kept. Method: files from before the module,
/// files that are added while the copy is stopped, and a backup on the other server that an operator makes primary. `prestart` changes the
/// owner of every file, so that the times of all of them are new.
pub(super) fn foreign_files(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = package::write_bare(arena.lab())?;
    add_scripts(&package)?;
    set_owner_change(arena, true)?;
    let package = package.display().to_string();
    fs::write(below(arena, "s2", "accounts"), "only s2 has it")?;
    let skcli = arena.cluster().skcli("s1")?;
    skcli.run(&["module", "install", &package, "-m", MODULE])?;
    skcli.run(&["module", "prim", "-m", MODULE])?;
    wait_state(arena, "s1", ModuleState::Alone)?;
    // s2 can count its files only after it has fetched the package and opened its copy.
    wait::answer("the open copy of s2", || {
        let copy = arena.cluster().own_state("s2")?.copy();
        ensure!(
            matches!(copy, CopyPlace::Open | CopyPlace::Equal),
            "{copy:?}"
        );
        Ok(())
    })?;
    let second = ["module", "second", "-m", MODULE, "--server", "s2"];
    let plan = skcli.run(&[&second[..], &["--dry-run"]].concat())?;
    ensure!(
        plan.contains("1 file,") && plan.contains("of s2 will be saved"),
        "{plan}"
    );
    skcli.run(&second)?;
    arena.cluster().wait_mirrored(SOON)?;
    let stop = [
        "module", "stop", "-m", MODULE, "--server", "s2", "--wait", "30",
    ];
    write(arena, "s1", "outdated", "both have it")?;
    skcli.run(&stop)?;
    write(arena, "s1", "outdated", "s1 goes on")?;
    skcli.run(&["module", "start", "-m", MODULE, "--server", "s2"])?;
    arena.cluster().wait_mirrored(SOON)?;
    ensure!(read(arena, "s2", "outdated")? == "s1 goes on");
    skcli.run(&stop)?;
    stop_in_prestart(arena, &stop)?;
    fs::write(
        below(arena, "s2", "by-hand"),
        "written while it was stopped",
    )?;
    write(arena, "s1", "row", "s1 goes on")?;
    skcli.run(&["module", "start", "-m", MODULE, "--server", "s2"])?;
    arena.cluster().wait_mirrored(SOON)?;
    ensure!(read(arena, "s2", "row")? == "s1 goes on");
    let kept = skcli.json(&["module", "diverged", "-m", MODULE])?;
    let kept = kept["servers"].as_array().context("no servers")?;
    let text = format!("{kept:?}");
    ensure!(
        text.contains("accounts")
            && text.contains("by-hand")
            && !text.contains("\"row\"")
            && !text.contains("\"outdated\""),
        "{text}"
    );
    backup_leads(arena)?;
    Ok(Figures::default())
}

/// Starts the module on `s2`, and stops it again while `prestart` runs.
fn stop_in_prestart(arena: &mut Arena, stop: &[&str]) -> anyhow::Result<()> {
    let data = arena.lab().data_below("s2");
    let (pause, paused) = (data.join(PAUSE), data.join(PAUSED));
    fs::write(&pause, "")?;
    let skcli = arena.cluster().skcli("s1")?;
    skcli.run(&["module", "start", "-m", MODULE, "--server", "s2"])?;
    wait::until("prestart to run", SOON, || match paused.exists() {
        true => Ok(()),
        false => Err("it does not".to_owned()),
    })?;
    skcli.run(stop)?;
    Ok(fs::remove_file(pause)?)
}

/// Gives a bare module a `prestart` that changes the owner of every file in the directory, as long as that is wanted.
fn add_scripts(package: &Path) -> anyhow::Result<()> {
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?;
    fs::write(path, text.replace("</service>", "<user/></service>"))?;
    fs::create_dir_all(package.join("bin"))?;
    let prestart = format!(
        "cd \"$SK_DIRECTORY/..\"\nwhile [ -e {PAUSE} ]; do touch {PAUSED}; sleep 0.1; done\n[ ! -e {OWNER_CHANGE} ] || chown -R 0:0 \"$SK_DIRECTORY\""
    );
    for (name, does) in [
        ("prestart", prestart.as_str()),
        ("start_prim", "true"),
        ("stop_prim", "true"),
    ] {
        fs::write(
            package.join("bin").join(name),
            format!("#!/bin/sh\n{does}\n"),
        )?;
    }
    Ok(())
}

/// Sets on both servers whether `prestart` changes owners.
fn set_owner_change(arena: &Arena, is_wanted: bool) -> anyhow::Result<()> {
    for server in ["s1", "s2"] {
        let wish = arena.lab().data_below(server).join(OWNER_CHANGE);
        match is_wanted {
            true => fs::write(wish, "")?,
            false => fs::remove_file(wish)?,
        }
    }
    Ok(())
}

/// The backup leads, and files written after it are set aside. A mere restart of both servers sets nothing aside.
fn backup_leads(arena: &mut Arena) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli("s1")?;
    let stop = ["module", "stop", "-m", MODULE, "--all", "--wait", "60"];
    let prim = ["module", "prim", "-m", MODULE, "--server", "s1"];
    let start = ["module", "start", "-m", MODULE, "--all"];
    for (row, is_restored) in [("as in the night", false), ("the newest", true)] {
        write(arena, "s1", "row", row)?;
        skcli.run(&stop)?;
        set_owner_change(arena, is_restored)?;
        if is_restored {
            fs::write(below(arena, "s1", "row"), "as in the night")?;
        }
        skcli.run(&prim)?;
        skcli.run(&start)?;
        arena.cluster().wait_mirrored(SOON)?;
        ensure!(read(arena, "s2", "row")? == "as in the night");
        let kept = skcli.json(&["module", "diverged", "-m", MODULE])?;
        let text = kept.to_string();
        ensure!(text.contains("\"row\"") == is_restored, "{text}");
    }
    Ok(())
}

fn take_disk_out(arena: &Arena, server: &str) -> anyhow::Result<()> {
    let directory = below(arena, server, "");
    let disk = arena.lab().data_below(server).join("app.disk");
    fs::rename(&directory, disk)?;
    Ok(fs::create_dir(&directory)?)
}

/// Mounts the disk that was taken out, and returns where.
fn mount_disk(arena: &Arena, server: &str) -> anyhow::Result<String> {
    let path = package::replicated_directory(arena.lab())
        .display()
        .to_string();
    arena.run(server, &format!("mount --bind {path}.disk {path}"))?;
    Ok(path)
}

pub(super) fn power_on(arena: &mut Arena, server: &str) -> anyhow::Result<()> {
    arena.lab_mut().power_on(server)?;
    arena.lab_mut().start_daemon(server)
}

pub(super) fn wait_says(
    arena: &Arena,
    server: &str,
    state: ModuleState,
    why: &str,
) -> anyhow::Result<()> {
    wait::until(&format!("{state:?} on {server}, and why"), SOON, || {
        let own = arena.cluster().own_state(server);
        let own = own.map_err(|error| format!("{error:#}"))?;
        if own.state() == state && own.detail.contains(why) {
            Ok(())
        } else {
            Err(format!("{:?}: {}", own.state(), own.detail))
        }
    })?;
    Ok(())
}
