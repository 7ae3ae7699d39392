//! The times at which replication did not use this copy. Everything that was changed then is foreign.
//!
//! The time at which an inode changed last, which nobody can set, shows whether a file is foreign. While the copy is in
//! use, the daemon touches the file of this module every second, so that the end of a daemon that died is known as
//! well. Files that are merely out of date are then not taken for a person's work.
//!
//! Scripts of the module that run while nothing is mounted count as somebody else: a `chown -R` would hide which files
//! are foreign, and an application that `prestart` ends may write until then.
//!
//! ```text
//!   never used            in use              stopped, or dead          in use
//!   ----------------------+===================+-------------------------+=========
//!   everything is foreign   replication wrote   what changes is foreign
//! ```

mod covered;
mod examined;
mod origin;

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::{AtFlags, CWD, Stat, Timespec, Timestamps, stat, utimensat};
use rustix::time::{ClockId, clock_gettime};

use crate::Epoch;
use crate::copy::sealed::{self, SealedError};

const FILE_NAME: &str = "custody";
const MAGIC: &[u8; 8] = b"SKCUSTO1";
/// Says by being there that a person had changed the copy when it began to lead.
const BY_HAND: &str = "changed-by-hand";
/// Tells a copy that replication had filled before [`Custody::keep_all`] from a new one, whose gaps are the same.
const WAS_FILLED: &str = "was-filled";
const BOOT_BYTES: usize = 16;
/// Gaps remembered; the two that are closest become one when there are more.
const GAPS_MAX: usize = 64;
/// How often the file is touched while the copy is in use.
const TOUCHED_EVERY: Duration = Duration::from_secs(1);
/// Replication may write to the copy for so long after a touch.
const USED_AHEAD_NS: i64 = 2_000_000_000;
/// A touch may take so long to reach the disk. After a power loss younger ones may be lost.
const TOUCH_LOST_MAX_NS: i64 = 60_000_000_000;

/// Nanoseconds of Unix time, by the clock from which inodes get theirs.
type UnixNs = i64;

/// From the last change by replication to its next, both not included. From [`UnixNs::MIN`] to [`UnixNs::MIN`]: everything
/// that was in the copy, but a person gave it up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
struct Gap {
    from: UnixNs,
    to: UnixNs,
}

/// The durable state.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct CustodyRecord {
    /// The run of the machine in which it was written.
    boot: [u8; BOOT_BYTES],
    /// The set that keeps what is foreign, named by the epoch at which that began; zero: there is none yet.
    set: u64,
    gaps: Vec<Gap>,
}

/// Recognises the files that replication did not put into a copy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Foreign {
    gaps: Vec<Gap>,
    /// In this gap replication changed the copy, but its notes of that are lost.
    forgotten: Option<Gap>,
}

/// When an inode changed last, and when its content did.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    changed: UnixNs,
    modified: UnixNs,
}

impl From<&Stat> for Times {
    fn from(stat: &Stat) -> Times {
        Times {
            changed: nanoseconds(stat.st_ctime, stat.st_ctime_nsec as i64),
            modified: nanoseconds(stat.st_mtime, stat.st_mtime_nsec as i64),
        }
    }
}

impl From<&Metadata> for Times {
    fn from(status: &Metadata) -> Times {
        Times {
            changed: nanoseconds(status.ctime(), status.ctime_nsec()),
            modified: nanoseconds(status.mtime(), status.mtime_nsec()),
        }
    }
}

/// Somebody else moved a directory into the copy. Everything below it keeps its times, and is foreign unless
/// replication changed it later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct MovedIn {
    until: UnixNs,
}

impl MovedIn {
    /// The move that was noted by this file, at its time.
    pub(crate) fn noted_by(note: &Metadata) -> MovedIn {
        let until = Times::from(note).modified;
        MovedIn { until }
    }

    /// A move that is noted now.
    pub(crate) fn noted_now() -> MovedIn {
        MovedIn { until: now() }
    }

