//! `skcli cluster upgrade` on several modules under load.

use super::fleet::{DEADLINE, Fleet};
use super::topology_of;
use crate::lab::topology::virtual_v4;
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use crate::scenario::upgrade::by_command::{count, upgrade_all};
use crate::topology::Kind;
use crate::wait;
use anyhow::{Context as _, anyhow, ensure};
use api::v1::Quality;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// Words of the event that begins each step. The first one follows a switchover, after which `defaultprim` moves no role.
const STEPS: [&str; 6] = [
    "is back",
    "waits until the cluster",
    "takes no new clients",
    "switches its mirrors over",
    "restarts its daemon",
    "switches its mirrors back",
];
/// A slow client holds its connection this long before it asks, so the farm has a connection at nearly every moment.
const THINKING: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(5);

/// Upgrades, and checks how often each of these mirrors has switched over.
fn upgrade(arena: &Arena, expected: &[(&str, usize)]) -> anyhow::Result<()> {
    let mut before = Vec::new();
    for (module, _) in expected {
        before.push(count(arena, module, "planned switchover")?);
    }
    upgrade_all(arena, "s1")?;
    for ((module, expected), before) in expected.iter().zip(before) {
        let seen = count(arena, module, "planned switchover")? - before;
        ensure!(seen == *expected, "{module} switched over {seen} times");
    }
    Ok(())
}

/// Each server must be empty once, so the mirror of the first one moves twice.
pub(in crate::scenario) fn active_active(arena: &mut Arena) -> anyhow::Result<Figures> {
    let fleet = Fleet::start(arena, topology_of(arena)?, &[])?;
    upgrade(arena, &[("shop", 2), ("mail", 1)])?;
    fleet.audit(arena, &[])?;
    fleet.finish(arena)
}

pub(in crate::scenario) fn farm_mirror(arena: &mut Arena) -> anyhow::Result<Figures> {
    let topology = topology_of(arena)?;
    let farm = topology.modules.iter().find(|it| it.kind == Kind::Farm);
    let address = SocketAddr::new(virtual_v4(), farm.context("no farm")?.port);
    let fleet = Fleet::start(arena, topology, &[])?;
    let alive = Arc::new(());
    let client = visit_slowly(arena, address, &alive)?;
    upgrade(arena, &[("shop", 1)])?;
    drop(alive);
    let visits = client
        .join()
        .map_err(|_| anyhow!("the client panicked"))??;
    ensure!(visits >= 10, "only {visits} visits to the farm");
    let drains = count(arena, "front", "is drained")?;
    ensure!(drains == 2, "{drains} servers were drained");
    fleet.audit(arena, &[])?;
    fleet.finish(arena)
}

/// Visits the farm for as long as `alive` lives. Returns the number of visits, or the first that failed.
fn visit_slowly(
    arena: &Arena,
    address: SocketAddr,
    alive: &Arc<()>,
) -> anyhow::Result<JoinHandle<anyhow::Result<u32>>> {
    let (network, alive) = (arena.lab().client_network()?, Arc::downgrade(alive));
    Ok(std::thread::spawn(move || {
        network.enter()?;
        let mut visits = 0_u32;
        while alive.strong_count() > 0 {
            let page = visit(address).with_context(|| format!("visit {visits} to the farm"))?;
            ensure!(page.contains("is served by"), "visit {visits} got {page:?}");
            visits += 1;
        }
        anyhow::Ok(visits)
    }))
}

fn visit(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    std::thread::sleep(THINKING);
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    io::read_to_string(stream)
}

/// Goal: wherever the power fails, the plan ends and every module serves. Method: the primary loses it when the witness tells the step.
pub(in crate::scenario) fn power_cuts(arena: &mut Arena) -> anyhow::Result<Figures> {
    let fleet = Fleet::start(arena, topology_of(arena)?, &[])?;
    for step in STEPS {
        cut_at(arena, &fleet, step).with_context(|| format!("a power cut at \"{step}\""))?;
    }
    wait_ready(arena)?;
    fleet.finish(arena)
}

fn cut_at(arena: &mut Arena, fleet: &Fleet, step: &str) -> anyhow::Result<()> {
    let victim = wait_ready(arena)?;
    let words = format!("{victim} {step}");
    let before = arena.cluster().events_of("w")?;
    let newest = before.iter().map(|event| event.id).max().unwrap_or(0);
    let skcli = arena.cluster().skcli("w")?;
    let typed = "cluster upgrade --all --back --settle=1 --timeout=15";
    let command = std::thread::spawn(move || skcli.try_run(&Vec::from_iter(typed.split(' '))));
    wait::until(&words, DEADLINE, || {
        let events = arena.cluster().events_of("w");
        let events = events.map_err(|error| format!("{error:#}"))?;
        let mut new = events.iter().filter(|event| event.id > newest);
        let is_there = new.any(|event| event.text.contains(&words));
        let last = events.last().map(|event| event.text.clone());
        is_there.then_some(()).ok_or(last.unwrap_or_default())
    })?;
    let cut = arena.lab_mut().power_cut(&victim)?;
    eprintln!("  no power after: {words}");
    let ended = command.join().map_err(|_| anyhow!("skcli panicked"))??;
    ensure!(
        !ended.is_success() && ended.stdout.contains(&format!("has stopped at {victim}")),
        "the plan should have failed: {}",
        ended.summary()
    );
    fleet.wait_served(cut.done_ns, &[])?;
    fleet.audit(arena, &[])?;
    arena.mend()?;
    arena.wait_members()?;
    let undo = ["node", "drain", victim.as_str(), "--undo"];
    arena.cluster().skcli("w")?.run(&undo).map(drop)
}

/// Waits until an upgrade could begin, and returns the primary of the mirror.
fn wait_ready(arena: &Arena) -> anyhow::Result<String> {
    let skcli = arena.cluster().skcli("w")?;
    let look = || -> anyhow::Result<String> {
        let modules = arena.cluster().modules("w")?;
        let mut servers = modules.iter().flat_map(|module| &module.servers);
        let unready = servers.find(|server| server.quality() != Quality::Ready);
        ensure!(unready.is_none(), "{unready:?}");
        skcli.run(&["cluster", "upgrade", "--all", "--dry-run"])?;
        let mirror = modules.iter().find(|module| !module.primary.is_empty());
        Ok(mirror.context("no primary")?.primary.clone())
    };
    Ok(wait::until("all modules ready", DEADLINE, || {
        look().map_err(|error| format!("{error:#}"))
    })?)
}
