//! Scenarios in which a checker finds that something is wrong, and a failover rule acts.

use super::arena::{Arena, hold, ms_since};
use super::fencing::write_module;
use super::figures::Figures;
use crate::cluster::MODULE;
use crate::wait;
use anyhow::{Context as _, ensure};
use api::v1::{ModuleState, Quality};
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(30);
/// The checkers look once a second, and a rule acts after its condition has held for a second, or two for a port.
const WATCHING: &str = r#"
<errd polltimer="1s"><proc name="sk_worker" class="prim" action="restart"/></errd>
<check>
    <tcp ident="port" when="prim" action="restart"><to addr="127.0.0.1" port="7007" interval="1s" timeout="1s"/></tcp>
    <custom ident="gate" when="pre" exec="gate.sh" action="noaction"/>
</check>
<failover period="500ms" handle_time="1s"><![CDATA[
    closed: if (custom.gate == down && remote.custom.gate == up) then wait();
]]></failover>
</service>"#;
/// A custom checker keeps the server from leading.
const WAITING: &str = r#"
<check><custom ident="gate" when="pre" exec="gate.sh" action="wait"/></check>
<failover period="500ms" handle_time="1s"/>
</service>"#;
/// Both servers wait for so long.
const BOTH_WAIT: Duration = Duration::from_secs(8);
/// One interval and the stability time, and time for processes on a busy machine.
const ACTS_WITHIN_MS: f64 = 3_000.0 + 2_000.0;
/// Starts a process that listens and one that works.
const START: &str = r#"#!/bin/sh
echo x >>"$SAFEUSERVAR/starts"
perl -e '
    use IO::Socket::INET;
    my $port = IO::Socket::INET->new(Listen => 5, LocalAddr => "127.0.0.1", LocalPort => $ENV{PORT} || 7007, ReuseAddr => 1) or die;
    while (my $client = $port->accept) { close $client }' &
echo $! >"$SAFEUSERVAR/listener"
"$SAFEUSERBIN/sk_worker" &
echo $! >"$SAFEUSERVAR/worker"
"#;
const WORKER: &str = "#!/bin/sh\nwhile :; do sleep 1; done\n";
/// A checker as SafeKit's users write it: it says whether a file exists, when that has changed.
const GATE: &str = r#"#!/bin/sh
while :; do
    if [ -e "$SAFEUSERVAR/closed" ]; then now=down; else now=up; fi
    [ "$now" = "$said" ] || "$SAFE/safekit" set -m "$1" -r "$2" -v $now -i gate && said=$now
    sleep 0.2
done
"#;

/// Goal: a port that closes and a process that ends restart the application, and the last failure that `maxloop` allows moves it. A server
/// whose custom checker says `down` while that of the other one says `up` gives the role away, keeps its copy up to date, and may lead again
/// afterwards.
pub(super) fn checkers_act(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    if arena.cluster().module_state("s1").is_err() {
        let scripts = [
            ("start_prim", START),
            ("stop_prim", "#!/bin/sh\n"),
            ("sk_worker", WORKER),
            ("gate.sh", GATE),
        ];
        let module = write_module(arena, "", &scripts)?;
        let path = module.join("conf/userconfig.xml");
        let text = std::fs::read_to_string(&path)?;
        std::fs::write(&path, text.replace("</service>", WATCHING))?;
        arena.cluster().install_package(&module, "s1")?;
    }
    let primary = arena.primary()?;
    let other = arena.cluster().other(&primary)?;
    for (victim, figure) in [("listener", "port_ms"), ("worker", "process_ms")] {
        figures.set(figure, restarted_after(arena, &primary, victim)?);
    }
    let gate = notes(arena, &primary).join("closed");
    std::fs::write(&gate, "")?;
    let closed = wait::boot_ns();
    let leads = [ModuleState::Alone, ModuleState::Prim];
    arena.cluster().wait_state(&other, &leads, SOON)?;
    figures.set("gate_ms", ms_since(closed));
    let waits = wait::until("the server that waits", SOON, || {
        let state = arena
            .cluster()
            .own_state(&primary)
            .map_err(|e| format!("{e:#}"))?;
        let is_red = state.state() == ModuleState::Wait && state.quality() == Quality::NotReady;
        is_red.then_some(state.detail.clone()).ok_or(state.detail)
    })?;
    ensure!(waits.contains("custom.gate"), "it says: {waits}");
    std::fs::remove_file(&gate)?;
    let leader = arena.cluster().wait_mirrored(SOON)?;
    ensure!(leader == other, "{leader} leads");
    change_port(arena, &leader)?;
    Ok(figures)
}

