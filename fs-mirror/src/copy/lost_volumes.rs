//! Records the unreplicated volumes on the running mirror. Fencing, a crash or a power cut unmounts them with it, and the next start would
//! serve the outdated files below them without an alert.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::sealed::{self, SealedError};

const FILE: &str = "volumes";
const MAGIC: &[u8; 8] = b"SKVOLUM1";

type Points = BTreeSet<PathBuf>;

#[derive(Debug)]
pub(super) struct VolumeRecord {
    state_dir: PathBuf,
    /// Those that were mounted at the last update.
    mounted: Mutex<Points>,
    /// Not under the lock, because fencing must not wait for the disk.
    is_aborted: AtomicBool,
}

impl VolumeRecord {
    pub(super) fn new(state_dir: &Path) -> VolumeRecord {
        VolumeRecord {
            state_dir: state_dir.to_owned(),
            mounted: Mutex::default(),
            is_aborted: AtomicBool::new(false),
        }
    }

    /// Call it before the mirror is detached with its volumes.
    pub(super) fn on_abort(&self) {
        self.is_aborted.store(true, Ordering::SeqCst);
    }

    /// Records the volumes that are `mounted` now, and returns the recorded ones that are gone although nobody has unmounted them.
    /// A point for which `is_settled` holds is dropped.
    pub(super) fn update(
        &self,
        mounted: Points,
        is_settled: impl Fn(&Path) -> bool,
    ) -> Result<Points, SealedError> {
        let mut before = self.mounted.lock();
        let mut unmounted = &*before - &mounted;
        if self
            .is_aborted
            .fetch_and(!mounted.is_empty(), Ordering::SeqCst)
        {
            unmounted.clear();
        }
        let bytes = sealed::read(&self.state_dir, FILE, MAGIC)?.unwrap_or_default();
        let paths = bytes.split(|byte| *byte == 0).filter(|it| !it.is_empty());
        let stored = Points::from_iter(paths.map(|it| OsStr::from_bytes(it).into()));
        let mut all = &(&stored - &unmounted) | &mounted;
        all.retain(|it| !is_settled(it));
        if all != stored {
            let paths = Vec::from_iter(all.iter().map(|it| it.as_os_str().as_bytes()));
            sealed::replace(&self.state_dir, FILE, MAGIC, &paths.join(&0))?;
        }
        *before = mounted;
        Ok(&all - &before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_opens_and_only_a_deliberate_unmount_ends_an_entry() {
        let state = tempfile::tempdir().unwrap();
        sealed::replace(state.path(), "volumes", b"SKVOLUM1", b"named\0wal").unwrap();
        let record = VolumeRecord::new(state.path());
        let lost = |mounted: &Points| {
            record
                .update(mounted.clone(), |it| it.ends_with("named"))
                .unwrap()
        };
        let (none, wal) = (Points::new(), Points::from(["wal".into()]));
        assert_eq!(lost(&none), wal);
        assert_eq!(lost(&wal), none);
        record.on_abort();
        assert_eq!(lost(&wal), none, "not detached yet");
        assert_eq!(lost(&none), wal);
        assert_eq!(lost(&wal), none);
        assert_eq!(lost(&none), none);
    }
}
