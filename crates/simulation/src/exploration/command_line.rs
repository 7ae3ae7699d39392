//! `testbed explore`.

use std::io::{Write as _, stdout};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use serde_json::json;

use super::{
    Bounds, ExplorationCase, ExplorationOutcome, FAULT, PairBounds, against_model, case_for, cases,
    explore, explore_pair, pair_case_for, pair_cases,
};
use crate::planted::Bug;
use crate::simulation::Pair;

/// Options of `testbed explore`.
#[derive(Debug, clap::Args)]
pub struct ExploreOptions {
    /// States after which a case ends
    #[arg(long, default_value_t = 300_000)]
    pub states: usize,
    /// Only the case of this number
    #[arg(long)]
    pub case: Option<usize>,
    /// Two servers without a witness, which break ties in this way
    #[arg(long, value_enum, conflicts_with_all = ["writes", "faults", "crashes", "planned", "epochs"])]
    pub pair: Option<Pair>,
    /// Plant a bug that has to be found
    #[arg(long, value_enum)]
    pub plant: Option<Bug>,
    /// Other bounds than those of the cases
    #[command(flatten)]
    pub bounds: OtherBounds,
    /// Compare with an independent model of the rules instead: a Python file
    #[arg(long, conflicts_with_all = ["case", "pair", "plant", "json"])]
    pub model: Option<PathBuf>,
    /// Last line is one JSON object
    #[arg(long)]
    pub json: bool,
}

/// Bounds given by hand.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct OtherBounds {
    /// Writes of the application
    #[arg(long)]
    pub writes: Option<u8>,
    /// Crashes and silences
    #[arg(long)]
    pub faults: Option<u8>,
    /// Of these, crashes at most
    #[arg(long)]
    pub crashes: Option<u8>,
    /// Switchovers and stops
    #[arg(long)]
    pub planned: Option<u8>,
    /// Role changes
    #[arg(long)]
    pub epochs: Option<u8>,
}

impl OtherBounds {
    fn instead_of(self, bounds: Bounds) -> Bounds {
        Bounds {
            writes: self.writes.unwrap_or(bounds.writes),
            faults: self.faults.unwrap_or(bounds.faults),
            crashes: self.crashes.unwrap_or(bounds.crashes),
            planned: self.planned.unwrap_or(bounds.planned),
            epochs: self.epochs.unwrap_or(bounds.epochs),
        }
    }
}

/// Runs `testbed explore ...`: exit status 1 when a property did not hold.
///
/// # Errors
/// The planted bug lives where the exploration does not reach, or nobody reads the output.
pub fn run(options: &ExploreOptions) -> anyhow::Result<ExitCode> {
    let mut out = stdout().lock();
    if let Some(model) = &options.model {
        let agree = against_model::run(
            model,
            options.states,
            options.bounds.instead_of(FAULT),
            &mut out,
        )?;
        return Ok(if agree {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        });
    }
    let mut figures = Vec::new();
    let mut has_failed = false;
    for (number, (name, case)) in chosen(options)?.into_iter().enumerate() {
        if options.case.is_some_and(|chosen| chosen != number + 1) {
            continue;
        }
        let started = Instant::now();
        let (outcome, bounds) = match case {
            Case::WithWitness(mut case) => {
                case.bounds = options.bounds.instead_of(case.bounds);
                (explore(case), shown(case.bounds))
            }
            Case::Pair(pair, bounds) => {
                let outcome = explore_pair(pair, bounds, options.plant, options.states)?;
                (outcome, bounds.to_string())
            }
        };
        let seconds = started.elapsed().as_secs_f64();
        write!(
            out,
            "{}. {name}: {}",
            number + 1,
            told(&bounds, &outcome, seconds)
        )?;
        out.flush()?;
        let (states, is_complete, violated) = match outcome {
            ExplorationOutcome::Holds {
                states,
                is_complete,
                ..
            } => (states, is_complete, None),
            ExplorationOutcome::Violated { what, states, .. } => (states, false, Some(what)),
        };
        has_failed |= violated.is_some();
        figures.push(
            json!({"case": name, "states": states, "complete": is_complete, "seconds": seconds, "violated": violated}),
        );
    }
    if options.json {
        let line = json!({"name": "explore", "passed": !has_failed, "cases": figures});
        writeln!(out, "{line}")?;
    }
    Ok(if has_failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

enum Case {
    WithWitness(ExplorationCase),
    Pair(Pair, PairBounds),
}

fn chosen(options: &ExploreOptions) -> anyhow::Result<Vec<(String, Case)>> {
    if let Some(pair) = options.pair {
        let named = |&(name, bounds): &(&str, _)| (name.to_owned(), Case::Pair(pair, bounds));
        return Ok(pair_cases(pair).iter().map(named).collect());
    }
    let Some(bug) = options.plant else {
        let named = |(name, case): (&str, _)| (name.to_owned(), Case::WithWitness(case));
        return Ok(cases(options.states).into_iter().map(named).collect());
    };
    let of_pair = pair_case_for(bug).map(|(pair, bounds)| Case::Pair(pair, bounds));
    match of_pair.or(case_for(bug, options.states).map(Case::WithWitness)) {
        Some(case) => Ok(vec![(bug.name(), case)]),
        None => anyhow::bail!(
            "the exploration does not reach {}; look for it with testbed simulate --plant {}",
            bug.name(),
            bug.name()
        ),
    }
}

fn shown(bounds: Bounds) -> String {
    let Bounds {
        writes,
        faults,
        crashes,
        planned,
        epochs,
    } = bounds;
    format!(
        "writes {writes}, faults {faults} of which crashes {crashes}, planned {planned}, role changes {epochs}"
    )
}

fn told(bounds: &str, outcome: &ExplorationOutcome, seconds: f64) -> String {
    match outcome {
        ExplorationOutcome::Holds {
            states,
            depth,
            is_complete,
        } => {
            let extent = if *is_complete {
                "complete"
            } else {
                "bound of states reached"
            };
            format!(
                "holds in {states} states, depth {depth}, {extent}, {seconds:.1} s ({bounds})\n"
            )
        }
        ExplorationOutcome::Violated {
            what,
            trace,
            states,
        } => {
            let steps = trace.join("\n    ");
            format!(
                "{what}\n    {steps}\n  after {} steps, {states} states, {seconds:.1} s\n",
                trace.len()
            )
        }
    }
}
