//! Sequences of operator actions and faults on a pair of real daemons: random ones, and fixed ones as regression tests.
//!
//! [`step`] chooses, [`runner`] performs, and [`verdict`] says which rows must be served when the servers reconnect. [`work`] and [`worker`]
//! do the same for the commands that change a mirror.

mod recovery;
mod rows;
mod runner;
mod step;
mod verdict;
mod work;
mod worker;

use crate::lab::Tiebreaker::{Router, Share, Switch};
use crate::scenario::arena::Arena;
use crate::scenario::figures::Figures;
use crate::scenario::upgrade;
use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use runner::Runner;
use std::time::Instant;
use step::Server::{self, S1, S2};
use step::Step::{
    self, AwaitService, Boot, Heal, LongAbsence, PowerCut, Promote, SetTiebreaker, Shutdown, Split,
    Takeover, UpsShutdown, Work, Write,
};

/// Random steps in a sequence, before those that reconnect the pair.
pub(in crate::scenario) const STEP_COUNT: usize = 10;

pub(in crate::scenario) fn fixed(arena: &mut Arena, steps: &[&[Step]]) -> anyhow::Result<Figures> {
    Runner::new(arena, None)?.run_fixed(steps)
}

pub(in crate::scenario) fn earlier_split(arena: &mut Arena) -> anyhow::Result<Figures> {
    let server = arena.case_of_round(&Server::BOTH);
    Runner::new(arena, Some((server, upgrade::earlier_sknode()?)))?.run_fixed(BOTH_SERVE)
}

pub(in crate::scenario) const STALE_SERVER_BOOTS: &[&[Step]] = &[
    &[Split, AwaitService(S1), AwaitService(S2)],
    &[Shutdown(S1), Heal, LongAbsence(S1), Boot(S1)],
];

/// s1 dies while s2 reboots, and s2 takes over.
const RECORDED_TAKEOVER: &[Step] = &[
    PowerCut(S2),
    Write(S1),
    PowerCut(S1),
    Boot(S2),
    Takeover(S2),
    AwaitService(S2),
    LongAbsence(S1),
];
pub(in crate::scenario) const BOOT_WITH_PEER_DOWN: &[&[Step]] =
    &[RECORDED_TAKEOVER, &[Shutdown(S2), Boot(S1), Boot(S2)]];
pub(in crate::scenario) const BOOT_BEHIND_CUT: &[&[Step]] =
    &[RECORDED_TAKEOVER, &[Split, Boot(S1), Heal]];

pub(in crate::scenario) const UPS_SHUTDOWNS: &[&[Step]] = &[
    &[UpsShutdown, Boot(S2), Boot(S1)],
    &[Promote(S2), UpsShutdown, Boot(S2), Boot(S1)],
    &[SetTiebreaker(None), Promote(S1)],
    &[UpsShutdown, Boot(S2), Boot(S1)],
];

const BOTH_SERVE: &[&[Step]] = &[
    &[Split, Takeover(S2), AwaitService(S1), AwaitService(S2)],
    &[Write(S1), Write(S2), Heal],
    &[SetTiebreaker(Some(Router))],
    &[Split, AwaitService(S1), AwaitService(S2)],
    &[Write(S1), Write(S2), Heal],
    // The releases would pick different winners here, if each applied its own rule.
    &[Promote(S1), Split, AwaitService(S1), AwaitService(S2)],
    &[PowerCut(S1), Heal, LongAbsence(S1), Boot(S1)],
];

/// Each sequence starts from a healthy pair and has its own seed, so it can be repeated without those before it.
pub(in crate::scenario) fn random(arena: &mut Arena, step_count: usize) -> anyhow::Result<Figures> {
    let end = Instant::now() + arena.length.unwrap_or_default();
    let mut seed = arena.seed.wrapping_add((arena.rounds_played as u64) << 32);
    let mut runner = Runner::new(arena, None)?;
    let keeps_tiebreaker = runner.has_witness() || runner.tiebreaker().is_some();
    loop {
        eprintln!("sequence with --seed {seed}");
        random_sequence(&mut runner, seed, step_count, keeps_tiebreaker)
            .with_context(|| format!("sequence with --seed {seed}"))?;
        if Instant::now() >= end {
            return Ok(runner.figures());
        }
        seed = seed.wrapping_add(1);
    }
}

fn random_sequence(
    runner: &mut Runner<'_>,
    seed: u64,
    step_count: usize,
    keeps_tiebreaker: bool,
) -> anyhow::Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    runner.clear_history();
    if !keeps_tiebreaker {
        let kinds = [None, Some(Share), Some(Router), Some(Switch)];
        runner.run(SetTiebreaker(kinds[seed as usize % kinds.len()]))?;
    }
    runner.run(Promote(if random.random() { S1 } else { S2 }))?;
    runner.run(Work(seed))?;
    for _ in 0..step_count {
        runner.run(runner.situation().choose(&mut random))?;
    }
    while let Some(step) = runner.situation().choose_repair(&mut random) {
        runner.run(step)?;
    }
    Ok(())
}
