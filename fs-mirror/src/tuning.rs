//! Limits that an operator may change while a module runs.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A resync that has sent nothing for a while may catch up on this much of its allowance.
const BURST: Duration = Duration::from_millis(100);

/// What becomes of a change that the application has not synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CacheMode {
    /// It is answered when the secondary has acknowledged it.
    #[default]
    WriteThrough,
    /// The kernel gathers writes in its page cache, until the file is synced or closed.
    WriteBack,
    /// It is made here, queued for the secondary and answered.
    WriteBehind,
    /// As `WriteBehind` for the content of files beyond their first 4 MiB, and otherwise as `WriteThrough`.
    WriteBehindDisks,
}

/// A virtual machine syncs its disks, but neither its NVRAM nor the state of its TPM. Those lie within this many bytes at the start of
/// their files, whatever these are called. A disk is rarely written there.
pub(crate) const MACHINE_STATE_BYTES_MAX: u64 = 4 << 20;

impl CacheMode {
    /// Whether any change may be answered before the secondary has it, although no sync follows.
    pub(crate) fn is_write_behind(self) -> bool {
        matches!(self, CacheMode::WriteBehind | CacheMode::WriteBehindDisks)
    }
}

/// The limits of one module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TuningValues {
    /// The least time between two resume points of a resync.
    pub resume_point_interval: Duration,
    /// Content that a resync may send in a second, for all directories together.
    pub resync_bytes_per_second: Option<u64>,
    /// A resync logs each file of which it sends something.
    pub logs_resynced_files: bool,
    /// Counts from the next mount of the primary.
    pub cache: CacheMode,
    /// `RENAME_WHITEOUT` works, so that the mount can hold the upper directory of an overlay. A secondary of release 0.4 would
    /// close the session at such a rename. Counts from the next mount of the primary.
    pub allows_whiteouts: bool,
    /// A secondary that may acknowledge on receipt (R16) does so for syncs too.
    pub syncs_on_receipt: bool,
    /// Threads of a secondary that compare and write, beside the receiving one. Counts from the next session.
    pub workers: usize,
    /// A change that requests wait for and that is not acknowledged for so long makes the peer too slow to keep.
    pub acknowledge_max: Duration,
    /// The same while nothing waits for the peer: removing a tree in a resync takes its time.
    pub acknowledge_resync_max: Duration,
    /// A peer that does not take the frames of one sending for so long is too slow as well.
    pub send_max: Option<Duration>,
    /// False: every resync compares all files.
    pub keeps_journal: bool,
    /// The unit of fine marks in the journal, in bytes; not zero. Counts from the next mount.
    pub zone_bytes: u64,
    /// The most that a resync compares or sends in one frame, in bytes: from 4 KiB to 1 MiB.
    pub block_bytes: u64,
    /// A resync makes the secondary sync a file after so many bytes.
    pub bytes_between_syncs: Option<u64>,
}

impl Default for TuningValues {
    fn default() -> TuningValues {
        TuningValues {
            resync_bytes_per_second: None,
            resume_point_interval: Duration::from_secs(1),
            logs_resynced_files: false,
            cache: CacheMode::default(),
            allows_whiteouts: false,
            syncs_on_receipt: false,
            workers: 2,
            acknowledge_max: Duration::from_secs(30),
            acknowledge_resync_max: Duration::from_secs(600),
            send_max: None,
            keeps_journal: true,
            zone_bytes: 4096,
            block_bytes: 128 << 10,
            bytes_between_syncs: None,
        }
    }
}

/// The limits in force. The node and all directories of a module share them.
#[derive(Debug, Default)]
pub struct Tuning {
    values: Mutex<TuningValues>,
    /// The content that resyncs have sent uses up their allowance until then.
    used_until: Mutex<Option<Instant>>,
}

impl Tuning {
    /// Puts other limits in force.
    pub fn set(&self, values: TuningValues) {
        *self.values.lock() = values;
    }

    /// The limits in force.
    pub fn get(&self) -> TuningValues {
        *self.values.lock()
    }

    /// Takes the allowance for `bytes` of a resync, and returns the time at which they may be sent.
    pub(crate) fn allow_resync(&self, bytes: u32, now: Instant) -> Instant {
        let mut used_until = self.used_until.lock();
        let Some(rate) = self.get().resync_bytes_per_second.filter(|rate| *rate > 0) else {
            *used_until = None;
            return now;
        };
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let at = used_until.map_or(now, |until| until.max(earliest));
        *used_until = Some(at + Duration::from_nanos(u64::from(bytes) * 1_000_000_000 / rate));
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_leave_at_the_rate_and_a_pause_saves_little() {
        let (tuning, start) = (Tuning::default(), Instant::now());
        tuning.set(TuningValues {
            resync_bytes_per_second: Some(1000),
            ..TuningValues::default()
        });
        let at =
            |ms| (tuning.allow_resync(500, start + Duration::from_millis(ms)) - start).as_millis();
        assert_eq!([0, 0, 510, 9000, 9000].map(at), [0, 500, 1000, 8900, 9400]);
        tuning.set(TuningValues::default());
        assert_eq!(at(9000), 9000);
    }
}
