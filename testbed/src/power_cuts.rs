//! `testbed power-cuts`: unsynced data is dropped at random points, and a reintegration follows each (R9, P1, P3).
//!
//! Both servers are `fs-mirror` alone, in this process, because a whole cluster needs seconds for a point. The campaign takes the
//! decisions of the log. The seed fixes the cuts and the changes, but not how they interleave.

mod disk;
pub mod load;
mod pair;
mod server;

use crate::lab;
use anyhow::{Context as _, ensure};
use pair::{Pair, Victim};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use rustix::mount::{MountFlags, UnmountFlags};
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Options of `testbed power-cuts`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Points at which the power fails; every 18 cover each victim, moment and mode of acknowledgement
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    points: u32,
    /// Begin no point after so many seconds
    #[arg(long)]
    seconds: Option<u64>,
    /// Seed of the random choices
    #[arg(long)]
    seed: Option<u64>,
    /// Plant a bug, so that the run must fail: a cut takes the marks since the last checkpoint, as if they were not flushed
    #[arg(long)]
    lose_marks: bool,
}

#[derive(Debug, Clone, Copy)]
enum Moment {
    InSync,
    Checkpoint,
    /// In the reintegration after another cut.
    Reintegration,
}

#[derive(Debug, Clone, Copy)]
struct Point {
    victim: Victim,
    moment: Moment,
    is_on_receipt: bool,
}

impl Point {
    fn numbered(number: usize) -> Point {
        Point {
            victim: Victim::ALL[number % 3],
            moment: [Moment::InSync, Moment::Checkpoint, Moment::Reintegration][number / 3 % 3],
            is_on_receipt: number / 9 % 2 == 1,
        }
    }
}

/// Runs the campaign. The process must have no other thread yet.
///
/// # Errors
/// The copies differ, a synced write is lost, or the journals were hardly used.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    if let Some(why) = missing() {
        return crate::skipped("power-cuts", &why, false);
    }
    lab::namespaces::unshare_mounts()?;
    let site = std::env::temp_dir().join(format!("power-cuts-{}", std::process::id()));
    std::fs::create_dir(&site)?;
    rustix::mount::mount("none", &site, "tmpfs", MountFlags::empty(), None)?;
    let seed = options.seed.unwrap_or_else(rand::random);
    let outcome = campaign(&site, options, seed);
    rustix::mount::unmount(&site, UnmountFlags::DETACH)?;
    std::fs::remove_dir(&site)?;
    outcome.with_context(|| format!("testbed power-cuts --seed {seed}"))?;
    Ok(ExitCode::SUCCESS)
}

fn missing() -> Option<String> {
    let device = Some("/dev/loop-control").filter(|device| !Path::new(device).exists());
    let tool = ["mkfs.ext4", "losetup"]
        .into_iter()
        .find(|tool| lab::files::tool(tool).is_none());
    crate::cluster::missing().or(device.or(tool).map(|name| format!("{name} is missing")))
}

fn campaign(site: &Path, options: &Options, seed: u64) -> anyhow::Result<()> {
    let (mut random, began) = (StdRng::seed_from_u64(seed), Instant::now());
    let mut pair = Pair::in_sync(site, options.lose_marks)?;
    let (mut points, mut from_journals, mut compared, mut held) = (0, 0, 0, 0);
    let limit = options.seconds.map_or(Duration::MAX, Duration::from_secs);
    while points < options.points && began.elapsed() < limit {
        let point = Point::numbered(points as usize);
        tracing::info!(points, ?point, "next point");
        held += play(&mut pair, point, &mut random)
            .and_then(|()| pair.audit())
            .with_context(|| {
                format!(
                    "point {points}, {point:?}, after {:?}",
                    pair.unplanned_events()
                )
            })?;
        let progress = pair.progress()?;
        from_journals += u32::from(progress.is_from_journals);
        compared += progress.bytes_total;
        points += 1;
    }
    writeln!(
        std::io::stdout(),
        "{points} points in {} s: equal copies after each, none of {} synced writes lost; {from_journals} reintegrations from the journals; {} % of the bytes compared",
        began.elapsed().as_secs(),
        pair.synced_writes(),
        compared * 100 / held.max(1),
    )?;
    ensure!(
        from_journals * 2 > points,
        "the run says little about the journals, because most reintegrations compared everything; RUST_LOG=info shows why"
    );
    Ok(())
}

fn play(pair: &mut Pair, point: Point, random: &mut StdRng) -> anyhow::Result<()> {
    pair.acknowledge_on_receipt(point.is_on_receipt)?;
    // Marks outlive one checkpoint, and old marks would hide a missing one.
    for _ in 0..random.random_range(1..=3) {
        pair.checkpoint()?;
    }
    pair.work(random)?;
    match point.moment {
        Moment::InSync => pair.cut(point.victim, random)?,
        Moment::Checkpoint => pair.cut_in_checkpoint(point.victim, random)?,
        Moment::Reintegration => {
            pair.cut(Victim::ALL[random.random_range(0..3)], random)?;
            pair.work(random)?;
            pair.cut_in_reintegration(point.victim, random)?;
        }
    }
    if random.random() {
        pair.work(random)?;
    }
    if random.random_bool(0.7) {
        pair.rest()?;
    }
    pair.reintegrate()
}
