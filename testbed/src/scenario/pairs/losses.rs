//! A pair with a tie-breaker loses a server, its link, or both servers.

use super::{SERVERS, boot, cut_link, stays_waiting, wait_holds};
use crate::cluster::MODULE;
use crate::oracle::roles;
use crate::scenario::arena::{Arena, hold, ms_since};
use crate::scenario::failover::{SERVED_DEADLINE, primary_power_cut};
use crate::scenario::figures::Figures;
use crate::scenario::{excuse, survival};
use crate::wait;
use anyhow::Context as _;
use std::time::Duration;

/// Each server has tried to take the vote within this time, also after a boot.
const BOTH_TRIED: Duration = Duration::from_secs(5);

/// The server that loses power, the leader and the primary. The survivor of each case is the leader of the next one.
const POWER_CUTS: [[&str; 3]; 8] = [
    ["s1", "s1", "s1"],
    ["s2", "s2", "s2"],
    ["s2", "s1", "s2"],
    ["s1", "s1", "s2"],
    ["s1", "s2", "s1"],
    ["s1", "s2", "s2"],
    ["s2", "s2", "s1"],
    ["s2", "s1", "s1"],
];

/// Goal: either server goes on without the other, whatever roles they had.
pub(in crate::scenario) fn power_cut(arena: &mut Arena) -> anyhow::Result<Figures> {
    let [lost, leader, primary] = arena.case_of_round(&POWER_CUTS);
    arena.arrange_pair(leader, primary)?;
    let case = || format!("{lost} lost power while {leader} led the log and {primary} was primary");
    if lost == primary {
        return primary_power_cut(arena).with_context(case);
    }
    let figures = survival::secondary_power_cut(arena).with_context(case)?;
    let stall_ms = figures.get("stall_ms").context("no stall was measured")?;
    excuse::ensure(stall_ms <= arena.profile().stall_ms_max(), || {
        format!("{}: a writer waited for {stall_ms:.0} ms", case())
    })?;
    Ok(figures)
}

/// Goal: the primary wins the race for the vote, wherever it and the leader are.
pub(in crate::scenario) fn link_cut(arena: &mut Arena) -> anyhow::Result<Figures> {
    let places = [["s1", "s1"], ["s1", "s2"], ["s2", "s1"], ["s2", "s2"]];
    let [leader, primary] = arena.case_of_round(&places);
    arena.arrange_pair(leader, primary)?;
    let before = arena.all_events()?.len();
    let cut = cut_link(arena)?;
    hold(cut, BOTH_TRIED);
    let served = arena.wait_served(wait::boot_ns(), SERVED_DEADLINE);
    arena.lab().heal()?;
    served?;
    arena.ready()?;
    let events = arena.all_events()?;
    let order = roles::primaries(MODULE, events.get(before..).unwrap_or_default());
    excuse::ensure(order.iter().all(|name| name == primary), || {
        format!("{leader} led the log, and the role moved from {primary}: {order:?}")
    })?;
    let mut figures = Figures::default();
    let gap_ms = arena.recorder()?.longest_gap_ms(cut, wait::boot_ns());
    figures.set("gap_ms", gap_ms);
    Ok(figures)
}

/// Goal: after a blackout the server that returns first serves alone, unless the other one held the vote.
pub(in crate::scenario) fn blackouts(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut slowest_ms = 0.0_f64;
    let mut serves_alone = |arena: &mut Arena, first: &str| {
        let returned = wait::boot_ns();
        boot(arena, first)?;
        let served = arena.wait_served(returned, SERVED_DEADLINE);
        served.with_context(|| format!("{first} returned first"))?;
        slowest_ms = slowest_ms.max(ms_since(returned));
        anyhow::Ok(())
    };
    for [first, last] in [["s2", "s1"], ["s1", "s2"]] {
        arena.ready()?;
        arena.lab_mut().power_cut_all(&SERVERS)?;
        serves_alone(arena, first)?;
        // It holds the vote now, and has rows that the other one lacks.
        wait_holds(arena, first)?;
        arena.lab_mut().power_cut(first)?;
        boot(arena, last)?;
        stays_waiting(arena, last, BOTH_TRIED)?;
        arena.lab_mut().power_cut(last)?;
        serves_alone(arena, first)?;
        boot(arena, last)?;
    }
    arena.ready()?;
    let mut figures = Figures::default();
    figures.set("served_after_return_ms", slowest_ms);
    Ok(figures)
}