    /// True when the object with these times came with the directory.
    pub(crate) fn brought(self, times: impl Into<Times>) -> bool {
        times.into().changed < self.until
    }
}

impl Foreign {
    /// True when somebody else changed the inode last, or may have.
    pub(crate) fn is_foreign(&self, times: impl Into<Times>) -> bool {
        let times = times.into();
        let is_forgotten = self.forgotten.is_some_and(|gap| gap.contains(times));
        is_forgotten || self.gap_of(times).is_some()
    }

    /// Takes the notes of replication since the time of this file for lost, if the machine has started since: a power
    /// loss may have taken them. Of several files the oldest counts.
    pub(crate) fn forget_since(&mut self, note: &Metadata) {
        let from = Times::from(note).modified - 1;
        let lost = Gap {
            from: self.forgotten.map_or(from, |gap| gap.from.min(from)),
            to: started(),
        };
        if lost.from < lost.to {
            self.forgotten = Some(lost);
        }
    }

    /// The move, if somebody else moved the directory that has these times. A move changes the time of the inode alone.
    /// Making or removing a name in a directory changes both times alike, and makes nothing else in it foreign.
    pub(crate) fn moved_in(&self, times: impl Into<Times>) -> Option<MovedIn> {
        let times = times.into();
        let changed = self.changed_in(times);
        changed.filter(|_| times.changed != times.modified)
    }

    /// The same of a directory that somebody else changed, and may have moved before.
    pub(crate) fn changed_in(&self, times: impl Into<Times>) -> Option<MovedIn> {
        let gap = self.gap_of(times.into())?;
        // Replication wrote nothing before the first gap of all: the content of the directory is foreign by its own
        // times.
        (gap.from != UnixNs::MIN).then_some(MovedIn { until: gap.to })
    }

    fn gap_of(&self, times: Times) -> Option<&Gap> {
        self.gaps.iter().find(|gap| gap.contains(times))
    }
}

impl Gap {
    fn contains(&self, times: Times) -> bool {
        self.from < times.changed && times.changed < self.to
    }
}

/// The custody of one copy. In use from [`Custody::begin`] to [`Custody::end`].
#[derive(Debug)]
pub(crate) struct Custody(Arc<CustodyFile>);

#[derive(Debug)]
struct CustodyFile {
    directory: PathBuf,
    state: Mutex<CustodyState>,
    /// Locked while the file is replaced. A takeover needs the other lock, which must not wait for a slow disk.
    saving: Mutex<()>,
    /// Keeps touches in order. Taken under the lock of the state.
    touching: Mutex<()>,
    ended: Condvar,
}

#[derive(Debug)]
struct CustodyState {
    record: CustodyRecord,
    /// The content of the file. Its time may be changed only while this equals the record.
    saved: Option<CustodyRecord>,
    /// Since when replication does not write; `None`: the copy is in use.
    out_since: Option<UnixNs>,
    /// Each use has its own thread.
    uses: u64,
    /// See [`BY_HAND`].
    is_by_hand: bool,
    /// The gaps during which the cover stayed on.
    covered: Vec<Gap>,
}

