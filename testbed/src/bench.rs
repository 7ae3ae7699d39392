//! `testbed bench`: the cost of the mirror, as ratios against baselines measured in the same run: the plain directory, a
//! do-nothing FUSE pass-through, and the round trip of a message over the same wire.
//!
//! Then come the round trips of each mode, and what a slow secondary, a reintegration and a hundred quiet modules cost. The filter of
//! a farm is last.
//!
//! Machines are shared and noisy: each line is measured several times, the targets in turn, and the middle value counts.

mod coming_back;
mod cost_line;
mod database;
mod farm;
mod gluster;
mod large_data;
pub mod load;
mod many;
pub mod pass_through;
mod report;
mod requests;
mod round_trips;
mod slow_peer;
mod stand;

use crate::cluster::package::{Acknowledgement, Cache, Mode};
use cost_line::{CostLine, Ratios};
use load::Measurement;
use report::BenchReport;
use stand::{MeasuredPlace, Stand, Trip};
use std::process::ExitCode;

/// Options of `testbed bench`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Measurements of each line; the middle one counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    repeat: u32,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Last line is one JSON object
    #[arg(long)]
    json: bool,
    /// Only lines whose name contains this; may be repeated
    #[arg(long)]
    only: Vec<String>,
    /// Files in the tree of "coming back: many files"; with several numbers, the memory of each is held against that of the first. The
    /// largest is also the tree of "coming back: daemon crash"
    #[arg(long, num_args = 1.., default_values_t = [100_000], value_parser = clap::value_parser!(u64).range(10_000..))]
    files: Vec<u64>,
    /// GiB in the directory of "coming back: renamed directory"
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    renamed_gib: u32,
    /// Blocks of 4 KiB that change in "coming back: scattered blocks"; a million take 8 GB of disk
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..))]
    scattered_blocks: u32,
    /// Marks in "coming back: many marks". "coming back: small save" has a fifth of them
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10_000..100_000_000))]
    marks: u64,
    /// When writes of the mirror are answered
    #[arg(long, value_enum, default_value = "disk")]
    ack: Acknowledgement,
    /// The cache of the mirror; without it writethrough, and writebehind too for the lines that write
    #[arg(long, value_enum)]
    cache: Option<Cache>,
    /// The sknode of an earlier release, which is measured in turn with this one
    #[arg(long, value_parser = |path: &str| std::fs::canonicalize(path))]
    earlier: Option<std::path::PathBuf>,
    /// Exit with 1 only if a line is clearly slower than with that release, and not for a missed goal. That release then runs only the lines that
    /// are compared
    #[arg(long, requires = "earlier")]
    regressions: bool,
}

impl Options {
    /// The earlier release, for lines that cannot show a regression.
    fn earlier_for_information(&self) -> Option<&std::path::Path> {
        self.earlier.as_deref().filter(|_| !self.regressions)
    }

    fn earlier_stand(&self, mode: Mode) -> anyhow::Result<Option<Stand>> {
        let earlier = self.earlier.as_ref();
        earlier.map(|it| Stand::running(it, mode)).transpose()
    }
}

/// Which figure of a measurement counts, and which way is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Figure {
    /// Middle latency: the mirror may add so many microseconds to pass-through + ping-pong.
    LatencyAdded(u32),
    /// Middle latency: at most this multiple of the pass-through, which is one side alone, in hundredths.
    LatencyFactor(u32),
    /// Operations per second: at least this share of the plain directory, in hundredths. The pass-through cannot run the program.
    PlainShare(u32),
    /// Operations per second: at least this share of the pass-through, in hundredths.
    RateShare(u32),
    /// MiB per second that wait for no answer: at least this share of the pass-through, in hundredths.
    ThroughputShare(u32),
    /// MiB per second written here and there, 128 KiB each: at least this share of the pass-through, in hundredths. Shown beside the
    /// share that bare TCP alone would leave, without TLS and without the second write.
    ShippedShare(u32),
}