/// A new port of application and checker restarts nothing, and the checker follows when the application does.
fn change_port(arena: &Arena, primary: &str) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli(primary)?;
    let place = arena.lab().site().directory();
    let package = format!("{}/exported-{}", place.display(), wait::boot_ns());
    skcli.run(&["module", "config", MODULE, "--export", &package])?;
    let path = format!("{package}/conf/userconfig.xml");
    let user = r#"<user><var name="PORT" value="7007"/></user>"#;
    let text = std::fs::read_to_string(&path)?.replace("<user />", user);
    let (old, new) = if text.contains("\"7007\"") {
        ("7007", "7008")
    } else {
        ("7008", "7007")
    };
    std::fs::write(
        &path,
        text.replace(&format!("\"{old}\""), &format!("\"{new}\"")),
    )?;
    let plan = skcli.run(&["module", "config", MODULE, &package, "--dry-run"])?;
    let starts = || std::fs::read(notes(arena, primary).join("starts"));
    let before = starts()?;
    skcli.run(&["module", "config", MODULE, &package])?;
    hold(
        wait::boot_ns(),
        Duration::from_secs_f64(ACTS_WITHIN_MS / 1000.0),
    );
    ensure!(
        starts()? == before,
        "the new checker restarted the application"
    );
    ensure!(
        plan.contains("only when it next starts"),
        "the plan: {plan}"
    );
    skcli.run(&["module", "restart", MODULE])?;
    Ok(wait::until("the checker at the new port", SOON, || {
        let said = skcli.run(&["module", "resources", MODULE]);
        let said = said.map_err(|error| format!("{error:#}"))?;
        said.contains(&format!("port {new} accepts"))
            .then_some(())
            .ok_or(said)
    })?)
}

/// Goal: when a rule forbids both servers to lead, users are served all the same, and the role does not go to and fro.
pub(super) fn both_wait(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    if arena.cluster().module_state("s1").is_err() {
        let scripts = [
            ("start_prim", "#!/bin/sh\n"),
            ("stop_prim", "#!/bin/sh\n"),
            ("gate.sh", GATE),
        ];
        let module = write_module(arena, "", &scripts)?;
        let path = module.join("conf/userconfig.xml");
        let text = std::fs::read_to_string(&path)?;
        std::fs::write(&path, text.replace("</service>", WAITING))?;
        arena.cluster().install_package(&module, "s1")?;
    }
    let primary = arena.primary()?;
    let epoch = || anyhow::Ok(arena.cluster().module_state(&primary)?.epoch);
    let before = epoch()?;
    let gates = arena.cluster().server_names();
    let gates: Vec<_> = gates
        .iter()
        .map(|server| notes(arena, server).join("closed"))
        .collect();
    for gate in &gates {
        std::fs::write(gate, "")?;
    }
    hold(wait::boot_ns(), BOTH_WAIT);
    // The second gate closes a moment after the first one, so the role may move once.
    let changes = epoch()? - before;
    figures.set("changes", changes as f64);
    ensure!(changes <= 2, "the roles changed {changes} times");
    let leader = arena.cluster().module_state(&primary)?.primary;
    wait_detail(arena, &leader, "no other server can")?;
    for gate in &gates {
        std::fs::remove_file(gate)?;
    }
    arena.cluster().wait_mirrored(SOON)?;
    Ok(figures)
}

/// Waits until the module is red on a server, for a reason that has these words.
fn wait_detail(arena: &Arena, server: &str, words: &str) -> anyhow::Result<()> {
    Ok(wait::until(words, SOON, || {
        let state = arena
            .cluster()
            .own_state(server)
            .map_err(|e| format!("{e:#}"))?;
        let is_meant = state.quality() == Quality::NotReady && state.detail.contains(words);
        is_meant.then_some(()).ok_or(state.detail)
    })?)
}

fn notes(arena: &Arena, server: &str) -> std::path::PathBuf {
    let modules = arena.lab().root(server).join("var/lib/sidekick/modules");
    modules.join(MODULE).join("scripts")
}

/// Kills one process of the application on the primary; returns how many milliseconds later its start script ran again.
fn restarted_after(arena: &Arena, primary: &str, victim: &str) -> anyhow::Result<f64> {
    let notes = notes(arena, primary);
    let starts = || std::fs::read(notes.join("starts")).map_or(0, |text| text.len());
    wait_resources_up(arena, primary)?;
    let before = starts();
    let process = std::fs::read_to_string(notes.join(victim))?;
    arena
        .lab()
        .exec(primary, &["kill", "-9", process.trim()], SOON)?;
    let killed = wait::boot_ns();
    wait::until("another start of the application", SOON, || {
        (starts() > before).then_some(()).ok_or_else(String::new)
    })?;
    let after = ms_since(killed);
    ensure!(
        after < ACTS_WITHIN_MS,
        "{victim}: restarted after {after:.0} ms"
    );
    Ok(after)
}

fn wait_resources_up(arena: &Arena, server: &str) -> anyhow::Result<()> {
    wait::until("all resources up", SOON, || {
        let state = arena
            .cluster()
            .own_state(server)
            .map_err(|e| format!("{e:#}"))?;
        let mut checked = state.resources;
        checked.retain(|each| each.by != "sknode");
        let troubled = checked.iter().find(|each| each.value != "up");
        match troubled {
            None if checked.len() >= 3 => Ok(()),
            None => Err(format!("{} resources", checked.len())),
            Some(each) => Err(format!("{} is {}: {}", each.name, each.value, each.detail)),
        }
    })
    .context("the checkers")
}
