//! Records the unreplicated volumes on the running mirror. Fencing, a crash or a power cut unmounts them with it, and the next start would
//! serve the outdated files below them without an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use store::StateFile;

use super::sealed::{self, SealedError};

const FILE: &str = "volumes";
const MAGIC: &[u8; 8] = b"SKVOLUM1";

type Points = BTreeSet<PathBuf>;

/// One reading of the mount table.
#[derive(Default)]
pub(super) struct Mounted {
    /// Each volume, with the id of the mirror's mount.
    pub(super) volumes: BTreeMap<PathBuf, u64>,
    /// The volumes in the real directory, which outlast the mirror but not a reboot.
    pub(super) preserved: Points,
    /// The ids of all mounts.
    pub(super) ids: BTreeSet<u64>,
}

/// The volumes that are not replicated, by their mount points.
#[derive(Debug, Default)]
pub struct RecordedVolumes {
    /// Those that were mounted on the mirror while this server was the primary.
    pub used: BTreeSet<PathBuf>,
    /// Those of them that are gone, although no operator has unmounted them.
    pub lost: BTreeSet<PathBuf>,
}

/// Why it is unknown whether a volume was lost.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The kernel's table or the list of preserved volumes is inaccessible.
    #[error("list the volumes")]
    Table(#[from] io::Error),
    /// The file cannot be read or written.
    #[error(transparent)]
    Record(#[from] SealedError),
}

#[derive(Debug)]
pub(super) struct VolumeRecord {
    state_dir: PathBuf,
    /// Lists the preserved volumes until the next boot, so one that is listed and missing was unmounted by an operator.
    preserved: StateFile,
    /// Those that were mounted at the last update.
    mounted: Mutex<BTreeMap<PathBuf, u64>>,
    /// Not under the lock, because fencing must not wait for the disk.
    is_aborted: AtomicBool,
}

impl VolumeRecord {
    pub(super) fn new(state_dir: &Path, until_boot: PathBuf) -> VolumeRecord {
        VolumeRecord {
            state_dir: state_dir.to_owned(),
            preserved: StateFile::new(until_boot),
            mounted: Mutex::default(),
            is_aborted: AtomicBool::new(false),
        }
    }

    /// Call it before the mirror is detached with its volumes.
    pub(super) fn on_abort(&self) {
        self.is_aborted.store(true, Ordering::SeqCst);
    }

    /// Records the volumes that `read` finds. A point for which `is_settled` holds is dropped.
    pub(super) fn update(
        &self,
        read: impl FnOnce() -> io::Result<Mounted>,
        is_settled: impl Fn(&Path) -> bool,
    ) -> Result<RecordedVolumes, VolumeError> {
        let mut before = self.mounted.lock();
        // Under the lock, so that an older table never follows a newer one.
        let now = read()?;
        let mounted = Points::from_iter(now.volumes.keys().cloned());
        let gone = before
            .iter()
            .filter(|(point, mirror)| !mounted.contains(*point) && now.ids.contains(mirror));
        let mut unmounted = Points::from_iter(gone.map(|it| it.0.clone()));
        if self
            .is_aborted
            .fetch_and(!mounted.is_empty(), Ordering::SeqCst)
        {
            unmounted.clear();
        }
        let preserved = decode(self.preserved.read()?);
        let stored = decode(sealed::read(&self.state_dir, FILE, MAGIC)?);
        let present = &mounted | &now.preserved;
        let removed = &(&unmounted | &preserved) - &present;
        let mut all = &(&stored - &removed) | &mounted;
        all.retain(|it| !is_settled(it));
        if all != stored {
            sealed::replace(&self.state_dir, FILE, MAGIC, &encode(&all))?;
        }
        if preserved != now.preserved {
            self.preserved.write(encode(&now.preserved))?;
        }
        *before = now.volumes;
        Ok(RecordedVolumes {
            lost: &all - &present,
            used: all,
        })
    }
}

fn encode(points: &Points) -> Vec<u8> {
    Vec::from_iter(points.iter().map(|it| it.as_os_str().as_bytes())).join(&0)
}

fn decode(bytes: Option<Vec<u8>>) -> Points {
    let paths = bytes.iter().flat_map(|it| it.split(|byte| *byte == 0));
    paths
        .filter(|it| !it.is_empty())
        .map(|it| OsStr::from_bytes(it).into())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preserved_volume_is_lost_only_by_a_reboot() {
        let (state, wal) = (tempfile::tempdir().unwrap(), Points::from(["wal".into()]));
        let lost = |boot: &str, preserved: Points| {
            let record = VolumeRecord::new(state.path(), state.path().join(boot));
            record
                .update(
                    || {
                        Ok(Mounted {
                            preserved,
                            ..Mounted::default()
                        })
                    },
                    |_| false,
                )
                .unwrap()
                .lost
        };
        for (next_boot, expected) in [("first", Points::new()), ("second", wal.clone())] {
            sealed::replace(state.path(), FILE, MAGIC, b"wal").unwrap();
            assert_eq!(lost("first", wal.clone()), Points::new());
            assert_eq!(lost(next_boot, Points::new()), expected);
        }
    }

    #[test]
    fn the_sample_opens_and_only_a_deliberate_unmount_ends_an_entry() {
        let state = tempfile::tempdir().unwrap();
        sealed::replace(state.path(), "volumes", b"SKVOLUM1", b"named\0wal").unwrap();
        let record = VolumeRecord::new(state.path(), state.path().join("boot"));
        let lost = |mounted: &Points| {
            let volumes = mounted.iter().map(|it| (it.clone(), 7)).collect();
            record
                .update(
                    || {
                        Ok(Mounted {
                            volumes,
                            ids: [7].into(),
                            ..Mounted::default()
                        })
                    },
                    |it| it.ends_with("named"),
                )
                .unwrap()
                .lost
        };
        let (none, wal) = (Points::new(), Points::from(["wal".into()]));
        assert_eq!(lost(&none), wal);
        assert_eq!(lost(&wal), none);
        record.on_abort();
        assert_eq!(lost(&wal), none, "not detached yet");
        assert_eq!(lost(&none), wal);
        assert_eq!(lost(&wal), none);
        assert_eq!(lost(&none), none);
        assert_eq!(lost(&wal), none);
        let without_mirror = record.update(|| Ok(Mounted::default()), |_| false);
        assert_eq!(without_mirror.unwrap().lost, wal);
    }
}
