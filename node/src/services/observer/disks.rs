//! Measures the room on the disks of this member, and lists the saved files. While a disk hangs, the last figures stay.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, Instant};

use api::peer::v1::{DiskReport, InnerMount, Room, SavedSet, SetAside};
use fs_mirror::CopyGroup;
use tokio::sync::{Semaphore, watch};

use crate::daemon::Daemon;
use crate::member::Member;
use crate::shell::blocking::blocking;

const MEASURE_EVERY: Duration = Duration::from_secs(10);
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
    let mut counted = Counted::new();
    while let Ok(permit) = MEASURING.acquire().await {
        let (copies, state_directory, measured) = (
            copies(daemon, member),
            member.paths.state(),
            measured.clone(),
        );
        counted = blocking(move || {
            let _permit = permit;
            count(&copies, &mut counted);
            measured.send_replace(Some(DiskReport {
                rooms: rooms(&state_directory, &copies),
                saved_sets: saved_sets(&copies),
                inner_mounts: inner_mounts(&copies),
                machine: crate::shell::usage::machine(),
                set_aside: counted
                    .values()
                    .flat_map(|(_, sets)| sets.clone())
                    .collect(),
            }));
            counted
        })
        .await;
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

/// Lets each copy record its volumes while nobody watches the status.
pub(super) async fn keep_volumes_recorded(daemon: std::sync::Arc<Daemon>) {
    let member = daemon.until_member().await;
    loop {
        tokio::time::sleep(fs_mirror::tick::until_tick(MEASURE_EVERY)).await;
        let copies = copies(&daemon, &member);
        blocking(move || inner_mounts(&copies)).await;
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

fn saved_sets(copies: &Copies) -> Vec<SavedSet> {
    let mut all = Vec::new();
    for (module, group) in copies {
        let Some(group) = group.upgrade() else {
            continue;
        };
        for aside in group.aside().places() {
            let sets = aside
                .summaries()
                .inspect_err(|error| tracing::debug!(%error, "could not list the saved files"));
            all.extend(
                sets.into_iter()
                    .flatten()
                    .rev()
                    .take(REPORTED_MAX)
                    .map(|set| SavedSet {
                        module: module.to_string(),
                        directory: set.directory.display().to_string(),
                        needs_review: set.needs_review,
                        at_unix_ms: set.at_unix_ms,
                    }),
            );
        }
    }
    all
}

fn inner_mounts(copies: &Copies) -> Vec<InnerMount> {
    let (table, mut all) = (mountinfo::read("self").unwrap_or_default(), Vec::new());
    for group in copies.values().filter_map(Weak::upgrade) {
        for copy in group.copies() {
            for (points, is_lost) in [
                (copy.lost_volumes(), true),
                (copy.unreplicated_mounts(&table), false),
            ] {
                all.extend(points.iter().take(REPORTED_MAX).map(|point| InnerMount {
                    module: copy.module().to_owned(),
                    point: point.display().to_string(),
                    is_lost,
                }));
            }
        }
    }
    all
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
