//! A pair whose servers can switch each other off.

use super::{boot, stays_waiting};
use crate::lab::APPLIANCE;
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE};
use crate::scenario::failover::{SERVED_DEADLINE, other_serves};
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::ensure;
use std::time::Duration;

/// Longer than the waits of a takeover and the 20 s after which the fence agent gives up.
const AGENT_GAVE_UP: Duration = Duration::from_secs(32);

/// Goal: the other server takes over only from one that is surely off.
pub(in crate::scenario) fn takeover(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let first = arena.ready()?;
    let second = arena.cluster().other(&first)?;
    let mut expected = arena.lab_mut().switches()?.switched_off();

    let cut = arena.lab().isolate(&first)?;
    other_serves(arena, &second, cut, &mut figures)?;
    expected.push(first.clone());
    verify_switched_off(arena, &expected)?;
    arena.lab_mut().wait_switched_off(&first)?;
    arena.lab().heal()?;
    arena.bring_back(&first, &mut figures)?;
    Ok(figures)
}

/// Goal: a server that has said that it stops is replaced without the switch. One that is silent is not replaced while the switch is
/// unreachable.
pub(in crate::scenario) fn unused(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let second = arena.ready()?;
    let first = arena.cluster().other(&second)?;
    let expected = arena.lab_mut().switches()?.switched_off();
    let asked = arena
        .lab_mut()
        .terminate_daemon(&second, CONVERGE_DEADLINE)?;
    arena.wait_served_by(&first, asked, SERVED_DEADLINE)?;
    super::wait_holds(arena, &first)?;
    arena.lab_mut().start_daemon(&second)?;
    arena.ready()?;
    verify_switched_off(arena, &expected)?;

    arena.lab().isolate(APPLIANCE)?;
    arena.lab_mut().power_cut(&first)?;
    stays_waiting(arena, &second, AGENT_GAVE_UP)?;
    arena.lab().heal()?;
    let answers = wait::boot_ns();
    let served_ms = arena.wait_served_by(&second, answers, SERVED_DEADLINE)?;
    figures.set("served_after_return_ms", served_ms);
    boot(arena, &first)?;
    arena.ready()?;
    Ok(figures)
}

fn verify_switched_off(arena: &mut Arena, expected: &[String]) -> anyhow::Result<()> {
    let off = arena.lab_mut().switches()?.switched_off();
    ensure!(
        off == expected,
        "{off:?} were switched off, not {expected:?}"
    );
    Ok(())
}