impl Custody {
    /// Reads the state that the last run left. `was_used`: the copy led or followed a session before.
    pub(crate) fn open(directory: &Path, was_used: bool) -> Custody {
        let record = read(directory);
        let is_damaged = record.is_err();
        let record = record.unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "could not read when this copy was out of use: manual changes until now may go unnoticed"
            );
            None
        });
        let out_since = match &record {
            Some(record) => last_use(directory, record),
            // Nothing in the directory was ever replicated.
            None if !was_used => UnixNs::MIN,
            None => now(),
        };
        Custody(Arc::new(CustodyFile {
            directory: directory.to_owned(),
            state: Mutex::new(CustodyState {
                saved: record.clone(),
                record: record.unwrap_or_default(),
                out_since: Some(out_since),
                uses: 0,
                covered: Vec::new(),
                is_by_hand: is_damaged || directory.join(BY_HAND).exists(),
            }),
            saving: Mutex::default(),
            touching: Mutex::default(),
            ended: Condvar::new(),
        }))
    }

    /// Records that the last daemon writes no more. If it crashed, it has claimed [`USED_AHEAD_NS`] beyond its last touch.
    pub(super) fn end_last_use(directory: &Path) -> std::io::Result<()> {
        let file = std::fs::File::open(directory.join(FILE_NAME))?;
        let now = std::time::UNIX_EPOCH + Duration::from_nanos(latest().unsigned_abs());
        if file.metadata()?.modified()? > now {
            file.set_modified(now)?;
            now_past();
        }
        Ok(())
    }

    /// From now on replication writes to the copy. One that leads waits for no disk here. Returns the gap that ends.
    fn begin(&self, leads: bool) -> Option<Gap> {
        let until = now_past();
        let (of_use, is_changed, gap) = {
            let mut state = self.0.state.lock();
            let before = state.record.clone();
            let gap = state.out_since.take().map(|from| Gap { from, to: until });
            state.record.gaps.extend(gap);
            limit(&mut state.record.gaps);
            state.record.boot = boot();
            state.uses += 1;
            (state.uses, state.record != before, gap)
        };
        match (is_changed, leads) {
            (true, true) => self.0.save_later(),
            (true, false) => self.0.save(),
            (false, _) => self.0.touch(&self.0.state.lock()),
        }
        let shared = Arc::clone(&self.0);
        in_background(move || shared.touch_until_the_end_of(of_use));
        gap
    }

    /// True when the file was read, or has been written since.
    pub(super) fn is_on_disk(&self) -> bool {
        self.0.state.lock().saved.is_some()
    }

    /// Notes that replication does not write any more.
    pub(super) fn end(&self) {
        let mut state = self.0.state.lock();
        if state.out_since.is_none() {
            state.out_since = Some(latest());
            state.uses += 1;
            self.0.touch(&state);
            self.0.ended.notify_all();
        }
    }

    /// Notes that both copies are equal, so that nothing is foreign.
    pub(super) fn set_whole(&self) {
        let mut state = self.0.state.lock();
        if std::mem::take(&mut state.is_by_hand) {
            let note = self.0.directory.join(BY_HAND);
            in_background(move || {
                if let Err(error) = std::fs::remove_file(&note) {
                    tracing::warn!(%error, "failed to remove {}", note.display());
                }
            });
        }
        if !state.record.gaps.is_empty() {
            state.record.gaps.clear();
            state.record.set = 0;
            self.0.save_later();
        }
    }

    /// Whether a person had changed the copy when it began to lead, and no other copy has become equal since.
    pub(crate) fn is_by_hand(&self) -> bool {
        self.0.state.lock().is_by_hand
    }

    pub(crate) fn note_by_hand(&self) {
        self.0.state.lock().is_by_hand = true;
        if let Err(error) = sealed::replace(&self.0.directory, BY_HAND, MAGIC, &[]) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "the next daemon may not know that the copy was changed manually"
            );
        }
    }

    /// From now on every file that is in the copy is set aside before it changes, until the copy is whole. Durable on
    /// return.
    pub(crate) fn keep_all(&self) -> Result<(), SealedError> {
        if !self.is_new() {
            sealed::replace(&self.0.directory, WAS_FILLED, MAGIC, &[])?;
        }
        {
            let mut state = self.0.state.lock();
            // Neither files that replication has written since the first call are kept, nor those that were given up.
            if state.record.gaps.iter().all(|gap| gap.from != UnixNs::MIN) {
                state.record.gaps = vec![Gap {
                    from: UnixNs::MIN,
                    to: now_past(),
                }];
            }
        }
        // The note of an earlier call may not have reached the disk.
        let is_saved = self.0.state.lock().is_saved();
        if is_saved { Ok(()) } else { self.0.replace() }
    }

    /// False until the first sync of this directory has finished.
    pub(super) fn was_filled(&self) -> bool {
        !self.is_new() || self.0.directory.join(WAS_FILLED).exists()
    }

    /// Gives up the files of the set, and those that would still come to it, as a person has decided. If that is every
    /// file, [`Custody::keep_all`] brings none back until the copy is whole.
    pub(crate) fn give_up(&self, set: Epoch) {
        {
            let record = &mut self.0.state.lock().record;
            // Zero: there is no set yet.
            if set.0 == 0 || record.set != set.0 {
                return;
            }
            record.set = 0;
            record.gaps.retain(|gap| gap.from == UnixNs::MIN);
            for gap in &mut record.gaps {
                gap.to = UnixNs::MIN;
            }
        }
        self.0.save();
    }

    /// Begins anew for a new directory, in which everything is foreign.
    pub(super) fn renew(directory: &Path) -> Result<(), SealedError> {
        // A note that stays only turns a notice in the status into an alert.
        let _ = std::fs::remove_file(directory.join(WAS_FILLED));
        let gap = Gap {
            from: UnixNs::MIN,
            to: latest(),
        };
        let record = CustodyRecord {
            boot: boot(),
            set: 0,
            gaps: vec![gap],
        };
        sealed::replace(directory, FILE_NAME, MAGIC, &record.encode())
    }

    /// As [`Custody::note_by_hand`], for a copy that is not open.
    pub(super) fn record_change_by_hand(directory: &Path) -> Result<(), SealedError> {
        sealed::replace(directory, BY_HAND, MAGIC, &[])
    }

    /// Only later changes are foreign. For a copy that is not open.
    pub(super) fn trust_present_files(directory: &Path) -> Result<(), SealedError> {
        now_past();
        sealed::replace(
            directory,
            FILE_NAME,
            MAGIC,
            &CustodyRecord {
                boot: boot(),
                ..CustodyRecord::default()
            }
            .encode(),
        )
    }

    /// True when replication has used the copy all the time since it was whole, but for the moment before this use.
    pub(crate) fn has_one_gap(&self) -> bool {
        self.0.state.lock().record.gaps.len() == 1
    }

    /// Counts everything that was changed until now as changed by replication. Without effect while the copy is in use, and while every file
    /// is kept: one that was changed since [`Custody::keep_all`] would be in no gap.
    pub(super) fn excuse(&self) {
        let mut state = self.0.state.lock();
        let mut gaps = state.record.gaps.iter();
        let keeps_all = gaps.any(|gap| gap.from == UnixNs::MIN && gap.to > UnixNs::MIN);
        if state.out_since.is_some() && !keeps_all {
            state.out_since = Some(latest());
            self.0.touch(&state);
        }
    }

    /// True when the copy was never whole since replication began to use this directory.
    pub(super) fn is_new(&self) -> bool {
        let state = self.0.state.lock();
        let mut gaps = state.record.gaps.iter();
        state.out_since == Some(UnixNs::MIN) || gaps.any(|gap| gap.from == UnixNs::MIN)
    }

    /// The files that a session must set aside before it changes them, and their set: `epoch` unless there is one
    /// already. `None`: no files.
    pub(super) fn foreign(&self, epoch: Epoch) -> Option<(Foreign, Epoch)> {
        let (gaps, set, is_new) = {
            let mut state = self.0.state.lock();
            let gaps = Some(state.record.gaps.clone()).filter(|gaps| !gaps.is_empty())?;
            let is_new = state.record.set == 0;
            if is_new {
                state.record.set = epoch.0;
            }
            (gaps, Epoch(state.record.set), is_new)
        };
        if is_new {
            self.0.save();
        }
        let foreign = Foreign {
            gaps,
            forgotten: None,
        };
        Some((foreign, set))
    }

    /// The same for a session that would begin now.
    pub(crate) fn foreign_now(&self) -> Foreign {
        let state = self.0.state.lock();
        let open = state.out_since.map(|from| Gap {
            from,
            to: UnixNs::MAX,
        });
        Foreign {
            gaps: state.record.gaps.iter().copied().chain(open).collect(),
            forgotten: None,
        }
    }
}

