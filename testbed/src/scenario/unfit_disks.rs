//! Disks that cannot be written, below state directories and replicated ones: the daemon reports them, acknowledges nothing that it has
//! not written, and the cluster goes on.

mod data;
mod failed;
mod faults;

pub(super) use data::{Role, unfit_disk_of_primary, unfit_disk_of_secondary};
pub(super) use failed::{failed_disk_of_primary, failed_disk_of_secondary};
pub(super) use faults::{Below, disk_faults};

use super::arena::Arena;
use super::figures::Figures;
use crate::cluster::observe::{Observer, channel};
use crate::lab::NodeKind;
use crate::wait::{self};
use anyhow::ensure;
use api::v1::cluster_client::ClusterClient;
use std::time::Duration;

/// A command inside a node ends within this time.
const COMMAND_DEADLINE: Duration = Duration::from_secs(30);
/// A daemon reports its full disk, and a returned one is heard, within this time.
const NOTICED_DEADLINE: Duration = Duration::from_secs(60);
/// Small enough to be filled at once, large enough for a log.
const DISK_BYTES: &str = "16m";
/// A daemon with a full disk logs this.
const CANNOT_LOG: &str = "cannot write its log";

/// Goal: a full disk under a voter's log ends its daemon with a clear text, and nothing it had acknowledged is missing when
/// there is room again; a state directory that is read-only is named at the start. Method: a small file system under the
/// witness's state.
pub(super) fn unfit_disks(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let state = arena.lab().root("w").join("var/lib/sidekick");
    let dir = state.display().to_string();
    arena.lab_mut().kill_daemon("w")?;
    arena.lab().shell("w", &onto_small_disk(&dir))?;
    start(arena)?;
    fill(arena, "w", &dir)?;
    wait::until(
        "the daemon to notice that its disk is full",
        NOTICED_DEADLINE,
        || {
            let _refused_or_done = lengthen_log(arena, "s1");
            let log = log_of(arena, "w");
            if log.contains(CANNOT_LOG) {
                Ok(())
            } else {
                Err(log.lines().last().unwrap_or_default().to_owned())
            }
        },
    )?;
    wait_down(arena, "s1", "w", true)?;
    ensure!(
        arena.cluster().cluster_state("s1")?.has_quorum,
        "two of three voters are a majority"
    );
    refused_start(arena, "w", "a full state directory")?;

    arena.lab().shell("w", &format!("rm {dir}/filler"))?;
    start(arena)?;
    arena.lab_mut().kill_daemon("w")?;
    // Keep the files of the small disk, because the daemon would refuse the older ones below it.
    let back = format!(
        "cp -a {dir} {dir}.after && umount {dir} && rm -rf {dir} {dir}.before && mv {dir}.after {dir}"
    );
    arena.lab().shell("w", &back)?;
    arena.lab().shell(
        "w",
        &format!("mount --bind {dir} {dir} && mount -o remount,bind,ro {dir}"),
    )?;
    refused_start(arena, "w", "a read-only state directory")?;
    arena.lab().shell("w", &format!("umount {dir}"))?;
    start(arena)?;
    figures.set("cases", 3.0);
    Ok(figures)
}

/// The script that moves a state directory onto a small disk. The reserve does not fit there, so the disk is full as soon as it is filled.
fn onto_small_disk(dir: &str) -> String {
    format!(
        "rm -rf {dir}/space-reserve && cp -a {dir} {dir}.before && mount -t tmpfs -o size={DISK_BYTES},mode=0711 none {dir} \
        && cp -a {dir}.before/. {dir}/"
    )
}

/// Commits an entry through `server`. It is large, because the store first uses up the room that its file has already.
fn lengthen_log(arena: &Arena, server: &str) -> anyhow::Result<()> {
    let request = api::v1::CreateTokenRequest {
        valid_for_s: 60,
        author: "x".repeat(8000),
        ..Default::default()
    };
    Observer::new()?.ask_within(COMMAND_DEADLINE, async {
        let mut client = ClusterClient::new(channel(&arena.lab().root(server)).await?);
        client.create_token(request).await?;
        Ok(())
    })
}

fn fill(arena: &Arena, server: &str, dir: &str) -> anyhow::Result<()> {
    let script =
        format!("dd if=/dev/zero of={dir}/filler bs=4k 2>/dev/null || test -s {dir}/filler");
    arena.lab().shell(server, &script).map(drop)
}

/// Starts the daemon and waits until its start is committed: from then on its log is in use.
fn start(arena: &mut Arena) -> anyhow::Result<()> {
    let before = starts(arena)?;
    arena.lab_mut().start_daemon("w")?;
    wait::until(
        "the start of the witness",
        NOTICED_DEADLINE,
        || match starts(arena) {
            Ok(now) if now > before => Ok(()),
            Ok(now) => Err(format!("{now} starts")),
            Err(error) => Err(format!("{error:#}")),
        },
    )?;
    wait_down(arena, "s1", "w", false)
}

fn starts(arena: &Arena) -> anyhow::Result<usize> {
    let events = arena.cluster().events_of("s1")?;
    let is_start = |event: &&api::v1::EventReply| event.text.starts_with("daemon of w started");
    Ok(events.iter().filter(is_start).count())
}

/// The daemon does not start, and names the directory.
fn refused_start(arena: &Arena, server: &str, what: &str) -> anyhow::Result<()> {
    let sknode = crate::lab::program("sknode")?.display().to_string();
    let root = arena.lab().root(server).display().to_string();
    // Never the machine's own watchdog.
    let mut command = vec![sknode.as_str(), "--root", &root, "--watchdog", "none"];
    match arena.lab().server(server)?.node().kind {
        NodeKind::Witness => command.push("--witness"),
        NodeKind::Server => {}
    }
    let started = arena.lab().exec(server, &command, COMMAND_DEADLINE)?;
    ensure!(
        !started.is_success()
            && started.status.is_some()
            && started.stderr.contains("var/lib/sidekick"),
        "{what}: the daemon should refuse to start and name it: {}",
        started.summary()
    );
    ensure!(
        !started.stderr.contains("panicked"),
        "{what}: {}",
        started.stderr
    );
    Ok(())
}

fn log_of(arena: &Arena, server: &str) -> String {
    let log = arena
        .lab()
        .server(server)
        .map(|server| server.log().to_owned());
    log.ok()
        .and_then(|path| std::fs::read_to_string(path).ok())
        .unwrap_or_default()
}

fn wait_down(arena: &Arena, asked: &str, server: &str, is_down: bool) -> anyhow::Result<()> {
    let what = if is_down {
        format!("{server} to be missed")
    } else {
        format!("{server} to be heard")
    };
    wait::until(&what, NOTICED_DEADLINE, || {
        let state = arena
            .cluster()
            .cluster_state(asked)
            .map_err(|e| format!("{e:#}"))?;
        let found = state.members.iter().find(|m| m.name == server);
        if found.is_some_and(|member| member.is_down == is_down) {
            Ok(())
        } else {
            Err(format!("{:?}", state.members))
        }
    })?;
    Ok(())
}
