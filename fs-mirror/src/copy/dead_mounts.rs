//! Detects and detaches the mounts that a killed daemon has left.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use rustix::fs::statfs;
use rustix::io::Errno;

use super::{CopyConfig, Custody, OpenError, mount_table, opened};

/// How long a mounted file system may take to say that it is alive.
const ALIVE_WITHIN: Duration = Duration::from_secs(2);

/// Mounts of a daemon that was killed answer ENOTCONN for ever; several may lie on top of each other.
pub(super) fn detach_dead_mounts(config: &CopyConfig) -> Result<(), OpenError> {
    const DEAD_MOUNTS_MAX: usize = 16;
    let directory = &config.directory;
    for _ in 0..DEAD_MOUNTS_MAX {
        if !is_dead(directory)? {
            return Ok(());
        }
        // The path may be a symbolic link, which the slash makes the kernel follow.
        if mount_table::OwnCover::is_on(&directory.join("")) {
            return Err(OpenError::AlreadyMounted(directory.to_owned()));
        }
        note_dead_mount(config);
        mount_table::detach(directory)
            .map_err(OpenError::io("detach the dead mount on", directory))?;
        tracing::info!(directory = %directory.display(), "detached the mount of a daemon that is gone");
    }
    Ok(())
}

/// Records that a dead mount has protected the directory until now, and that any later change is an offline change.
pub(crate) fn note_dead_mount(config: &CopyConfig) {
    // After a failure the note stays, which forces a full resync.
    if Custody::end_last_use(&config.state_dir).is_ok() {
        opened::set_mounted(&opened::mounted_note(config), false);
    }
}

/// True when the mount there has lost its daemon. The kernel may answer a stat from its memory although the mount is
/// dead, but always asks the daemon for the statistics. A daemon that is alive and does not answer must not keep us
/// waiting.
pub(crate) fn is_dead(directory: &Path) -> Result<bool, OpenError> {
    let (told, answer) = mpsc::channel();
    let path = directory.to_owned();
    std::thread::spawn(move || told.send(statfs(path).map(drop)));
    match answer.recv_timeout(ALIVE_WITHIN) {
        Ok(outcome) => Ok(outcome == Err(Errno::NOTCONN)),
        Err(_) => Err(OpenError::AlreadyMounted(directory.to_owned())),
    }
}
