//! Opening sled: its panics on damaged files are caught, and the files set aside.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::durability::DATA_FILE;
use crate::error::OpenError;

/// Page cache in bytes. The cluster state and the log's tail fit; a witness must stay below 30 MiB resident.
pub(crate) const CACHE_BYTES: u64 = 8 * 1024 * 1024;

/// How long to wait for a lock that is held: sled releases it a moment after the last handle is dropped, when its own
/// threads have ended, and a daemon that restarts at once may find its dying predecessor.
const LOCK_PATIENCE: Duration = Duration::from_secs(1);
/// How often the lock is tried. sled offers no way to wait for it.
const LOCK_RETRY: Duration = Duration::from_millis(10);

thread_local! {
    /// The store that this thread is opening, and the result of the quarantine after a panic.
    static OPENING: RefCell<Option<Opening>> = const { RefCell::new(None) };
}

struct Opening {
    directory: PathBuf,
    quarantined: Option<io::Result<PathBuf>>,
}

/// Opens the database in `directory`, which is the path of `config`; waits `LOCK_PATIENCE` for one that is just being closed.
pub(crate) fn open_database(
    directory: &Path,
    config: &sled::Config,
) -> Result<sled::Db, OpenError> {
    let deadline = Instant::now() + LOCK_PATIENCE;
    loop {
        match try_open_database(directory, config) {
            Err(OpenError::InUse(_)) if Instant::now() < deadline => std::thread::sleep(LOCK_RETRY),
            outcome => return outcome,
        }
    }
}

/// Waits, when it is dropped, until sled has released the lock of a database whose last handle is gone.
///
/// sled's threads may outlive that handle and still use the files. The wait ends after `LOCK_PATIENCE`, because the lock may
/// already belong to the next user of the store.
pub(crate) struct CloseBarrier {
    data: fs::File,
}

impl CloseBarrier {
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        let data = fs::File::open(directory.join(DATA_FILE))?;
        Ok(CloseBarrier { data })
    }
}

impl Drop for CloseBarrier {
    fn drop(&mut self) {
        let deadline = Instant::now() + LOCK_PATIENCE;
        while flock(&self.data, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
            && Instant::now() < deadline
        {
            std::thread::sleep(LOCK_RETRY);
        }
    }
}

/// Release builds abort on panic, so the panic hook does the quarantine: the next start finds no store and refuses to vote
/// with an empty one (rule R12). Where panics unwind, the panic becomes [`OpenError::Damaged`].
fn try_open_database(directory: &Path, config: &sled::Config) -> Result<sled::Db, OpenError> {
    let io_error = |source| OpenError::Io {
        directory: directory.to_owned(),
        source,
    };
    fs::create_dir_all(directory).map_err(io_error)?;
    remove_unfinished_snapshots(directory)?;
    quarantine_on_panic();
    OPENING.set(Some(Opening {
        directory: directory.to_owned(),
        quarantined: None,
    }));
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| config.open()));
    let quarantined = OPENING.take().and_then(|opening| opening.quarantined);
    match outcome {
        Ok(Ok(database)) => Ok(database),
        Ok(Err(sled::Error::Io(error))) if is_lock_conflict(&error) => {
            Err(OpenError::InUse(directory.to_owned()))
        }
        Ok(Err(sled::Error::Io(source))) => Err(io_error(source)),
        Ok(Err(
            sled::Error::Corruption { .. }
            | sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_),
        )) => Err(damaged(directory, quarantine(directory))),
        Err(_panic) => Err(damaged(
            directory,
            quarantined.unwrap_or_else(|| quarantine(directory)),
        )),
    }
}

/// Removes an unfinished snapshot, which a daemon leaves when it is killed or loses power while sled writes it. sled
/// would take the file for a finished snapshot, find it torn, and call the store damaged. Nothing is lost with it: a
/// snapshot only says where in the log the pages are, and sled reads the log anew from the last whole one.
///
/// A daemon that holds the lock of sled may be writing a snapshot right now, and may die before sled asks for the lock.
/// So the store counts as in use until this function has had the lock.
fn remove_unfinished_snapshots(directory: &Path) -> Result<(), OpenError> {
    let io_error = |source| OpenError::Io {
        directory: directory.to_owned(),
        source,
    };
    let data = match fs::File::open(directory.join(DATA_FILE)) {
        Ok(data) => data,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error(error)),
    };
    match flock(&data, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => remove_generated(directory).map_err(io_error),
        Err(Errno::WOULDBLOCK) => Err(OpenError::InUse(directory.to_owned())),
        Err(errno) => Err(io_error(errno.into())),
    }
}

fn remove_generated(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            tracing::info!(file = %name, "removed a snapshot that was not finished");
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// sled reports a held lock as its own error, with the system's words inside.
fn is_lock_conflict(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
        || error.to_string().contains("could not acquire lock")
}

fn damaged(directory: &Path, quarantined: io::Result<PathBuf>) -> OpenError {
    let directory = directory.to_owned();
    match quarantined {
        Ok(quarantined) => OpenError::Damaged {
            directory,
            quarantined,
        },
        Err(source) => OpenError::DamagedInPlace { directory, source },
    }
}

fn quarantine_on_panic() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |information| {
            OPENING.with_borrow_mut(|opening| {
                if let Some(opening) = opening {
                    opening
                        .quarantined
                        .get_or_insert_with(|| quarantine(&opening.directory));
                }
            });
            previous(information);
        }));
    });
}

/// Renames `directory` to the first free `<directory>.damaged-<n>`.
fn quarantine(directory: &Path) -> io::Result<PathBuf> {
    let mut number = 1_u32;
    loop {
        let mut name = directory.as_os_str().to_owned();
        name.push(format!(".damaged-{number}"));
        let target = PathBuf::from(name);
        if !target.try_exists()? {
            fs::rename(directory, &target)?;
            if let Some(parent) = target.parent() {
                fs::File::open(parent)?.sync_all()?;
            }
            return Ok(target);
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: who dies while it holds the lock leaves nothing that the next one takes for damage. Method: sled must not be asked before what is
    /// left was removed, so a held lock ends the attempt.
    #[test]
    fn regression_a_store_in_use_is_not_opened_with_what_is_left_in_it() {
        let directory = tempfile::tempdir().unwrap();
        let left = directory.path().join("snap.00000001.generating");
        fs::write(&left, "half").unwrap();
        let data = fs::File::create(directory.path().join(DATA_FILE)).unwrap();
        flock(&data, FlockOperation::NonBlockingLockExclusive).unwrap();
        let refused = remove_unfinished_snapshots(directory.path());
        assert!(matches!(refused, Err(OpenError::InUse(_))), "{refused:?}");
        drop(data);
        remove_unfinished_snapshots(directory.path()).unwrap();
        assert!(!left.exists());
    }
}