impl Foreign {
    /// True when times do not show what is foreign.
    pub(crate) fn has_clock_gone_back(&self) -> bool {
        self.gaps.iter().any(|gap| gap.to < gap.from)
    }

    /// True when everything counts as foreign because the copy was never whole.
    pub(super) fn is_of_new_copy(&self) -> bool {
        self.gaps.iter().any(|gap| gap.from == UnixNs::MIN)
    }

    pub(crate) fn is_nothing(&self) -> bool {
        self.gaps.is_empty()
    }
}

impl Drop for Custody {
    fn drop(&mut self) {
        self.end();
    }
}

impl CustodyState {
    fn is_saved(&self) -> bool {
        self.saved.as_ref() == Some(&self.record)
    }
}

impl CustodyFile {
    fn touch_until_the_end_of(&self, of_use: u64) {
        let mut state = self.state.lock();
        while state.uses == of_use {
            self.ended
                .wait_for(&mut state, crate::tick::until_tick(TOUCHED_EVERY));
            if state.uses != of_use {
                return;
            }
            if state.is_saved() {
                // The agent reads the state at each look, and must not wait for a disk that hangs.
                let turn = self.touching.lock();
                MutexGuard::unlocked(&mut state, || self.set_time(now() + USED_AHEAD_NS, turn));
            } else if let Err(error) = MutexGuard::unlocked(&mut state, || self.replace()) {
                tracing::debug!(%error, "could not save when this copy was out of use: trying again");
            }
        }
    }

