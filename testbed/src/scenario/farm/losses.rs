//! A farm loses a server without warning.

use super::clients::{Visits, residents, verify_residents};
use super::web::{self, SERVERS, wait_says, wait_shared_by};
use crate::oracle::answers::AnswerCapture;
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use module::Delivery;
use rand::RngExt as _;
use std::time::Duration;

/// A running farm, and the server that will be lost.
struct Loss {
    capture: AnswerCapture,
    servers: &'static [&'static str],
    victim: &'static str,
    figures: Figures,
}

impl Loss {
    fn prepare(arena: &mut Arena, delivery: Delivery) -> anyhow::Result<Loss> {
        let servers = &SERVERS[..arena.lab().servers().len()];
        Ok(Loss {
            servers,
            capture: web::start(arena, &web::package(arena, delivery)?, servers)?,
            victim: servers[arena.random.random_range(0..servers.len())],
            figures: Figures::default(),
        })
    }

    /// Lets `fault` strike under load; it returns its boot time. The other servers must take over and keep their own connections.
    fn strike(
        &mut self,
        arena: &mut Arena,
        fault: impl FnOnce(&mut Arena, &str) -> anyhow::Result<u64>,
    ) -> anyhow::Result<()> {
        let (open, visits) = (residents(arena, self.servers)?, Visits::start(arena)?);
        let struck_ns = fault(arena, self.victim)?;
        let others: Vec<&str> = self
            .servers
            .iter()
            .copied()
            .filter(|server| *server != self.victim)
            .collect();
        wait_shared_by(arena, &others)?;
        let gap =
            Duration::from_nanos(visits.wait_for(250)?.last_miss_ns.saturating_sub(struck_ns));
        self.figures.set("answered_ms", gap.as_secs_f64() * 1000.0);
        verify_residents(&open, Some(self.victim))?;
        residents(arena, &others).map(drop)
    }

    /// Checks that the server takes its share again by itself.
    fn end(self, arena: &Arena) -> anyhow::Result<Figures> {
        wait_shared_by(arena, self.servers)?;
        residents(arena, self.servers)?;
        self.capture.verify()?;
        Ok(self.figures)
    }
}

pub(in crate::scenario) fn power_cut(
    arena: &mut Arena,
    delivery: Delivery,
) -> anyhow::Result<Figures> {
    let mut loss = Loss::prepare(arena, delivery)?;
    loss.strike(arena, |arena, victim| {
        Ok(arena.lab_mut().power_cut(victim)?.done_ns)
    })?;
    arena.lab_mut().power_on(loss.victim)?;
    arena.lab_mut().start_daemon(loss.victim)?;
    wait_says(
        arena,
        "s1",
        "module explain web",
        &format!("continues without {}", loss.victim),
    )?;
    loss.end(arena)
}

/// Goal: a farm of two servers with a tie-breaker goes on with either one.
pub(in crate::scenario) fn either_of_two(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut loss = Loss::prepare(arena, Delivery::Flooded)?;
    let mut slowest_ms = 0.0_f64;
    for victim in loss.servers {
        loss.victim = victim;
        arena.cluster().wait_tiebreaker()?;
        loss.strike(arena, |arena, victim| {
            Ok(arena.lab_mut().power_cut(victim)?.done_ns)
        })?;
        slowest_ms = slowest_ms.max(loss.figures.get("answered_ms").unwrap_or(f64::MAX));
        arena.lab_mut().power_on(victim)?;
        arena.lab_mut().start_daemon(victim)?;
        wait_shared_by(arena, loss.servers)?;
    }
    loss.figures.set("answered_ms", slowest_ms);
    loss.end(arena)
}

pub(in crate::scenario) fn cut_off(
    arena: &mut Arena,
    delivery: Delivery,
) -> anyhow::Result<Figures> {
    let mut loss = Loss::prepare(arena, delivery)?;
    loss.strike(arena, |arena, victim| arena.lab().isolate(victim))?;
    wait_says(arena, loss.victim, "farm state", "has no quorum")?;
    arena.lab().heal()?;
    loss.end(arena)
}

pub(in crate::scenario) fn frozen(
    arena: &mut Arena,
    delivery: Delivery,
) -> anyhow::Result<Figures> {
    let mut loss = Loss::prepare(arena, delivery)?;
    loss.strike(arena, |arena, victim| arena.lab().freeze_daemon(victim))?;
    // The daemon wakes up with its old table while clients come.
    let visits = Visits::start(arena)?;
    arena.lab().continue_daemon(loss.victim)?;
    wait_shared_by(arena, &SERVERS)?;
    drop(visits);
    loss.strike(arena, |arena, victim| arena.lab_mut().kill_daemon(victim))?;
    arena.lab_mut().start_daemon(loss.victim)?;
    loss.end(arena)
}
