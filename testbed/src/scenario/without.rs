//! Modules that do without files, or without an address of their own.

use super::arena::{Arena, ms_since};
use super::figures::Figures;
use crate::lab::topology::{address_v4, virtual_v4};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(20);
const UNFENCED: &str = "unfenced:bare";
/// The modules behind HAProxy, with their ports there and on the servers.
const MIRROR: (&str, u16) = ("site", 8080);
const FARM: (&str, u16) = ("web", 8081);

pub(super) fn without_files(arena: &mut Arena) -> anyhow::Result<Figures> {
    let (address, data) = (virtual_v4(), arena.lab().data_path());
    let words = format!("mirror --set ADDRESS={address} DIR=none");
    let package = new_module(arena, "bare", &words)?;
    let (data, path) = (data.display(), package.display());
    let start = format!("#!/bin/sh\ncd {data} && uname -n >who && python3 -m http.server 8000 &\n");
    fs::write(package.join("bin/start_prim"), start)?;
    let said = skcli(arena, &format!("module install {path} -m bare"))?;
    ensure!(said.contains("nothing is replicated"), "install: {said}");
    let who = format!("curl -fsS -m 0.5 http://{address}:8000/who");
    skcli(arena, "module start bare --server s1 --wait 20")?;
    skcli(arena, "module start bare --server s2 --wait 20")?;
    wait_prints(arena, &who, "s1")?;

    for verb in ["verify", "resync", "diverged"] {
        refused(arena, &format!("module {verb} -m bare"), "has no <rfs>")?;
    }
    let words = format!("mirror --set ADDRESS={address} DIR={data}/bare");
    let with_files = new_module(arena, "with-files", &words)?;
    let change = format!("module config bare {}", with_files.display());
    refused(arena, &change, "skcli module uninstall bare")?;

    skcli(arena, "module swap bare --wait 20")?;
    wait_prints(arena, &who, "s2")?;
    arena.lab_mut().power_cut("s1")?;
    wait_state(arena, "s2", "bare", "ALONE")?;
    // To s1 this is the death of s2, which lives on and must let go.
    let cut = arena.lab().isolate("s2")?;
    arena.lab_mut().power_on("s1")?;
    arena.lab_mut().start_daemon("s1")?;
    wait_prints(arena, &who, "s1")?;
    let mut figures = Figures::default();
    figures.set("served_ms", ms_since(cut));
    let held = shell(arena, "s2", &format!("ip -o addr show to {address}"))?;
    ensure!(held.is_empty(), "s1 serves, and s2 still has {held}");

    arena.mend()?;
    wait_state(arena, "s2", "bare", "stands by")?;
    let said = findings(arena)?;
    ensure!(!said.contains(UNFENCED), "cluster check: {said}");
    remove(arena, "bare")?;
    started_outside(arena, &package)?;
    Ok(figures)
}

/// Goal: a start that leaves nothing to freeze is a finding, and the daemon after a killed one runs the stop script.
fn started_outside(arena: &mut Arena, package: &Path) -> anyhow::Result<()> {
    let stopped = arena.lab().data_path().join("stopped");
    let stopped = stopped.display();
    fs::write(package.join("bin/start_prim"), "#!/bin/sh\ntrue\n")?;
    let stop = format!("#!/bin/sh\necho $1 >{stopped}\n");
    fs::write(package.join("bin/stop_prim"), stop)?;
    skcli(
        arena,
        &format!("module install {} -m bare", package.display()),
    )?;
    skcli(arena, "module start bare --server s1 --wait 20")?;
    wait::until("the finding", SOON, || {
        let said = findings(arena).map_err(|error| format!("{error:#}"))?;
        said.contains(UNFENCED).then_some(()).ok_or(said)
    })?;
    arena.lab_mut().kill_daemon("s1")?;
    arena.lab_mut().start_daemon("s1")?;
    let was_stopped = format!("grep -x force {stopped}");
    wait::until("stop_prim force", SOON, || {
        shell(arena, "s1", &was_stopped).map_err(|error| format!("{error:#}"))
    })?;
    wait_state(arena, "s1", "bare", "ALONE")?;
    remove(arena, "bare")
}

fn findings(arena: &Arena) -> anyhow::Result<String> {
    let skcli = arena.cluster().skcli("s1")?;
    Ok(skcli.try_run(&["cluster", "check"])?.stdout)
}

pub(super) fn behind_haproxy(arena: &mut Arena) -> anyhow::Result<Figures> {
    shell(arena, "client", "type haproxy").context("apt-get install haproxy")?;
    for ((name, port), template) in [(MIRROR, "nginx"), (FARM, "nginx-farm")] {
        for server in ["s1", "s2"] {
            fs::create_dir_all(arena.lab().data_below(server).join(name))?;
        }
        let directory = arena.lab().data_path().join(name);
        let words = format!(
            "{template} --set ADDRESS=none PORT={port} DIR={}",
            directory.display()
        );
        let package = new_module(arena, name, &words)?;
        let install = format!("module install {} -m {name}", package.display());
        skcli(arena, &install)?;
    }
    skcli(arena, "module prim site --server s1 --wait 30")?;
    skcli(arena, "module second site --server s2 --wait 30")?;
    skcli(arena, "module start web --all --wait 30")?;
    let pid = start_haproxy(arena)?;
    wait_balanced(arena, MIRROR, &["s1"])?;
    wait_balanced(arena, FARM, &["s1", "s2"])?;

    skcli(arena, "module swap site --wait 30")?;
    wait_balanced(arena, MIRROR, &["s2"])?;
    skcli(arena, "node drain s2 --wait 10")?;
    wait_balanced(arena, FARM, &["s1"])?;
    skcli(arena, "node drain s2 --undo")?;
    wait_balanced(arena, FARM, &["s1", "s2"])?;

    let cut = arena.lab_mut().power_cut("s2")?.done_ns;
    wait_balanced(arena, MIRROR, &["s1"])?;
    wait_balanced(arena, FARM, &["s1"])?;
    let mut figures = Figures::default();
    figures.set("served_ms", ms_since(cut));
    arena.mend()?;
    wait_balanced(arena, FARM, &["s1", "s2"])?;
    wait_state(arena, "s2", "site", "SECOND")?;
    wait_balanced(arena, MIRROR, &["s1"])?;

    shell(arena, "client", &format!("kill $(cat {})", pid.display()))?;
    remove(arena, "site")?;
    remove(arena, "web")?;
    Ok(figures)
}