    /// Sets the time of the file to the moment from which replication does not write if this daemon ends now. While a
    /// gap is missing in the file its time stays, so that the next daemon takes the whole time for a gap.
    fn touch(&self, state: &MutexGuard<'_, CustodyState>) {
        if !state.is_saved() {
            return;
        }
        let until = state.out_since.unwrap_or_else(|| now() + USED_AHEAD_NS);
        self.set_time(until, self.touching.lock());
    }

    fn set_time(&self, until: UnixNs, _turn: MutexGuard<'_, ()>) {
        let time = Timespec {
            tv_sec: until.div_euclid(1_000_000_000),
            tv_nsec: until.rem_euclid(1_000_000_000),
        };
        let times = Timestamps {
            last_access: time,
            last_modification: time,
        };
        let path = self.directory.join(FILE_NAME);
        if let Err(error) = utimensat(CWD, &path, &times, AtFlags::empty()) {
            tracing::debug!(%error, "not touched: {}", path.display());
        }
    }

    /// Durable on return.
    fn replace(&self) -> Result<(), SealedError> {
        let _saving = self.saving.lock();
        let record = self.state.lock().record.clone();
        sealed::replace(&self.directory, FILE_NAME, MAGIC, &record.encode())?;
        let mut state = self.state.lock();
        state.saved = Some(record);
        self.touch(&state);
        Ok(())
    }

    /// If saving fails, this daemon still knows the record as long as it runs.
    fn save(&self) {
        if let Err(error) = self.replace() {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "could not record which files were changed outside the mirror: the next daemon may not know"
            );
        }
    }

    fn save_later(self: &Arc<Self>) {
        let shared = Arc::clone(self);
        in_background(move || shared.save());
    }
}

fn in_background(work: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new().name("mirror-custody".into());
    if let Err(error) = thread.spawn(work) {
        tracing::warn!(%error, "could not start a thread: files that replication changed may later be saved as diverged");
    }
}

fn read(directory: &Path) -> Result<Option<CustodyRecord>, SealedError> {
    let Some(content) = sealed::read(directory, FILE_NAME, MAGIC)? else {
        return Ok(None);
    };
    let damaged = || SealedError::Damaged(directory.join(FILE_NAME));
    CustodyRecord::decode(&content)
        .map(Some)
        .ok_or_else(damaged)
}

