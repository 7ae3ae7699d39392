//! When the lines of an output file were written.
//!
//! Scripts write to their files directly, so a line carries no time. Whenever another file begins, the daemon marks how long the others are
//! and when they last grew. The marks are an extended attribute; where that fails, all lines have the time of the last one.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use rustix::fs::{XattrFlags, getxattr, setxattr};

const ATTRIBUTE: &str = "user.sidekick.times";
/// The first marks and the newest ones stay.
const MARKS_MAX: usize = 64;
/// Two numbers of 64 bits as text.
const MARK_BYTES_MAX: usize = 42;

/// A length of the file, and when it was reached.
type Mark = (u64, SystemTime);

/// The times of the lines of one file.
#[derive(Debug)]
pub struct LineTimes {
    marks: Vec<Mark>,
    /// The time of the last line.
    pub last: SystemTime,
}

impl LineTimes {
    /// Reads the marks of a file.
    ///
    /// # Errors
    /// The file is gone.
    pub fn of(file: &Path) -> io::Result<LineTimes> {
        let (marks, changed) = (read(file), fs::metadata(file)?.modified()?);
        // The clock of files lags by up to a tick.
        let last = marks.last().map_or(changed, |(_, at)| changed.max(*at));
        Ok(LineTimes { marks, last })
    }

    /// The time by which the byte at `offset` was written.
    #[must_use]
    pub fn at(&self, offset: u64) -> SystemTime {
        let mark = self.marks.iter().find(|(length, _)| offset < *length);
        mark.map_or(self.last, |(_, at)| *at)
    }
}

/// Marks a file that is still empty.
pub(super) fn mark_begin(file: &Path) {
    write(file, &[(0, SystemTime::now())]);
}

/// Marks that the output of a script has `length` bytes, if it has grown.
pub(super) fn mark(file: &Path, length: u64) {
    if let Ok(LineTimes { mut marks, last }) = LineTimes::of(file)
        && marks.last().is_some_and(|(marked, _)| *marked < length)
    {
        if marks.len() >= MARKS_MAX {
            marks.remove(MARKS_MAX / 2);
        }
        marks.push((length, last));
        write(file, &marks);
    }
}

/// Forgets the marks behind `length`, where the file was cut.
pub(super) fn cut(file: &Path, length: u64) {
    let mut marks = read(file);
    marks.retain(|(marked, _)| *marked <= length);
    write(file, &marks);
}

fn read(file: &Path) -> Vec<Mark> {
    let mut bytes = [0_u8; MARKS_MAX * MARK_BYTES_MAX];
    let length = getxattr(file, ATTRIBUTE, &mut bytes[..]).unwrap_or(0);
    let mark = |line: &str| {
        let (length, ns) = line.split_once(' ')?;
        Some((
            length.parse().ok()?,
            UNIX_EPOCH + Duration::from_nanos(ns.parse().ok()?),
        ))
    };
    String::from_utf8_lossy(&bytes[..length])
        .lines()
        .filter_map(mark)
        .collect()
}

fn write(file: &Path, marks: &[Mark]) {
    let line = |(length, at): &Mark| {
        format!(
            "{length} {}\n",
            at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()
        )
    };
    let text: String = marks.iter().map(line).collect();
    if let Err(error) = setxattr(file, ATTRIBUTE, text.as_bytes(), XattrFlags::empty()) {
        tracing::debug!(%error, "the lines of {} share one time", file.display());
    }
}
