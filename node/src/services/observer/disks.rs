//! Measures the room on the disks of this member, and lists the saved files. While a disk hangs, the last figures stay, with an alert.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, Instant};

use api::peer::v1::{DiskReport, InnerMount, Room, SavedSet, SetAside, UnknownCheck};
use fs_mirror::CopyGroup;
use tokio::io::Interest;
use tokio::sync::{Semaphore, watch};

use super::checked::{AGE_MAX, Checked as _, in_time};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::refusal::chain;
use crate::shell::blocking::blocking;

const MEASURE_EVERY: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Counting reads every name, and its result matters only after days.
const COUNT_EVERY: Duration = Duration::from_secs(3600);

/// The sets, and the mounts, that are reported for one directory.
const REPORTED_MAX: usize = 100;

/// Limits the threads that a hanging disk can hold, however many watchers come and go.
static MEASURING: Semaphore = Semaphore::const_new(2);

/// For each module, when its sets were counted, and the result.
type Counted = BTreeMap<String, (Instant, Vec<SetAside>)>;
type Copies = BTreeMap<String, Weak<CopyGroup>>;

pub(super) async fn keep_measured(
    daemon: &Daemon,
    member: &Member,
    measured: watch::Sender<Option<DiskReport>>,
) {
    let (mut counted, mut applied) = (Counted::new(), member.consensus.watch());
    loop {
        let (copies, state_directory) = (copies(daemon, member), member.paths.state());
        let modules = Vec::from_iter(copies.keys().cloned());
        let expire = |why: String| {
            let unknown = modules.into_iter().map(|module| UnknownCheck {
                module,
                why: why.clone(),
            });
            measured.send_modify(|it| it.get_or_insert_default().unknown.extend(unknown));
        };
        let measured = measured.clone();
        let measure = move |permit| {
            let _permit = permit;
            count(&copies, &mut counted);
            let mut report = DiskReport {
                rooms: rooms(&state_directory, &copies),
                machine: crate::shell::usage::machine(),
                set_aside: counted
                    .values()
                    .flat_map(|(_, sets)| sets.clone())
                    .collect(),
                ..DiskReport::default()
            };
            for (module, group) in &copies {
                if let Some(group) = group.upgrade() {
                    add_findings(&mut report, module, &group);
                }
            }
            measured.send_replace(Some(report));
            counted
        };
        let check = async {
            let permit = MEASURING.acquire().await;
            blocking(move || measure(permit)).await
        };
        counted = in_time("its disks", AGE_MAX, check, expire).await;
        // A copy that opens, or a resync that ends, must not leave the status green until the next interval.
        tokio::time::sleep(PAUSE_MIN).await;
        let _ = tokio::time::timeout(MEASURE_EVERY - PAUSE_MIN, applied.changed()).await;
    }
}

/// Lets each copy record its volumes when the mount table changes, also while nobody watches the status.
pub(super) async fn keep_volumes_recorded(daemon: std::sync::Arc<Daemon>) {
    let member = daemon.until_member().await;
    let table = File::open("/proc/self/mountinfo")
        .and_then(crate::shell::cgroup::register)
        .inspect_err(
            |error| tracing::warn!(%error, "cannot watch the mount table, so it is polled"),
        );
    loop {
        let changed = async { table.as_ref().ok()?.ready(Interest::PRIORITY).await.ok() };
        tokio::select! {
            Some(mut ready) = changed => ready.clear_ready(),
            () = tokio::time::sleep(fs_mirror::tick::until_tick(MEASURE_EVERY)) => {}
        }
        let (copies, began) = (copies(&daemon, &member), Instant::now());
        blocking(move || {
            for group in copies.values().filter_map(Weak::upgrade) {
                // The status reports a failure.
                group
                    .copies()
                    .iter()
                    .for_each(|it| drop(it.record_volumes()));
            }
        })
        .await;
        // A host of containers changes its table all the time.
        tokio::time::sleep(MEASURE_EVERY.min(began.elapsed() * 10)).await;
    }
}

