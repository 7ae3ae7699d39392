//! Creates the state directory with the right permissions.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::Context as _;

use crate::paths::Paths;

/// Creates missing directories below the state directory.
pub(super) fn make_state_dirs(paths: &Paths) -> anyhow::Result<()> {
    // The scripts of a module may run as another user in their own directory, so that user may pass through, but not list.
    make_dir(&paths.state(), 0o711)?;
    make_dir(&paths.raft(), 0o700)?;
    make_dir(&paths.packages(), 0o700)?;
    make_dir(&paths.modules(), 0o711)
}

/// Makes a directory with exactly `mode`.
fn make_dir(dir: &Path, mode: u32) -> anyhow::Result<()> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(dir)
        .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(mode)));
    made.with_context(|| format!("create {}", dir.display()))
}