/// The time since when replication does not write, as a daemon that has ended left it.
fn last_use(directory: &Path, record: &CustodyRecord) -> UnixNs {
    let now = latest();
    let touched = stat(directory.join(FILE_NAME)).map_or(now, |file| {
        nanoseconds(file.st_mtime, file.st_mtime_nsec as i64)
    });
    let is_this_boot = record.boot == boot();
    let until = match is_this_boot {
        true => touched,
        // Nothing of ours wrote since the machine started.
        false => (touched + TOUCH_LOST_MAX_NS).min(started()).max(touched),
    };
    until.min(now)
}

/// Joins the gaps that are closest to each other: it is better to set aside too much than too little.
fn limit(gaps: &mut Vec<Gap>) {
    while gaps.len() > GAPS_MAX {
        let between = |at: &usize| gaps[at + 1].from.saturating_sub(gaps[*at].to);
        let closest = (0..gaps.len() - 1).min_by_key(between).unwrap_or(0);
        let later = gaps.remove(closest + 1);
        gaps[closest].to = later.to;
    }
}

impl CustodyRecord {
    fn encode(&self) -> Vec<u8> {
        let mut content = self.boot.to_vec();
        content.extend(self.set.to_le_bytes());
        for Gap { from, to } in &self.gaps {
            content.extend(from.to_le_bytes());
            content.extend(to.to_le_bytes());
        }
        content
    }

    fn decode(content: &[u8]) -> Option<CustodyRecord> {
        let (boot, rest) = content.split_first_chunk::<BOOT_BYTES>()?;
        let (set, gaps) = rest.split_first_chunk::<8>()?;
        let (gaps, rest) = gaps.as_chunks::<8>();
        let (gaps, odd) = gaps.as_chunks::<2>();
        (rest.is_empty() && odd.is_empty()).then(|| CustodyRecord {
            boot: *boot,
            set: u64::from_le_bytes(*set),
            gaps: gaps
                .iter()
                .map(|[from, to]| Gap {
                    from: UnixNs::from_le_bytes(*from),
                    to: UnixNs::from_le_bytes(*to),
                })
                .collect(),
        })
    }
}

fn nanoseconds(seconds: i64, nanoseconds: i64) -> UnixNs {
    seconds
        .saturating_mul(1_000_000_000)
        .saturating_add(nanoseconds)
}

/// The clock of inodes is coarse: every change from now on has this time or a later one.
fn now() -> UnixNs {
    read_clock(ClockId::RealtimeCoarse)
}

/// Every change until now has an earlier time. Since Linux 6.13 an inode gets a finer one when somebody has looked at
/// it.
fn latest() -> UnixNs {
    read_clock(ClockId::Realtime)
}

fn read_clock(clock: ClockId) -> UnixNs {
    let now = clock_gettime(clock);
    nanoseconds(now.tv_sec, now.tv_nsec)
}

/// Every change until now has an earlier time, and every change after the return a later one. That takes a few
/// milliseconds, until the clock of inodes has gone on.
pub(crate) fn now_past() -> UnixNs {
    // Somebody may set the clock back meanwhile.
    const WAITS_MAX: u32 = 20;
    let at = latest();
    for _ in 0..WAITS_MAX {
        if now() > at {
            break;
        }
        thread::sleep(Duration::from_millis(1));
    }
    at
}

/// When the machine started.
fn started() -> UnixNs {
    let up = i64::try_from(crate::gate::boot_ns()).unwrap_or(UnixNs::MAX);
    now().saturating_sub(up)
}

fn boot() -> [u8; BOOT_BYTES] {
    let text = std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let mut boot = [0; BOOT_BYTES];
    let digits = text
        .iter()
        .filter_map(|digit| char::from(*digit).to_digit(16));
    for (index, digit) in digits.take(2 * BOOT_BYTES).enumerate() {
        boot[index / 2] = boot[index / 2] << 4 | digit as u8;
    }
    boot
}

#[cfg(test)]
mod tests;