fn copies(daemon: &Daemon, member: &Member) -> Copies {
    let state = member.state();
    let of = |name| Some(daemon.agent(name)?.report().borrow().copies.clone());
    state
        .modules
        .keys()
        .filter_map(|name| Some((name.to_string(), of(name)?)))
        .collect()
}

fn rooms(state_directory: &Path, copies: &Copies) -> Vec<Room> {
    let mut by_device = BTreeMap::new();
    by_device.extend(
        File::open(state_directory)
            .ok()
            .and_then(|open| room(state_directory, open.as_fd())),
    );
    for group in copies.values().filter_map(Weak::upgrade) {
        by_device.extend(
            group
                .copies()
                .iter()
                .filter_map(|copy| room(copy.directory(), copy.root())),
        );
    }
    by_device.into_values().collect()
}

/// The descriptor of a copy leads below its mount, so the daemon never waits for itself.
fn room(directory: &Path, open: BorrowedFd<'_>) -> Option<(u64, Room)> {
    let disk = rustix::fs::fstatvfs(open).ok()?;
    let room = Room {
        directory: directory.display().to_string(),
        used_bytes: disk
            .f_blocks
            .saturating_sub(disk.f_bfree)
            .saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        free_inodes_percent: disk.f_ffree.saturating_mul(100).checked_div(disk.f_files),
    };
    Some((rustix::fs::fstat(open).ok()?.st_dev, room))
}

fn add_findings(report: &mut DiskReport, module: &str, group: &CopyGroup) {
    let mut unknown = Vec::new();
    for aside in group.aside().places() {
        let mut sets = aside
            .summaries()
            .map_err(chain)
            .or_unknown("the saved files", &mut unknown);
        sets.sort_by_key(|it| it.needs_review);
        report
            .saved_sets
            .extend(sets.iter().rev().take(REPORTED_MAX).map(|set| SavedSet {
                module: module.to_owned(),
                directory: set.directory.display().to_string(),
                needs_review: set.needs_review,
                at_unix_ms: set.at_unix_ms,
            }));
    }
    let table = mountinfo::read("self").or_unknown("the mounts", &mut unknown);
    for copy in group.copies() {
        let volumes = copy
            .record_volumes()
            .map_err(chain)
            .or_unknown("for lost volumes", &mut unknown);
        for (points, is_lost, is_hidden) in [
            (Vec::from_iter(volumes.lost), true, false),
            (copy.hidden_mounts(), false, true),
            (copy.unreplicated_mounts(&table), false, false),
        ] {
            report
                .inner_mounts
                .extend(points.iter().take(REPORTED_MAX).map(|point| InnerMount {
                    module: module.to_owned(),
                    point: point.display().to_string(),
                    is_lost,
                    is_hidden,
                }));
        }
    }
    report
        .unknown
        .extend(unknown.into_iter().map(|why| UnknownCheck {
            module: module.to_owned(),
            why,
        }));
}

fn count(copies: &Copies, counted: &mut Counted) {
    counted.retain(|module, _| copies.contains_key(module));
    for (module, group) in copies {
        let is_current = counted.get(module).is_some_and(|(at, sets)| {
            at.elapsed() < COUNT_EVERY && sets.iter().all(|set| Path::new(&set.directory).exists())
        });
        if !is_current && let Some(sets) = left_by_force(module, group) {
            counted.insert(module.clone(), (Instant::now(), sets));
        }
    }
}

fn left_by_force(module: &str, group: &Weak<CopyGroup>) -> Option<Vec<SetAside>> {
    let aside = group.upgrade()?.aside();
    let forced = aside
        .sets(1)
        .ok()?
        .into_iter()
        .filter(|set| !set.is_foreign);
    let sets = forced.filter_map(|set| {
        Some(SetAside {
            module: module.to_owned(),
            directory: set.directory.display().to_string(),
            files: set.files_total,
            at_unix_ms: set.files.first()?.at_unix_ms,
        })
    });
    Some(sets.collect())
}