/// One line of the table.
#[derive(Debug)]
struct TableLine {
    name: &'static str,
    arguments: &'static [&'static str],
    figure: Figure,
    /// The line is a goal of the product, not an additional view.
    is_goal: bool,
    /// The goal with `cache="writebehind"`. Only the lines that write have one.
    writebehind: Option<Figure>,
}

impl TableLine {
    fn against_gluster(&self, cache: Cache, ratio: f64) -> Option<CostLine> {
        let goal = if cache == Cache::Writebehind {
            2.0
        } else {
            1.2
        };
        (self.name == LARGE_FILE && gluster::is_installed())
            .then(|| CostLine::share(&self.name_with(cache), "times GlusterFS", ratio, goal))
    }

    fn name_with(&self, cache: Cache) -> String {
        format!("{}, {}", self.name, format!("{cache:?}").to_lowercase())
    }

    fn runs_on(&self, place: MeasuredPlace) -> bool {
        match place {
            MeasuredPlace::Plain | MeasuredPlace::Mirror => true,
            MeasuredPlace::PassThrough => !matches!(self.figure, Figure::PlainShare(_)),
            MeasuredPlace::Gluster => gluster::is_installed(),
        }
    }
}

const CREATE: &str = "create + 4 KiB + close, write-only";
/// Releases before 0.4 serve it from the page cache, so they are no measure for it.
const DIRECT_READ: &str = "128 KiB sequential read, direct";
const APPEND: &str = "append 5,000 bytes";
const LARGE_FILE: &str = "new file of 256 MiB + fsync";

const LINES: &[TableLine] = &[
    TableLine {
        name: "4 KiB write, one at a time, direct",
        arguments: &["write", "--direct"],
        figure: Figure::LatencyAdded(40),
        is_goal: true,
        writebehind: Some(Figure::LatencyAdded(40)),
    },
    TableLine {
        name: "4 KiB write, one at a time, cached",
        arguments: &["write"],
        figure: Figure::LatencyAdded(40),
        is_goal: false,
        writebehind: Some(Figure::LatencyAdded(40)),
    },
    TableLine {
        name: "4 KiB write, 16 writers, direct",
        arguments: &["write", "--direct", "--writers", "16"],
        figure: Figure::RateShare(50),
        is_goal: true,
        writebehind: Some(Figure::RateShare(70)),
    },
    TableLine {
        name: "128 KiB sequential write, direct",
        arguments: &["write", "--direct", "--size", "131072", "--sequential"],
        figure: Figure::ShippedShare(50),
        is_goal: true,
        writebehind: Some(Figure::ThroughputShare(50)),
    },
    TableLine {
        name: "128 KiB sequential write, cached",
        arguments: &["write", "--size", "131072", "--sequential"],
        figure: Figure::ShippedShare(50),
        is_goal: false,
        writebehind: Some(Figure::ThroughputShare(50)),
    },
    TableLine {
        name: LARGE_FILE,
        arguments: &["large-file", "--size", "131072"],
        figure: Figure::ShippedShare(50),
        is_goal: false,
        writebehind: Some(Figure::ThroughputShare(50)),
    },
    TableLine {
        name: APPEND,
        arguments: &["append", "--size", "5000"],
        figure: Figure::RateShare(40),
        is_goal: false,
        writebehind: Some(Figure::RateShare(60)),
    },
    TableLine {
        name: CREATE,
        arguments: &["create", "--write-only"],
        figure: Figure::RateShare(40),
        is_goal: false,
        writebehind: Some(Figure::RateShare(60)),
    },
    TableLine {
        name: "create + 4 KiB + close",
        arguments: &["create"],
        figure: Figure::RateShare(40),
        is_goal: true,
        writebehind: Some(Figure::RateShare(60)),
    },
    TableLine {
        name: "4 KiB random read, cached",
        arguments: &["read"],
        figure: Figure::RateShare(95),
        is_goal: true,
        writebehind: None,
    },
    TableLine {
        name: DIRECT_READ,
        arguments: &["read", "--direct", "--size", "131072", "--sequential"],
        figure: Figure::ThroughputShare(95),
        is_goal: true,
        writebehind: None,
    },
    TableLine {
        name: "4 KiB write + fdatasync",
        arguments: &["write", "--synced"],
        figure: Figure::LatencyFactor(130),
        is_goal: true,
        writebehind: Some(Figure::LatencyFactor(130)),
    },
    TableLine {
        name: "list 100 files with status, cached",
        arguments: &["list"],
        figure: Figure::RateShare(80),
        is_goal: true,
        writebehind: None,
    },
    TableLine {
        name: "SQLite commits, WAL, full sync",
        arguments: &["commit"],
        figure: Figure::RateShare(60),
        is_goal: true,
        writebehind: Some(Figure::RateShare(70)),
    },
    TableLine {
        name: "pgbench, 8 clients",
        arguments: &["pgbench", "--writers", "8"],
        figure: Figure::PlainShare(70),
        is_goal: true,
        writebehind: Some(Figure::PlainShare(80)),
    },
];

