//! `testbed scenario list | run`.

use super::excuse::{self, Excuses};
use super::figures::{Figures, Percentile, Rounds};
use super::{Arena, Scenario, Start, all, duration, named};
use crate::cluster::package::{Cache, Mode};
use crate::cluster::profile::Profile;
use crate::lab::{Tiebreaker, Topology};
use crate::oracle::Application;
use anyhow::Context as _;
use clap::Subcommand;
use parking_lot::Mutex;
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The pause of each writer under a light load.
const LIGHT_REST: Duration = Duration::from_millis(30);

/// The commands for scenarios.
#[derive(Debug, Subcommand)]
pub enum ScenarioCommand {
    /// List the scenarios
    List,
    /// Run one scenario; the last line of --json is {"name", "passed", "lost", ...figures}
    Run(RunOptions),
}

/// Options of `testbed scenario run`.
#[derive(Debug, clap::Args)]
pub struct RunOptions {
    /// Name of the scenario
    pub name: String,
    /// Rounds in one lab
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub repeat: u32,
    /// Seed of everything random
    #[arg(long)]
    pub seed: Option<u64>,
    /// How long the fault lasts, for scenarios that say so
    #[arg(long, value_parser = clap::value_parser!(u64).range(4..=86_400))]
    pub seconds: Option<u64>,
    /// The same in minutes
    #[arg(long, conflicts_with = "seconds")]
    pub minutes: Option<u64>,
    /// Last line is one JSON object
    #[arg(long)]
    pub json: bool,
    /// Application in the module
    #[arg(long, value_enum, default_value = "ledger")]
    pub app: Application,
    /// How fast a lost server is noticed
    #[arg(long, value_enum, default_value = "default")]
    pub profile: Profile,
    /// The mode of the module
    #[command(flatten)]
    pub mode: Mode,
    /// Play on two servers with this tie-breaker, in place of the scenario's witness or own tie-breaker
    #[arg(long, value_enum)]
    pub tiebreaker: Option<Tiebreaker>,
    /// Let the client rest between its writes, which leaves the processor to other labs
    #[arg(long)]
    pub light: bool,
    /// Leave the lab's directories and logs behind
    #[arg(long)]
    pub keep: bool,
}

/// Runs `testbed scenario ...`.
///
/// # Errors
/// Unknown scenario; a failed one is exit status 1 and not an error.
pub fn run(command: ScenarioCommand) -> anyhow::Result<ExitCode> {
    match command {
        ScenarioCommand::List => {
            let mut out = std::io::stdout();
            for scenario in all() {
                writeln!(out, "{:26} {}", scenario.name, scenario.about)?;
            }
            Ok(ExitCode::SUCCESS)
        }
        ScenarioCommand::Run(options) => {
            let scenario = named(&options.name).with_context(|| {
                format!("no scenario {}: see testbed scenario list", options.name)
            })?;
            let nodes = scenario.start.topology().nodes;
            anyhow::ensure!(
                options.tiebreaker.is_none()
                    || nodes
                        .iter()
                        .all(|node| ["s1", "s2", "w"].contains(&node.name.as_str())),
                "{} needs more than two servers: leave out --tiebreaker",
                scenario.name
            );
            let application =
                (!options.app.is_installed()).then(|| format!("needs {}", options.app.name()));
            let missing = || options.tiebreaker?.missing();
            if let Some(why) = scenario.missing().or_else(missing).or(application) {
                return crate::skipped(scenario.name, &why, options.json);
            }
            eprintln!(
                "{}",
                duration::announcement(
                    scenario.name,
                    scenario.round_s,
                    options.repeat,
                    options.length()
                )
            );
            let outcome = perform(scenario, &options);
            outcome.print(options.json)?;
            Ok(if outcome.failure.is_none() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            })
        }
    }
}

impl RunOptions {
    fn length(&self) -> Option<Duration> {
        let seconds = self.minutes.map(|minutes| minutes.saturating_mul(60));
        seconds.or(self.seconds).map(Duration::from_secs)
    }
}

/// The result of a scenario.
#[derive(Debug)]
pub struct ScenarioOutcome {
    name: &'static str,
    seed: u64,
    mode: Mode,
    tiebreaker: Option<Tiebreaker>,
    began: Instant,
    rounds: Rounds,
    lost: Option<u64>,
    acknowledged: u64,
    /// Why it failed, with everything that helps to understand it.
    pub failure: Option<String>,
}

/// Runs all rounds of a scenario and judges them: in one lab when they begin with the module mirrored, else each in a lab of its own.
pub fn perform(scenario: &'static Scenario, options: &RunOptions) -> ScenarioOutcome {
    let seed = options.seed.unwrap_or_else(rand::random);
    let mut outcome = ScenarioOutcome {
        name: scenario.name,
        seed,
        mode: options.mode,
        tiebreaker: options.tiebreaker,
        began: Instant::now(),
        rounds: Rounds::default(),
        lost: None,
        acknowledged: 0,
        failure: None,
    };
    let all = 1..=options.repeat;
    let labs: Vec<_> = if scenario.start.is_mirrored() {
        vec![all]
    } else {
        all.map(|round| round..=round).collect()
    };
    for rounds in labs {
        perform_in_a_lab(scenario, options, rounds, &mut outcome);
        if outcome.failure.is_some() {
            if !scenario.start.is_mirrored() {
                // The count of the earlier labs says nothing of this one.
                outcome.lost = None;
            }
            break;
        }
    }
    outcome
}

