//! The application of a sequence: a module with one file of rows, and a list of the acknowledged rows outside the mirror.

use super::step::Server;
use crate::cluster::{MODULE, package};
use crate::lab::Lab;
use crate::scenario::arena::Arena;
use crate::scenario::force;
use crate::scenario::membership::must;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const FILE: &str = "rows";
const COMMAND_DEADLINE: Duration = Duration::from_secs(20);

/// A file of the application that is not replicated. All servers see the same one.
fn outside(lab: &Lab, name: &str) -> PathBuf {
    lab.site().directory().join(name)
}

/// The script that appends a synced row: `write-row LABEL [DIRECTORY]`.
pub(super) fn writer(lab: &Lab) -> PathBuf {
    outside(lab, "write-row")
}

/// Installs the module with s1 as primary. Returns a file for `skcli apply` that describes it.
pub(super) fn install(arena: &Arena) -> anyhow::Result<PathBuf> {
    let lab = arena.lab();
    let package = package::write_bare(lab)?;
    let configuration = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&configuration)?.replace("</service>", "<user/></service>");
    fs::write(configuration, text)?;
    fs::create_dir_all(package.join("bin"))?;
    let (site, data) = (
        lab.site().directory().display(),
        package::replicated_directory(lab),
    );
    let write_row = format!(
        "set -e\n\
         cd \"${{2:-{data}}}\"\n\
         stat -f -c %T . | grep -q fuse\n\
         row=$(uname -n)-$1-$(date +%T.%N)\n\
         echo $row | dd of={FILE} oflag=append conv=notrunc,fsync status=none\n\
         echo $row >>'{site}/acknowledged'",
        data = data.display()
    );
    let start = format!("uname -n >>'{site}/starts'");
    let stop = format!("[ ! -e '{site}/slow-stop' ] || sleep 3\n'{site}/write-row' stop || true");
    for (path, script) in [
        (writer(lab), write_row),
        (package.join("bin/start_prim"), start),
        (package.join("bin/stop_prim"), stop),
    ] {
        fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    fs::write(outside(lab, "acknowledged"), "")?;
    fs::write(force::below(arena, "s1", FILE), "")?;
    arena.cluster().install_package(&package, "s1")?;

    let mut text = "cluster: lab\nservers:\n".to_owned();
    for name in Server::BOTH.map(Server::name) {
        let node = lab.server(name)?.node();
        let (first, second) = (node.address(1), node.address(2));
        text += &format!("  - {{name: {name}, address: ['{first}', '{second}']}}\n");
    }
    text += &format!(
        "modules:\n  - {{name: {MODULE}, package: '{}'}}\n",
        package.display()
    );
    let description = outside(lab, "cluster.yaml");
    fs::write(&description, text)?;
    Ok(description)
}

/// Appends a synced row through the mirror. After an error the row may or may not exist.
pub(super) fn write(lab: &Lab, server: Server) -> anyhow::Result<()> {
    let script = writer(lab).display().to_string();
    let command = ["timeout", "-s", "KILL", "10", &script, "client"];
    must(
        "write a row",
        &lab.exec(server.name(), &command, COMMAND_DEADLINE)?,
    )
}

/// Replaces the rows in the directory of a stopped module. Only the new row counts as acknowledged from now on.
pub(super) fn restore(lab: &Lab, server: Server) -> anyhow::Result<()> {
    let file = package::replicated_directory(lab).join(FILE);
    let row = format!("backup-{}", crate::wait::unix_ms());
    let script = format!("echo {row} | dd of='{}' conv=fsync", file.display());
    must(
        "restore",
        &lab.exec(server.name(), &["sh", "-c", &script], COMMAND_DEADLINE)?,
    )?;
    set_acknowledged(lab, &(row + "\n"))
}

pub(super) fn set_acknowledged(lab: &Lab, lines: &str) -> anyhow::Result<()> {
    Ok(fs::write(outside(lab, "acknowledged"), lines)?)
}

pub(super) fn set_slow_stop(lab: &Lab, is_slow: bool) -> std::io::Result<()> {
    let flag = outside(lab, "slow-stop");
    if is_slow {
        fs::write(flag, "")
    } else {
        fs::remove_file(flag)
    }
}

/// How often the application has started on `server`.
pub(super) fn start_count(lab: &Lab, server: Server) -> anyhow::Result<usize> {
    let starts = lines(&outside(lab, "starts"))?;
    Ok(starts.iter().filter(|name| *name == server.name()).count())
}

/// The acknowledged rows, oldest first.
pub(super) fn acknowledged(lab: &Lab) -> anyhow::Result<Vec<String>> {
    lines(&outside(lab, "acknowledged"))
}

/// The rows on the disk of `server`, which may be off.
pub(super) fn stored(arena: &Arena, server: Server) -> anyhow::Result<Vec<String>> {
    lines(&force::below(arena, server.name(), FILE))
}

/// The rows in all files of rows below `directory`, as `server` sees it.
pub(super) fn below(lab: &Lab, server: &str, directory: &Path) -> anyhow::Result<Vec<String>> {
    let directory = directory.display().to_string();
    let command = [
        "find",
        &directory,
        "-name",
        &format!("{FILE}*"),
        "-exec",
        "cat",
        "{}",
        "+",
    ];
    let found = lab.exec(server, &command, COMMAND_DEADLINE)?;
    must("read the rows", &found)?;
    Ok(found.stdout.lines().map(str::to_owned).collect())
}

fn lines(path: &Path) -> anyhow::Result<Vec<String>> {
    Ok(fs::read_to_string(path)?
        .lines()
        .map(str::to_owned)
        .collect())
}
