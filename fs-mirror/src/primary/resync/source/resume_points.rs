//! Decides when a resync records its progress, and collects what it has not done yet.

use std::time::{Duration, Instant};

use super::ResyncWork;
use crate::fs::shipping::Completion;
use crate::journal::Remainder;
use crate::primary::resync::core::Bytes;

/// A resume point follows each twentieth of the bytes, or twenty minimum intervals. Collecting it takes at most a twentieth of the time.
const SHARE: u32 = 20;
/// The marks of more objects would be coarsened when they are read, and could then cover more than those that they replace.
const OBJECTS_MAX: usize = 130_000;

/// The schedule. Pure.
#[derive(Default, Debug)]
pub(super) struct ResumePoints {
    last: Option<Instant>,
    bytes_done: u64,
    cost: Duration,
}

impl ResumePoints {
    fn is_due(&mut self, now: Instant, bytes: Bytes, interval_min: Duration) -> bool {
        let has_advanced = bytes.done - self.bytes_done > bytes.total / u64::from(SHARE);
        let interval = interval_min * if has_advanced { 1 } else { SHARE };
        now - *self.last.get_or_insert(now) >= interval.max(self.cost * SHARE)
    }
}

impl<C: Completion> ResyncWork<'_, C> {
    pub(super) fn begin_resume_point_if_due(&mut self) {
        let (now, bytes) = (Instant::now(), self.plan.bytes());
        let interval = self.source.copy.tuning().get().resume_point_interval;
        if !self.resume_points.is_due(now, bytes, interval)
            || self.held.len() > OBJECTS_MAX
            || !self.journaling.can_begin_resume_point()
        {
            return;
        }
        self.flush();
        self.journaling
            .begin_resume_point(self.snapshot.clone(), || self.remainder());
        self.resume_points = ResumePoints {
            last: Some(now),
            bytes_done: bytes.done,
            cost: now.elapsed(),
        };
    }

    /// The application keeps running. Any path that an object has had since the checkpoint began will do, because a later rename marks
    /// all of it under both names. `None` if an object cannot be described.
    fn remainder(&mut self) -> Option<Remainder> {
        let (fs, journal) = (&self.source.fs, &self.source.copy.journal);
        let unlisted = loop {
            self.take_found();
            let directories = self
                .held
                .iter()
                .filter(|(_, held)| held.inode.is_directory());
            if let Some(unlisted) = fs.unlisted(
                self.source.session,
                directories.map(|(file, held)| (*file, &*held.inode)),
            ) {
                break unlisted;
            }
        };
        let mut remainder = Remainder::default();
        for (directory, marked) in unlisted.into_iter().filter(|(it, _)| !it.is_gone()) {
            remainder.add_directory(&fs.checked_path(directory)?, &marked);
        }
        let equal_below = self.plan.equal_below();
        for (file, held) in self
            .held
            .iter()
            .filter(|(_, held)| !held.inode.is_directory())
        {
            let (stat, path) = (held.inode.stat().ok()?, fs.checked_path(&held.inode));
            if stat.st_nlink > 1 || (stat.st_nlink == 1 && path.is_none()) {
                journal.linked_files.lock().insert(stat.st_ino);
            }
            remainder.add_file(
                path,
                &held.marks,
                equal_below.get(file).copied().unwrap_or(0),
            );
        }
        remainder.add_marks(journal.linked_files.lock().marks()?);
        Some(remainder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resume_point_follows_progress_or_time_unless_it_is_expensive() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (done, cost, expected) in [(6, 0, 1), (4, 0, 20), (6, 2, 40)] {
            let mut points = ResumePoints {
                cost: second * cost,
                ..ResumePoints::default()
            };
            let bytes = Bytes {
                total: 100,
                done,
                sent: 0,
            };
            let first = (0..60).find(|at| points.is_due(start + second * *at, bytes, second));
            assert_eq!(first, Some(expected));
        }
    }
}