fn perform_in_a_lab(
    scenario: &Scenario,
    options: &RunOptions,
    rounds: RangeInclusive<u32>,
    outcome: &mut ScenarioOutcome,
) {
    let topology = match options.tiebreaker {
        Some(kind) => Topology::pair(Some(kind)),
        None => scenario.start.topology(),
    };
    match Arena::formed_with(topology, options.app, outcome.seed, options.profile) {
        Err(error) => outcome.failure = Some(format!("{error:#}")),
        Ok(mut arena) => {
            arena.length = options.length();
            arena.heart = scenario.start.heart();
            if options.light || scenario.start == Start::MirroredUnderLightLoad {
                arena.load.rest = LIGHT_REST;
            }
            arena.set_mode(options.mode);
            arena.leaves_rows_unsynced = scenario.start == Start::MirroredWithoutFault
                && options.mode.cache != Cache::Writethrough;
            if options.keep {
                arena.lab_mut().keep_files();
            }
            if let Err(error) = play_rounds(scenario, options, rounds, &mut arena, outcome) {
                outcome.failure = Some(format!("{error:#}\n{}", arena.evidence()));
            }
        }
    }
}

fn play_rounds(
    scenario: &Scenario,
    options: &RunOptions,
    rounds: RangeInclusive<u32>,
    arena: &mut Arena,
    outcome: &mut ScenarioOutcome,
) -> anyhow::Result<()> {
    if scenario.start.is_mirrored() {
        arena.start_module()?;
    }
    let bounds = scenario.bounds_of(options.profile);
    let excuses = Mutex::new(Excuses::of(options.repeat));
    for round in rounds {
        let began = Instant::now();
        arena.rounds_played = usize::try_from(round - 1)?;
        let play =
            |arena: &mut Arena| (scenario.round)(arena).with_context(|| format!("round {round}"));
        let audit = |arena: &mut Arena| {
            if scenario.start.is_mirrored() {
                let report = arena
                    .audit()
                    .with_context(|| format!("audit of round {round}"))?;
                outcome.lost = Some(report.lost.len() as u64);
                outcome.acknowledged = report.acknowledged;
            }
            Ok(())
        };
        let figures = excuse::play(arena, &excuses, &bounds, play, audit)?;
        if !options.json {
            let shown: Vec<String> = figures
                .iter()
                .map(|(name, value)| format!("{name} {value:.0}"))
                .collect();
            let seconds = began.elapsed().as_secs_f64();
            writeln!(
                std::io::stdout(),
                "round {round:3}  {seconds:5.1} s  {}",
                shown.join("  ")
            )?;
        }
        if let Some(rows) = figures.get(Figures::ROWS) {
            outcome.acknowledged += rows as u64;
            outcome.lost = Some(0);
        }
        outcome.rounds.push(figures);
        if let Some(line) = duration::progress(round, options.repeat, outcome.began.elapsed()) {
            eprintln!("{line}");
        }
    }
    if scenario.start.is_mirrored() {
        let report = arena.finish_recorder()?;
        outcome.lost = Some(report.lost.len() as u64);
        outcome.acknowledged = report.acknowledged;
        anyhow::ensure!(
            report.lost.is_empty(),
            "{} acknowledged rows are lost",
            report.lost.len()
        );
        arena.verify_trees()?;
    }
    let violations = outcome.rounds.violations(&bounds);
    anyhow::ensure!(violations.is_empty(), "{}", violations.join("; "));
    Ok(())
}

impl ScenarioOutcome {
    fn print(&self, is_json: bool) -> anyhow::Result<()> {
        let mut out = std::io::stdout();
        if let Some(failure) = &self.failure {
            writeln!(out, "{} failed: {failure}", self.name)?;
            writeln!(
                out,
                "replay: testbed scenario run {} --repeat {} --seed {} {}{}",
                self.name,
                self.rounds.count() + 1,
                self.seed,
                self.mode,
                self.tiebreaker
                    .map_or_else(String::new, |kind| format!(" --tiebreaker {kind:?}")
                        .to_lowercase())
            )?;
        }
        if is_json {
            writeln!(out, "{}", self.json())?;
            return Ok(());
        }
        for name in self.rounds.names() {
            let value = |percentile| self.rounds.percentile(name, percentile).unwrap_or(0.0);
            writeln!(
                out,
                "{name:26} p50 {:10.0}  p99 {:10.0}",
                value(Percentile::P50),
                value(Percentile::P99)
            )?;
        }
        writeln!(
            out,
            "{}: {}, {} rounds, {} rows acknowledged, lost: {}",
            self.name,
            if self.failure.is_none() {
                "passed"
            } else {
                "FAILED"
            },
            self.rounds.count(),
            self.acknowledged,
            self.lost
                .map_or_else(|| "unknown".to_owned(), |lost| lost.to_string())
        )?;
        Ok(())
    }

    fn json(&self) -> serde_json::Value {
        let mut object = serde_json::json!({
            "name": self.name,
            "passed": self.failure.is_none(),
            "lost": self.lost,
            "acknowledged": self.acknowledged,
            "rounds": self.rounds.count(),
            "seed": self.seed,
        });
        for name in self.rounds.names() {
            for (suffix, percentile) in [("p50", Percentile::P50), ("p99", Percentile::P99)] {
                if let Some(value) = self.rounds.percentile(name, percentile) {
                    object[format!("{name}_{suffix}")] = ((value * 10.0).round() / 10.0).into();
                }
            }
        }
        object
    }
}
