//! Labs side by side, each of which plays cell after cell until none is left. A lab in which a cell failed is replaced.

use super::expectation::{Service, expected};
use super::second_module::SecondModule;
use super::{Cell, Fault, Options, Played, one_way, play};
use crate::scenario::Arena;
use crate::scenario::excuse::Excuses;
use anyhow::Context as _;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::Write as _;
use std::time::Instant;

/// Cells that wait and cells that were played.
struct Board {
    waiting: Mutex<VecDeque<Cell>>,
    played: Mutex<Vec<Played>>,
    total: usize,
    excuses: Mutex<Excuses>,
}

/// Plays all cells.
///
/// # Errors
/// No lab could be made.
pub(super) fn play_all(cells: Vec<Cell>, options: &Options) -> anyhow::Result<Vec<Played>> {
    let board = Board {
        total: cells.len(),
        excuses: Mutex::new(Excuses::of(u32::try_from(cells.len())?)),
        waiting: Mutex::new(cells.into()),
        played: Mutex::default(),
    };
    std::thread::scope(|scope| {
        let labs: Vec<_> = (0..options.labs)
            .map(|_| scope.spawn(|| work(&board, options)))
            .collect();
        for lab in labs {
            lab.join()
                .map_err(|_| anyhow::anyhow!("a lab panicked"))??;
        }
        anyhow::Ok(())
    })?;
    Ok(board.played.into_inner())
}

fn work(board: &Board, options: &Options) -> anyhow::Result<()> {
    // The second module comes first, so that its oracles end before the lab.
    let mut lab: Option<(Option<SecondModule>, Arena)> = None;
    loop {
        let Some(cell) = board.waiting.lock().pop_front() else {
            return Ok(());
        };
        let needs_second = matches!(cell.fault, Fault::Firewall(_));
        lab.take_if(|(second, _)| second.is_some() != needs_second);
        let mut ready = match lab.take() {
            Some(lab) => Ok(lab),
            None if needs_second => {
                one_way::arena(options).map(|(arena, second)| (Some(second), arena))
            }
            None => play::arena(options).map(|arena| (None, arena)),
        }
        .context("make a lab for the matrix")?;
        let (second, arena) = &mut ready;
        let began = Instant::now();
        let result = match cell.fault {
            Fault::Cuts(cuts) => play::play(arena, &board.excuses, (cell, cuts)),
            Fault::Firewall(firewall) => {
                let second = second.as_ref().context("the lab has no second module")?;
                one_way::play(arena, second, &board.excuses, (cell, firewall))
            }
        };
        let seconds = began.elapsed().as_secs_f64();
        let result = match result {
            Ok(figures) => {
                lab = Some(ready);
                Ok(figures)
            }
            Err(error) => Err(format!("{error:#}\n{}", arena.evidence())),
        };
        board.note(Played { cell, result }, seconds)?;
    }
}

impl Board {
    fn note(&self, new: Played, seconds: f64) -> anyhow::Result<()> {
        let mut played = self.played.lock();
        let number = played.len() + 1;
        let expected = match new.cell.fault {
            Fault::Cuts(cuts) => expected(new.cell.state, cuts),
            Fault::Firewall(_) => Service::Somewhere,
        };
        let said = match &new.result {
            Ok(figures) => figures
                .iter()
                .map(|(name, value)| format!("{name} {value:.0}"))
                .collect::<Vec<_>>()
                .join("  "),
            Err(why) => format!("FAILED {why}"),
        };
        writeln!(
            std::io::stdout(),
            "{number:3}/{}  {} {expected:6} {seconds:5.1} s  {said}",
            self.total,
            new.cell
        )?;
        played.push(new);
        Ok(())
    }
}
