//! How many requests a program causes, and whether requests wait behind slow syncs.

use super::cost_line::CostLine;
use super::stand::{MeasuredPlace, Stand};
use super::{Options, middle};
use crate::cluster::package::{Cache, Mode};
use crate::lab::disk_faults::{DiskFault, DiskFaults};
use anyhow::ensure;
use std::path::Path;
use std::time::Duration;

const STALLED_SYNC: Duration = Duration::from_millis(250);
const DISK_SYNC: Duration = Duration::from_millis(2);
/// So many clients need a while to fill the buffers of a new PostgreSQL.
const PGBENCH_SECONDS_MIN: f64 = 5.0;
const SMALL_WRITES: &str =
    "import sys\nwith open(sys.argv[1], 'wb') as f:\n for _ in range(10000): f.write(b'x' * 100)";

type Case = fn(&Options, &Path, &str) -> anyhow::Result<CostLine>;

const CASES: [(&str, Case); 3] = [
    ("requests: Python writes 1 MB in small pieces", small_writes),
    ("slow syncs: open and read a cached file", cached_read),
    ("slow syncs: pgbench, 32 clients, writebehind", pgbench),
];

pub(super) fn measure(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let mut lines = Vec::new();
    for (name, case) in CASES.into_iter().filter(|(name, _)| is_wanted(name)) {
        lines.push(case(options, &crate::lab::program("sknode")?, name)?);
        if let Some(earlier) = options.earlier_for_information() {
            lines.push(case(options, earlier, "  the earlier release")?.without_goal());
        }
    }
    Ok(lines)
}

fn small_writes(options: &Options, sknode: &Path, name: &str) -> anyhow::Result<CostLine> {
    let stand = Stand::running(
        sknode,
        Mode::new(options.ack, options.cache.unwrap_or_default()),
    )?;
    let file = stand.directory(MeasuredPlace::Mirror).join("pieces");
    let requests =
        stand.count_requests(&["python3", "-c", SMALL_WRITES, &file.to_string_lossy()])?;
    Ok(CostLine::new(name, "count", requests as f64, 19.0))
}

/// Compares mean times, because a median would hide a few long waits.
fn cached_read(options: &Options, sknode: &Path, name: &str) -> anyhow::Result<CostLine> {
    let mode = Mode::new(options.ack, options.cache.unwrap_or_default());
    let (stand, faults) = Stand::with_sync_filter(sknode, mode)?;
    faults.inject(
        DiskFault::SlowSyncs(STALLED_SYNC),
        stand.directory(MeasuredPlace::Mirror),
    );
    let seconds = options.seconds.to_string();
    let (mut idle, mut busy) = (Vec::new(), Vec::new());
    for _ in 0..options.repeat {
        for (syncs, measured) in [("0", &mut idle), ("32", &mut busy)] {
            let arguments = ["reopen", "--writers", syncs, "--seconds", &seconds];
            measured.push(stand.load(MeasuredPlace::Mirror, &arguments)?);
        }
    }
    ensure!(faults.hits() >= 32, "the syncs were not delayed");
    let [idle, busy] = [idle, busy].map(|all| middle(&all, |m| m.per_s).per_s);
    Ok(CostLine::new(
        name,
        "time during 32 syncs, against none",
        idle / busy,
        2.0,
    ))
}

/// The delay applies to whoever syncs the disk: PostgreSQL in the plain directory, and both daemons in the mirror.
fn pgbench(options: &Options, sknode: &Path, name: &str) -> anyhow::Result<CostLine> {
    let (stand, daemons) =
        Stand::with_sync_filter(sknode, Mode::new(options.ack, Cache::Writebehind))?;
    let seconds = options.seconds.max(PGBENCH_SECONDS_MIN).to_string();
    let run = |faults: &DiskFaults, place| {
        faults.inject(DiskFault::SlowSyncs(DISK_SYNC), stand.directory(place));
        let measured = stand.load(
            place,
            &["pgbench", "--writers", "32", "--seconds", &seconds],
        )?;
        ensure!(faults.hits() > 0, "the syncs were not delayed");
        Ok(measured)
    };
    let (mut plain, mut mirror) = (Vec::new(), Vec::new());
    for _ in 0..options.repeat {
        plain.push(DiskFaults::for_syncs_of(|faults| run(faults, MeasuredPlace::Plain))?.1);
        mirror.push(run(&daemons, MeasuredPlace::Mirror)?);
    }
    let [plain, mirror] = [plain, mirror].map(|all| middle(&all, |m| m.per_s).per_s);
    let unit = format!("of {plain:.0}/s in the plain directory");
    Ok(CostLine::share(name, &unit, mirror / plain, 0.85))
}
