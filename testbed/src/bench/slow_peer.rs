//! What is left of a mirror's speed when its secondary is slow, against the same mirror with a quick one.

use super::cost_line::CostLine;
use super::stand::{MeasuredPlace, Stand};
use super::{Options, middle};
use crate::cluster::package::{Acknowledgement, Cache, Mode};
use crate::lab::disk_faults::DiskFault;
use anyhow::ensure;
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(1);
const FILES: &str = "5000";
const SLOW_SYNC: Duration = Duration::from_millis(10);

pub(super) fn measure(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let mut lines = Vec::new();
    if is_wanted("slow link") {
        lines.extend(slow_link(options)?);
    }
    if is_wanted("slow secondary") {
        lines.extend(slow_syncs(options)?);
    }
    Ok(lines)
}

/// The frames pass the relay with and without the delay, so only the delay differs. The time ends with a sync behind all changes.
fn slow_link(options: &Options) -> anyhow::Result<Vec<CostLine>> {
    let (stand, link) = Stand::behind_slow_link(Mode::new(options.ack, Cache::Writebehind))?;
    let run = |operation: &str| {
        let arguments = ["everyday", operation, "--count", FILES, "--settle"];
        stand.load(MeasuredPlace::Mirror, &arguments)
    };
    let (mut quick, mut slow, mut round_trip_us) = (Vec::new(), Vec::new(), 0.0);
    for _ in 0..options.repeat {
        for (delay, measured) in [(Duration::ZERO, &mut quick), (ROUND_TRIP, &mut slow)] {
            round_trip_us = stand.delay(&link, delay)?;
            measured.push(run("unpack")?);
            stand.verify_equal()?;
            run("remove")?;
        }
    }
    let [quick, slow] = [quick, slow].map(|all| middle(&all, |m| m.per_s).per_s);
    let case = format!("writebehind, unpack {FILES} files and sync");
    Ok(vec![
        CostLine::new(
            &case,
            "files/s, through the relay without delay",
            quick,
            None,
        ),
        CostLine::new(&case, "files/s, delayed", slow, None),
        CostLine::new(
            &case,
            "ms of the delayed round trip",
            round_trip_us / 1000.0,
            None,
        ),
        CostLine::share(&case, "speed by that without delay", slow / quick, 0.8),
    ])
}

/// The syncs of the secondary's copy pass the filter with and without the delay, so only the delay differs.
fn slow_syncs(options: &Options) -> anyhow::Result<Vec<CostLine>> {
    let cache = options.cache.unwrap_or_default();
    let mut stand = Stand::new(Mode::new(Acknowledgement::Semisync, cache))?;
    let faults = stand.filter_syncs()?;
    let seconds = options.seconds.to_string();
    let arguments = ["commit", "--seconds", seconds.as_str()];
    let (mut quick, mut slow) = (Vec::new(), Vec::new());
    for _ in 0..options.repeat {
        for (delay, measured) in [(Duration::ZERO, &mut quick), (SLOW_SYNC, &mut slow)] {
            let copy = stand.directory(MeasuredPlace::Mirror);
            faults.inject(DiskFault::SlowSyncs(delay), copy);
            measured.push(stand.load(MeasuredPlace::Mirror, &arguments)?);
            ensure!(
                faults.hits() > 0,
                "the secondary has synced nothing, so the figure does not count"
            );
        }
    }
    let [quick, slow] = [quick, slow].map(|all| middle(&all, |m| m.per_s).per_s);
    let case = "semisync, SQLite commits";
    let delayed = format!("/s, each sync of the secondary takes {SLOW_SYNC:?} more");
    Ok(vec![
        CostLine::new(case, "/s, with a quick secondary", quick, None),
        CostLine::new(case, &delayed, slow, None),
        CostLine::share(
            case,
            "speed by that with a quick secondary",
            slow / quick,
            0.9,
        ),
    ])
}
