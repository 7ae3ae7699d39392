//! Fetches the writes that the kernel has gathered.
//!
//! The kernel passes them on when a file is closed, so only files that are still open have any. Each of them is synced, because
//! `syncfs` does not wait for a FUSE file system.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::fuse::Answer;
use super::program;
use crate::fs::Fs;

/// So many paths fit into any command line.
const PATHS_AT_ONCE_MAX: usize = 30;

/// Syncs the files that are open for writing in the mount over `directory`, if the kernel gathers writes there.
pub(crate) fn write_back(fs: &Fs<Answer>, directory: &Path, within: Duration) {
    if !fs.gathers_writes() {
        return;
    }
    let deadline = Instant::now() + within;
    let (paths, unknown) = fs.written_paths();
    if unknown > 0 {
        tracing::warn!(directory = %directory.display(), files = unknown, "could not sync files that are still open, because their names were not found: their last writes may be lost");
    }
    for paths in Vec::from_iter(paths).chunks(PATHS_AT_ONCE_MAX) {
        let paths = paths
            .iter()
            .map(|path| directory.join(OsStr::from_bytes(path)));
        let left = deadline.saturating_duration_since(Instant::now());
        if let Err(error) = program::run(Command::new("sync").args(paths), left) {
            tracing::warn!(directory = %directory.display(), %error, "could not sync files that are still open: their last writes may be lost");
            if Instant::now() >= deadline {
                return;
            }
        }
    }
}
