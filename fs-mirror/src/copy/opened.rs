//! The notes that a copy was open since the machine started, and that it is mounted over.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

/// Notes it for the copy with this state directory. Like data that is in memory only, the note outlives the daemon, but not the machine's
/// next start.
pub(super) fn note(run_dir: &Path, state_dir: &Path) -> io::Result<()> {
    File::create(mark(run_dir, state_dir)).map(drop)
}

/// True also when the note cannot be looked up.
pub(super) fn is_noted(run_dir: &Path, state_dir: &Path) -> bool {
    mark(run_dir, state_dir).try_exists().unwrap_or(true)
}

fn mark(run_dir: &Path, state_dir: &Path) -> PathBuf {
    let name = xxh3_64(state_dir.as_os_str().as_encoded_bytes());
    run_dir.join(format!("opened-{name:016x}"))
}

/// This file exists while the directory is mounted over, also by a daemon that was killed. If it exists and the mount does not, somebody
/// else has uncovered the directory.
pub(super) fn mounted_note(config: &super::CopyConfig) -> PathBuf {
    mark(&config.run_dir, &config.state_dir).with_extension("mounted")
}

pub(super) fn set_mounted(note: &Path, is_mounted: bool) {
    let set = match is_mounted {
        true => File::create(note).map(drop),
        false => std::fs::remove_file(note),
    };
    if let Err(error) = set {
        tracing::debug!(%error, is_mounted, "could not change {}", note.display());
    }
}
