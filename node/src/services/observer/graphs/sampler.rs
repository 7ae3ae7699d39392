//! Measures the modules of this server. It reads the reports that their agents publish anyway, and takes no lock of a replicator.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use consensus::state::{ModuleName, Outline};
use fs_mirror::CopyGroup;
use fs_mirror::tick::until_tick;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::file_of;
use super::rings::HOUR;
use super::sample::{Meter, Sample, Tally};
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::shell::blocking::blocking;

/// The counters of a session end with it, so what it sent after the last look is missed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Steps that wait for a disk that hangs. Later ones are dropped, and are a gap in the graphs.
const STEPS_WAITING_MAX: usize = 6;

struct Step {
    start_s: u64,
    samples: BTreeMap<ModuleName, Sample>,
}

impl Step {
    fn now() -> Step {
        Step {
            start_s: HOUR.start_of(unix_ms() / 1000),
            samples: BTreeMap::new(),
        }
    }
}

pub(crate) async fn keep_sampled(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let (sender, receiver) = mpsc::channel(STEPS_WAITING_MAX);
    tokio::join!(
        keep_counted(&daemon, &member, sender),
        keep_written(&daemon, &member, receiver)
    );
}

async fn keep_counted(daemon: &Daemon, member: &Member, finished: mpsc::Sender<Step>) {
    let mut meters = BTreeMap::<ModuleName, Meter>::new();
    let mut step = Step::now();
    while !finished.is_closed() {
        sleep(until_tick(LOOK_EVERY)).await;
        let state = member.state();
        meters.retain(|name, _| state.modules.contains_key(name));
        for name in state.modules.keys() {
            let Some(report) = daemon.agent(name).map(|agent| agent.report()) else {
                continue;
            };
            let meter = meters.entry(name.clone()).or_default();
            let seen = meter.look(&report.borrow().stats);
            let sample = step.samples.entry(name.clone()).or_default();
            *sample = sample.plus(seen);
        }
        let next = Step::now();
        if next.start_s != step.start_s {
            let _ = finished.try_send(std::mem::replace(&mut step, next));
        }
    }
}

/// Holds one thread at most, however long a disk hangs.
async fn keep_written(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    mut finished: mpsc::Receiver<Step>,
) {
    while let Some(step) = finished.recv().await {
        let mut here: Vec<Outline> = member.state().outlines().collect();
        here.retain(|record| record.is_on(member.id()));
        if here.is_empty() {
            continue;
        }
        let (daemon, member) = (Arc::clone(daemon), Arc::clone(member));
        blocking(move || write(&daemon, &member, &here, &step)).await;
    }
}

fn write(daemon: &Daemon, member: &Member, here: &[Outline], step: &Step) {
    let round_trips = member.consensus.round_trips();
    for record in here {
        let Some(report) = daemon.agent(&record.name).map(|agent| agent.report()) else {
            continue;
        };
        let (copies, farm) = {
            let report = report.borrow();
            (report.copies.clone(), report.farm.clone())
        };
        let filter = farm.and_then(|farm| farm.figures()?.ok());
        let others = record.hosts().filter_map(|host| round_trips.get(&host));
        let sample = Sample {
            round_trip_us: Tally::of(others.max().map(|longest| longest.as_micros() as u64)),
            free_bytes: Tally::of(free_bytes(&copies)),
            connections: Tally::of(filter.map(|filter| filter.flows)),
            ..step.samples.get(&record.name).copied().unwrap_or_default()
        };
        // A disk that fails or is full is a trouble of its own.
        if let Err(error) = file_of(member, record, member.id()).add(step.start_s, sample) {
            tracing::debug!(module = %record.name, %error, "the metrics were not written");
        }
    }
}

/// Of the fullest disk. The descriptor of a copy leads below its mount, so the daemon never waits for itself.
fn free_bytes(copies: &Weak<CopyGroup>) -> Option<u64> {
    let group = copies.upgrade()?;
    let disks = group.copies().iter();
    disks
        .filter_map(|copy| rustix::fs::fstatvfs(copy.root()).ok())
        .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
        .min()
}