/// What `--only` compares for the modules at rest.
const AT_REST: &str = "modules at rest";

/// Runs the benches.
///
/// # Errors
/// The lab or the mirror could not be made. A goal that is missed is exit status 1 and not an error.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    if let Some(why) = crate::cluster::missing() {
        anyhow::bail!("the benches cannot run here: {why}");
    }
    let mut report = BenchReport::default();
    let measured = measure_all(options, &mut report);
    // A part that fails must not take the figures of those before it along.
    report.print(options.json && measured.is_ok())?;
    measured?;
    Ok(if report.has_passed(options.regressions) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn measure_all(options: &Options, report: &mut BenchReport) -> anyhow::Result<()> {
    let is_wanted =
        |name: &str| options.only.is_empty() || options.only.iter().any(|it| name.contains(it));
    if is_wanted(AT_REST) || LINES.iter().any(|line| is_wanted(line.name)) {
        timed("single operations", || {
            measure_mirror(options, is_wanted, report)
        })?;
    }
    report.compare(timed("large data", || {
        large_data::measure(options, is_wanted)
    })?);
    report.compare(timed("database", || database::measure(options, is_wanted))?);
    report.compare(timed("requests and slow syncs", || {
        requests::measure(options, is_wanted)
    })?);
    if is_wanted(round_trips::NAME) {
        report.round_trips(timed(round_trips::NAME, round_trips::measure)?);
    }
    report.slow_peer(timed("slow peer", || {
        slow_peer::measure(options, is_wanted)
    })?);
    report.coming_back(timed("coming back", || {
        coming_back::measure(options, is_wanted)
    })?);
    if is_wanted(AT_REST) {
        report.at_rest(timed(AT_REST, many::measure)?);
    }
    report.farm(timed("farm", || farm::measure(options, is_wanted))?);
    Ok(())
}

/// Shows the progress, because the figures are printed only at the end.
fn timed<T>(part: &str, measure: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = std::time::Instant::now();
    let measured = measure()?;
    if let seconds @ 1.. = started.elapsed().as_secs() {
        eprintln!("{part}: measured in {seconds} s");
    }
    Ok(measured)
}

fn measure_mirror(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
    report: &mut BenchReport,
) -> anyhow::Result<()> {
    let mode = Mode::new(options.ack, options.cache.unwrap_or_default());
    let mut stand = Stand::new(mode)?;
    stand.add_baselines()?;
    let lines: Vec<&TableLine> = LINES.iter().filter(|line| is_wanted(line.name)).collect();
    let has_second = options.cache.is_none() && lines.iter().any(|line| line.writebehind.is_some());
    let second = has_second.then(|| Stand::new(Mode::new(options.ack, Cache::Writebehind)));
    let second = second.transpose()?;
    let mut mirrors = Vec::new();
    for current in std::iter::once(&stand).chain(&second) {
        let mode = Mode::new(options.ack, current.cache());
        mirrors.push((current, options.earlier_stand(mode)?));
    }
    let seconds = options.seconds.to_string();
    for trip in [Trip::Small, Trip::Large] {
        let pings = repeat(options.repeat, || stand.ping(trip, &seconds))?;
        report.trip(trip, &middle(&pings, |m| m.p50_us));
    }
    for line in lines {
        let mirrors = if line.writebehind.is_some() {
            &mirrors[..]
        } else {
            &mirrors[..1]
        };
        let mut baselines: [Series; 3] = Default::default();
        let mut of_mirrors: [[Series; 2]; 2] = Default::default();
        for _ in 0..options.repeat {
            for (series, place) in baselines.iter_mut().zip(MeasuredPlace::BASELINES) {
                if line.runs_on(place) {
                    series.measure(&stand, place, line, &seconds)?;
                }
            }
            for ((current, earlier), both) in mirrors.iter().zip(&mut of_mirrors) {
                for (stand, series) in std::iter::once(*current).chain(earlier).zip(both) {
                    series.measure(stand, MeasuredPlace::Mirror, line, &seconds)?;
                }
            }
        }
        let [plain, pass, gluster] = &baselines;
        for ((current, earlier), [mirror, of_earlier]) in mirrors.iter().zip(&of_mirrors) {
            let cache = current.cache();
            let middles = [plain, pass, mirror, gluster].map(|series| series.middle(line.figure));
            report.line(line, cache, &middles, mirror.cpu_s_per_gib());
            let times_gluster = median(mirror.rates()) / median(gluster.rates());
            report.compare(line.against_gluster(cache, times_gluster));
            report.compare((earlier.is_some() && line.name != DIRECT_READ).then(|| {
                CostLine::against_earlier(
                    &line.name_with(cache),
                    Ratios::of(&mirror.rates(), &of_earlier.rates()),
                )
            }));
        }
    }
    report.memory(&stand.daemon_memory_mib());
    Ok(())
}

/// The measurements of one line in one place.
#[derive(Debug, Default)]
struct Series {
    measured: Vec<Measurement>,
    /// Seconds of both daemons for each GiB.
    cpu: Vec<f64>,
}

impl Series {
    fn measure(
        &mut self,
        stand: &Stand,
        place: MeasuredPlace,
        line: &TableLine,
        seconds: &str,
    ) -> anyhow::Result<()> {
        let is_mirror = place == MeasuredPlace::Mirror;
        let mut arguments: Vec<&str> = line.arguments.to_vec();
        arguments.extend(["--seconds", seconds]);
        if is_mirror && line.writebehind.is_some() && stand.cache() != Cache::Writethrough {
            arguments.push("--settle");
        }
        let before = stand.daemon_cpu_s();
        let one = stand.load(place, &arguments)?;
        if is_mirror && one.bytes > 0 {
            let gib = one.bytes as f64 / f64::from(1 << 30);
            self.cpu.push((stand.daemon_cpu_s() - before) / gib);
        }
        self.measured.push(one);
        Ok(())
    }

    fn middle(&self, figure: Figure) -> Measurement {
        middle(&self.measured, |m| match figure {
            Figure::LatencyAdded(_) | Figure::LatencyFactor(_) => m.p50_us,
            Figure::RateShare(_) | Figure::PlainShare(_) => m.per_s,
            Figure::ThroughputShare(_) | Figure::ShippedShare(_) => m.mib_per_s,
        })
    }

    fn rates(&self) -> Vec<f64> {
        self.measured.iter().map(|it| it.per_s).collect()
    }

    fn cpu_s_per_gib(&self) -> f64 {
        median(self.cpu.clone())
    }
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or(0.0)
}

fn repeat<T>(count: u32, one: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
    (0..count).map(|_| one()).collect()
}

/// The measurement whose figure is the middle one.
fn middle(all: &[Measurement], key: impl Fn(&Measurement) -> f64) -> Measurement {
    let mut sorted = all.to_vec();
    sorted.sort_by(|a, b| key(a).total_cmp(&key(b)));
    sorted.get(sorted.len() / 2).cloned().unwrap_or_default()
}
