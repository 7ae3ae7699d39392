//! Finds written files for which no event has a name.

use std::collections::VecDeque;
use std::fs::{self, Metadata};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mountinfo::Mount;
use protect::coverage::is_of_server;
use protect::paths::is_on_local_disk;
use protect::paths::is_transient;
use rustix::fs::OFlags;

use crate::disks::{open, regular_file};
use crate::table::WRITTEN_NAMES_MAX;

/// The entries that one search examines.
const ENTRIES_MAX: usize = 512;

/// Some files below `top` that have content and were modified after `since`. None if `top` is no directory.
pub(crate) fn below(top: PathBuf, since: SystemTime, mounts: &[Mount]) -> Vec<(PathBuf, Metadata)> {
    let (mut found, mut queue, mut left) = (Vec::new(), VecDeque::from([top]), ENTRIES_MAX);
    while found.len() < WRITTEN_NAMES_MAX
        && let Some(path) = queue.pop_front()
    {
        if let Some(file) = regular_file(&path, mounts) {
            let is_written = file.len() > 0 && file.modified().is_ok_and(|it| it >= since);
            found.extend(is_written.then_some((path, file)));
        } else if !is_transient(&path) && !is_of_server(&path) && is_on_local_disk(&path, mounts) {
            let entries = list(&path, left);
            left -= entries.len();
            queue.extend(entries);
        }
    }
    found
}

fn list(path: &Path, limit: usize) -> Vec<PathBuf> {
    let Ok(directory) = open(path, OFlags::PATH | OFlags::DIRECTORY) else {
        return Vec::new();
    };
    let entries = fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    let entries = entries.into_iter().flatten().map_while(Result::ok);
    Vec::from_iter(entries.take(limit).map(|it| path.join(it.file_name())))
}
