//! `testbed`: laboratories, scenarios, the demo and the benches of Sidekick.

use clap::{Parser, Subcommand};
use simulation::exploration::command_line::ExploreOptions;
use simulation::planted::table::PlantedOptions;
use simulation::simulation::command_line::SimulateOptions;
use std::process::ExitCode;
use testbed::lab::command_line::LabCommand;
use testbed::oracle::mount_probe;
use testbed::scenario::command_line::ScenarioCommand;
use testbed::{
    bench, chaos, console, demo, file_operations, fuzz, guest, lab, ledger, matrix, posix,
    power_cuts, scenario,
};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Real Sidekick clusters on one machine: to play with, to test and to measure
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Clusters in namespaces: up, down, exec, list, clean
    #[command(subcommand)]
    Lab(LabCommand),
    /// Named fault scenarios: list, run
    #[command(subcommand)]
    Scenario(ScenarioCommand),
    /// Faults and scenarios on booted guests: list, run, fault
    Guests(guest::command_line::Options),
    /// A test of the web console, in a lab with a console on each server
    Console(console::Options),
    /// The control plane in virtual time, seed by seed
    Simulate(SimulateOptions),
    /// Every order of events of a small cluster, up to a bound
    Explore(ExploreOptions),
    /// Old bugs switched on, one at a time: whether the proof kit finds them
    Planted(PlantedOptions),
    /// Every one-way combination of lost links, in every state of a mirror
    Matrix(matrix::Options),
    /// Hostile bytes for everything that arrives from other members
    Fuzz(fuzz::Options),
    /// Random faults under load, an audit after each
    Chaos(chaos::Options),
    /// The tests of other projects, such as pjdfstest and fsx, on the mount, both copies compared after each
    Posix(posix::Options),
    /// Unsynced data dropped at random points, a reintegration and an audit after each
    PowerCuts(power_cuts::Options),
    /// Random file operations across switchovers, takeovers and returns, a verification after each
    FileOperations(file_operations::Options),
    /// The main job, narrated: a database that survives its primary
    Demo(demo::Options),
    /// The figures, as ratios against baselines measured in the same run
    Bench(bench::Options),
    /// A small HTTP ledger over SQLite, an application for fast tests
    Ledger(ledger::Options),
    #[command(name = "__hold", hide = true)]
    Hold { plan: String },
    #[command(name = "__change-tree", hide = true)]
    ChangeTree(power_cuts::load::Options),
    #[command(name = "__operate-files", hide = true)]
    OperateFiles(file_operations::writer::Options),
    #[command(name = "__mix-access", hide = true)]
    MixAccess(testbed::mixed_access::Options),
    #[command(name = "__init", hide = true)]
    Init,
    #[command(name = "__enter", hide = true)]
    Enter(lab::holder::Entering),
    #[command(name = "__pass-through", hide = true)]
    PassThrough(bench::pass_through::Options),
    #[command(name = "__probe-mount", hide = true)]
    ProbeMount(mount_probe::Options),
    #[command(name = "__load", hide = true)]
    Load(bench::load::Options),
}

fn main() -> ExitCode {
    fs_mirror::serve_if_journal_process();
    start_log();
    match run(Arguments::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("testbed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Warnings on standard error, or what `RUST_LOG` asks for in the form `LEVEL,TARGET=LEVEL,...`.
fn start_log() {
    let wanted = std::env::var("RUST_LOG").ok();
    let filter = wanted
        .and_then(|wanted| wanted.parse::<Targets>().ok())
        .unwrap_or_else(|| Targets::new().with_default(LevelFilter::WARN));
    tracing_subscriber::registry()
        .with(filter)
        .with(tracing_subscriber::fmt::layer().with_writer(std::io::stderr))
        .init();
}

fn run(action: Action) -> anyhow::Result<ExitCode> {
    match action {
        Action::Lab(command) => lab::command_line::run(command),
        Action::Scenario(command) => scenario::command_line::run(command),
        Action::Guests(options) => guest::command_line::run(&options),
        Action::Console(options) => console::run(&options),
        Action::Simulate(options) => simulation::simulation::command_line::run(&options),
        Action::Explore(options) => simulation::exploration::command_line::run(&options),
        Action::Planted(options) => simulation::planted::table::run(&options),
        Action::Matrix(options) => matrix::run(&options),
        Action::Fuzz(options) => fuzz::run(&options),
        Action::Chaos(options) => chaos::run(&options),
        Action::Posix(options) => posix::run(&options),
        Action::PowerCuts(options) => power_cuts::run(&options),
        Action::ChangeTree(options) => power_cuts::load::run(&options),
        Action::FileOperations(options) => file_operations::run(&options),
        Action::OperateFiles(options) => file_operations::writer::run(&options),
        Action::MixAccess(options) => testbed::mixed_access::run(&options),
        Action::Demo(options) => demo::run(&options),
        Action::Bench(options) => bench::run(&options),
        Action::Ledger(options) => ledger::run(&options),
        Action::Hold { plan } => lab::holder::hold(&plan),
        Action::Init => lab::holder::init(),
        Action::Enter(entering) => lab::holder::enter_and_run(&entering),
        Action::PassThrough(options) => bench::pass_through::run(&options),
        Action::ProbeMount(options) => mount_probe::run(&options),
        Action::Load(options) => bench::load::run(&options),
    }
}
