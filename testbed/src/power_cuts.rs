//! `testbed power-cuts`: unsynced data is dropped at random points, and a reintegration follows each (R9, P1, P3).
//!
//! Both servers are `fs-mirror` alone, in this process, because a whole cluster needs seconds for a point. The campaign takes the
//! decisions of the log. The seed fixes the cuts and the changes, but not how they interleave.

mod disk;
pub mod load;
mod pair;
mod server;

use crate::cluster::package::{Acknowledgement, Cache, Mode};
use crate::lab;
use anyhow::{Context as _, ensure};
use pair::{Bugs, Pair, Victim};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::mount::{MountFlags, UnmountFlags};
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The modes that take turns unless the user names one.
const MODES: [Mode; 5] = [
    Mode::new(Acknowledgement::Disk, Cache::Writebehind),
    Mode::new(Acknowledgement::Disk, Cache::Writethrough),
    Mode::new(Acknowledgement::Receipt, Cache::Writethrough),
    Mode::new(Acknowledgement::Semisync, Cache::Writethrough),
    Mode::new(Acknowledgement::Semisync, Cache::Writebehind),
];

/// Options of `testbed power-cuts`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Points at which the power fails; every 15 cover each victim in each mode, and every 45 at each moment too
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    points: u32,
    /// Begin no point after so many seconds
    #[arg(long)]
    seconds: Option<u64>,
    /// Seed of the random choices
    #[arg(long)]
    seed: Option<u64>,
    /// Play one mode only, with this acknowledgement [default: five modes in turn; with --cache, disk]
    #[arg(long, value_enum)]
    ack: Option<Acknowledgement>,
    /// Play one mode only, with this cache [default: five modes in turn; with --ack, writethrough]
    #[arg(long, value_enum)]
    cache: Option<Cache>,
    #[command(flatten)]
    bugs: Bugs,
}

impl Options {
    fn only_mode(&self) -> Option<Mode> {
        let mode = Mode::new(self.ack.unwrap_or_default(), self.cache.unwrap_or_default());
        (self.ack.is_some() || self.cache.is_some()).then_some(mode)
    }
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
    mode: Mode,
    /// The cache of the next point.
    next_cache: Cache,
}

impl Point {
    /// A cache counts from the next mount. So the mode changes only after a point at which both servers lose power.
    fn numbered(number: usize, only: Option<Mode>) -> Point {
        let mode_of = |number: usize| only.unwrap_or(MODES[number / 3 % MODES.len()]);
        Point {
            victim: Victim::ALL[number % 3],
            moment: [Moment::InSync, Moment::Checkpoint, Moment::Reintegration][number / 3 % 3],
            mode: mode_of(number),
            next_cache: mode_of(number + 1).cache,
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
    let removed = std::fs::remove_dir(&site);
    let flags = options
        .only_mode()
        .map(|mode| format!(" {mode}"))
        .unwrap_or_default();
    outcome.with_context(|| format!("testbed power-cuts --seed {seed}{flags}"))?;
    removed.with_context(|| format!("remove {}", site.display()))?;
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
    let only = options.only_mode();
    let mut pair = Pair::in_sync(site, Point::numbered(0, only).mode.cache, options.bugs)?;
    let (mut points, mut from_journals, mut compared, mut held) = (0, 0, 0, 0);
    let limit = options.seconds.map_or(Duration::MAX, Duration::from_secs);
    while points < options.points && began.elapsed() < limit {
        let point = Point::numbered(points as usize, only);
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
    pair.set_mode(point.mode)?;
    // Marks outlive one checkpoint, and old marks would hide a missing one.
    for _ in 0..random.random_range(1..=3) {
        pair.checkpoint()?;
    }
    pair.work(random)?;
    if matches!(point.moment, Moment::Reintegration) {
        pair.cut(Victim::ALL[random.random_range(0..3)], random)?;
        pair.work(random)?;
    }
    pair.mount_next_with(point.next_cache);
    match point.moment {
        Moment::InSync => pair.cut(point.victim, random)?,
        Moment::Checkpoint => pair.cut_in_checkpoint(point.victim, random)?,
        Moment::Reintegration => pair.cut_in_reintegration(point.victim, random)?,
    }
    if random.random() {
        pair.work(random)?;
    }
    if random.random_bool(0.7) {
        pair.rest()?;
    }
    pair.reintegrate()
}
