//! The store misbehaves. The audit of each round shows that no row is lost and that the address never has two owners.

use super::{cut_link, typed};
use crate::lab::appliance::StoreFault;
use crate::scenario::arena::{Arena, hold};
use crate::scenario::excuse;
use crate::scenario::failover::SERVED_DEADLINE;
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::time::Duration;

const FAULTS: [StoreFault; 6] = [
    StoreFault::Gone,
    StoreFault::LosesAnswers,
    StoreFault::ActsLate,
    StoreFault::Slow,
    StoreFault::WrongKey,
    StoreFault::Full,
];
/// Both servers have asked the store within this time of a cut, and a slow one has answered.
const CUT: Duration = Duration::from_secs(8);
/// How late a store acts, unless `--seconds` says otherwise.
const LATE: Duration = Duration::from_secs(60);
/// The servers look at the store every 10 s.
const WARNING_DEADLINE: Duration = Duration::from_secs(30);
/// A longer wait of the writers is a pause.
const GAP_MS_MAX: f64 = 1000.0;

/// Goal: a bad store may cost the service while the link is cut, but never a row. The service returns as soon as the store or the
/// link does.
pub(in crate::scenario) fn misbehaves(arena: &mut Arena) -> anyhow::Result<Figures> {
    let fault = arena.case_of_round(&FAULTS);
    arena.ready()?;
    arena.lab_mut().set_store_fault(Some(fault))?;
    let played = play(arena, fault);
    arena.lab_mut().set_store_fault(None)?;
    arena.lab().heal()?;
    let figures = played.with_context(|| format!("the store's fault: {fault:?}"))?;
    arena.ready()?;
    Ok(figures)
}

fn play(arena: &mut Arena, fault: StoreFault) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    if fault == StoreFault::Gone {
        figures.set("stall_ms", only_a_warning(arena)?);
    }
    let cut = cut_link(arena)?;
    hold(cut, CUT);
    arena.lab_mut().set_store_fault(None)?;
    if fault == StoreFault::ActsLate {
        arena.lab().heal()?;
        arena.ready()?;
        hold(cut, arena.length.unwrap_or(LATE));
        let late = arena.lab_mut().bucket()?.deliver_late_requests()?;
        ensure!(late > 0, "no server has written to the store");
        hold(cut_link(arena)?, CUT);
    }
    let served_ms = arena.wait_served(wait::boot_ns(), SERVED_DEADLINE)?;
    figures.set("served_after_return_ms", served_ms);
    Ok(figures)
}

/// With both servers well, `skcli status` warns and nothing else happens. Returns the longest gap.
fn only_a_warning(arena: &Arena) -> anyhow::Result<f64> {
    let began = wait::boot_ns();
    let epoch = arena.cluster().module_state("s1")?.epoch;
    let warns = || {
        let state = arena.cluster().tiebreaker_state("s1")?;
        let servers = state["servers"].as_array().context("no servers")?;
        ensure!(servers.iter().all(|s| s["is_healthy"] == false), "{state}");
        let status = typed(arena, "s1", "status")?.stdout;
        ensure!(status.contains("cannot use the tie-breaker"), "{status}");
        Ok(())
    };
    wait::until("a warning of the store", WARNING_DEADLINE, || {
        warns().map_err(|error| format!("{error:#}"))
    })?;
    let gap_ms = arena.recorder()?.longest_gap_ms(began, wait::boot_ns());
    let now = arena.cluster().module_state("s1")?.epoch;
    excuse::ensure(gap_ms <= GAP_MS_MAX && now == epoch, || {
        format!(
            "without the store a writer waited for {gap_ms:.0} ms, and epoch {epoch} became {now}"
        )
    })?;
    Ok(gap_ms)
}