/// Starts HAProxy on the client, and returns the file with its process id. It names the server of each answer. It does not try another
/// server after a refusal, so that the health URL alone steers it.
fn start_haproxy(arena: &Arena) -> anyhow::Result<PathBuf> {
    let mut text =
        "defaults\nmode http\nretries 0\ntimeout connect 500ms\ntimeout client 5s\ntimeout server 5s\n"
            .to_owned();
    for (name, port) in [MIRROR, FARM] {
        text.push_str(&format!(
            "listen {name}\nbind 127.0.0.1:{port}\nbalance roundrobin\nhttp-response set-header via %s\n\
             option httpchk GET /var/modules/{name}/ready.txt\n"
        ));
        for host in [1, 2] {
            let address = address_v4(1, host);
            text.push_str(&format!(
                "server s{host} {address}:{port} check port 9010 inter 300ms fall 2 rise 1\n"
            ));
        }
    }
    let file = arena.lab().site().directory().join("haproxy.cfg");
    fs::write(&file, text)?;
    let pid = file.with_extension("pid");
    let start = format!("haproxy -D -p {} -f {}", pid.display(), file.display());
    shell(arena, "client", &start)?;
    Ok(pid)
}

/// Waits until six requests in a row succeed, and these servers and no others answer them.
fn wait_balanced(arena: &Arena, module: (&str, u16), servers: &[&str]) -> anyhow::Result<()> {
    let (name, port) = module;
    let ask = format!("for _ in 1 2 3 4 5 6; do curl -fsSI -m 1 http://127.0.0.1:{port}/; done");
    wait::until(
        &format!("answers for {name} from {servers:?}"),
        SOON,
        || {
            let said = shell(arena, "client", &ask).map_err(|error| format!("{error:#}"))?;
            let seen = said.lines().filter_map(|line| line.strip_prefix("via: "));
            let seen: BTreeSet<&str> = seen.collect();
            let fits = seen.iter().eq(servers);
            fits.then_some(()).ok_or(format!("answers from {seen:?}"))
        },
    )?;
    Ok(())
}

/// Waits until a command of the client prints this.
fn wait_prints(arena: &Arena, command: &str, expected: &str) -> anyhow::Result<()> {
    wait::until(&format!("{expected} from {command}"), SOON, || {
        let said = shell(arena, "client", command).map_err(|error| format!("{error:#}"))?;
        (said == expected).then_some(()).ok_or(said)
    })?;
    Ok(())
}

/// Waits until the state of the module, asked on `server`, has these words.
fn wait_state(arena: &Arena, server: &str, module: &str, words: &str) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli(server)?;
    wait::until(&format!("{words} in the state of {module}"), SOON, || {
        let state = skcli.try_run(&["module", "state", module]);
        let said = state.map_err(|error| format!("{error:#}"))?.stdout;
        said.contains(words).then_some(()).ok_or(said)
    })?;
    Ok(())
}

/// `words` are the template and its settings.
fn new_module(arena: &Arena, name: &str, words: &str) -> anyhow::Result<PathBuf> {
    let package = arena.lab().site().directory().join(name);
    if package.exists() {
        fs::remove_dir_all(&package)?;
    }
    let path = package.display();
    skcli(
        arena,
        &format!("module new {name} -o {path} --template {words}"),
    )?;
    Ok(package)
}

fn remove(arena: &Arena, module: &str) -> anyhow::Result<()> {
    skcli(arena, &format!("module stop {module} --all --wait 30"))?;
    skcli(arena, &format!("module uninstall {module}")).map(drop)
}

/// Types a command on s1.
fn skcli(arena: &Arena, command: &str) -> anyhow::Result<String> {
    let arguments: Vec<&str> = command.split(' ').collect();
    arena.cluster().skcli("s1")?.run(&arguments)
}

fn refused(arena: &Arena, command: &str, words: &str) -> anyhow::Result<()> {
    let arguments: Vec<&str> = command.split(' ').collect();
    let finished = arena.cluster().skcli("s1")?.try_run(&arguments)?;
    ensure!(
        !finished.is_success() && finished.stderr.contains(words),
        "{command} should be refused with \"{words}\": {}",
        finished.summary()
    );
    Ok(())
}

/// Runs a command that must succeed in a place of the lab, and returns what it prints.
fn shell(arena: &Arena, place: &str, command: &str) -> anyhow::Result<String> {
    Ok(arena
        .lab()
        .shell_within(place, command, SOON)?
        .trim()
        .to_owned())
}
