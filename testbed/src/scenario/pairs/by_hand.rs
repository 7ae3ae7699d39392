//! An operator takes over by hand, or a router lets both servers serve. A server that has served in vain keeps its files aside.

use super::{SERVERS, boot, cut_link, refused, stays_waiting, typed, wait_holds};
use crate::cluster::MODULE;
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE, ms_since};
use crate::scenario::failover::SERVED_DEADLINE;
use crate::scenario::figures::Figures;
use crate::scenario::force::{read, wait_state, write};
use crate::wait;
use anyhow::{Context as _, ensure};
use api::v1::ModuleState;
use std::fs;
use std::time::Duration;

const TAKEOVER: &str = "cluster takeover --reason seen-dark";
const SEIZE: &str = "cluster tiebreaker seize --reason seen-dark";
/// A wrong takeover would have happened within this time.
const STAYS_WAITING: Duration = Duration::from_secs(5);
/// Both servers write this file.
const CONTESTED: &str = "contested";

/// Goal: one command brings the service back without a lost row, and the lost server needs none.
pub(in crate::scenario) fn first_server_lost(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let primary = arena.ready()?;
    let members = arena.cluster().cluster_state(&primary)?.members;
    let voter = members.into_iter().find(|member| member.is_voter);
    let voter = voter.context("nobody votes")?.name;
    let other = arena.cluster().other(&voter)?;
    arena.make_primary(&voter)?;
    refused(arena, &other, TAKEOVER, &voter)?;
    arena.lab_mut().power_cut(&voter)?;
    stays_waiting(arena, &other, STAYS_WAITING)?;
    let typed_ns = take_over(arena, &other, TAKEOVER)?;
    let served_ms = arena.wait_served_by(&other, typed_ns, SERVED_DEADLINE)?;
    figures.set("served_ms", served_ms);
    arena.bring_back(&voter, &mut figures)?;
    let primary = arena.ready()?;
    ensure!(primary == other, "{primary} is primary after its return");
    Ok(figures)
}

/// Goal: an operator who is wrong about the other server loses none of its files.
pub(in crate::scenario) fn first_server_cut_off(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    cut_link(arena)?;
    write_alone(arena, "s1")?;
    take_over(arena, "s2", TAKEOVER)?;
    write_alone(arena, "s2")?;
    arena.lab().heal()?;
    verify_merged(arena, "s2")
}

/// Goal: a server that may lack writes waits for the holder of the vote, until an operator gives those writes up.
pub(in crate::scenario) fn holder_lost(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    arena.cluster().wait_tiebreaker()?;
    refused(arena, "s2", SEIZE, "s1")?;
    arena.lab_mut().power_cut("s2")?;
    write_alone(arena, "s1")?;
    wait_holds(arena, "s1")?;
    arena.lab_mut().power_cut("s1")?;
    boot(arena, "s2")?;
    stays_waiting(arena, "s2", STAYS_WAITING)?;
    take_over(arena, "s2", SEIZE)?;
    write_alone(arena, "s2")?;
    boot(arena, "s1")?;
    let figures = verify_merged(arena, "s2")?;
    // The store still decides.
    arena.lab_mut().power_cut("s2")?;
    wait_state(arena, "s1", ModuleState::Alone)?;
    Ok(figures)
}

/// Goal: after a split the former primary stays by itself, and no write of the other one is deleted.
pub(in crate::scenario) fn router_split(arena: &mut Arena) -> anyhow::Result<Figures> {
    let primary = arena.case_of_round(&SERVERS);
    arena.cluster().install_bare(primary)?;
    arena.cluster().wait_tiebreaker()?;
    cut_link(arena)?;
    for server in SERVERS {
        write_alone(arena, server)?;
    }
    arena.lab().heal()?;
    verify_merged(arena, primary)
}

/// Types the command as soon as its dry run accepts it, and checks its record. Returns the boot time at which it was typed.
fn take_over(arena: &Arena, server: &str, command: &str) -> anyhow::Result<u64> {
    let must = |command: &str| {
        let done = typed(arena, server, command)?;
        ensure!(done.is_success(), "{command}: {}", done.summary());
        Ok(())
    };
    let recorded = || {
        let events = arena.cluster().events_of(server)?;
        let has_reason = |event: &&api::v1::EventReply| {
            let said = format!("{} {}", event.text, event.evidence);
            said.contains("seen-dark") && event.author.contains("root")
        };
        anyhow::Ok(events.iter().filter(has_reason).count())
    };
    let before = recorded()?;
    wait::answer("a plan", || must(&format!("{command} --dry-run")))?;
    ensure!(recorded()? == before, "the dry run took over");
    let typed_ns = wait::boot_ns();
    must(command)?;
    ensure!(recorded()? > before, "no event has reason and author");
    Ok(typed_ns)
}

/// Waits until `server` serves alone, and writes a file of its own and the contested one.
fn write_alone(arena: &Arena, server: &str) -> anyhow::Result<()> {
    wait_state(arena, server, ModuleState::Alone)?;
    write(arena, server, server, server)?;
    write(arena, server, CONTESTED, server)
}

/// Checks that both copies become that of `winner` without an operator, and that the other server has its own files aside.
fn verify_merged(arena: &Arena, winner: &str) -> anyhow::Result<Figures> {
    let (began, loser) = (wait::boot_ns(), arena.cluster().other(winner)?);
    let primary = arena.cluster().wait_mirrored(CONVERGE_DEADLINE)?;
    let mut figures = Figures::default();
    figures.set("merged_ms", ms_since(began));
    ensure!(primary == winner, "{primary} is primary, not {winner}");
    arena.verify_trees()?;
    for name in [winner, CONTESTED] {
        let text = read(arena, winner, name)?;
        ensure!(text == winner, "{name} is served with {text:?}");
    }
    let skcli = arena.cluster().skcli(winner)?;
    let listed = skcli.run(&["module", "diverged", "-m", MODULE])?;
    ensure!(listed.contains(CONTESTED), "not listed as aside: {listed}");
    let sets = arena
        .lab()
        .data_below(&loser)
        .join(".app.sidekick-diverged");
    let sets: Vec<_> = fs::read_dir(sets)?.flatten().collect();
    for name in [
        format!("removed/{loser}"),
        format!("overwritten/{CONTESTED}"),
    ] {
        let is_kept = |set: &fs::DirEntry| {
            fs::read_to_string(set.path().join(&name)).is_ok_and(|text| text == loser)
        };
        ensure!(sets.iter().any(is_kept), "{loser} lost {name}: {listed}");
    }
    arena.cluster().wait_tiebreaker()?;
    Ok(figures)
}
