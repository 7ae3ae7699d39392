//! The directories that this process has mounted over.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::copy::mount_table;

static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Fails every request of every mount, before the process ends. Its end alone does not do that while one thread waits for a disk.
pub fn abort_all() {
    for directory in DIRECTORIES.lock().iter() {
        super::AbortHandle::open(mount_table::connection_of(directory)).abort();
    }
}

/// Keeps a directory in the list.
#[derive(Debug)]
pub(super) struct Served(PathBuf);

impl Served {
    pub(super) fn note(directory: &Path) -> Served {
        DIRECTORIES.lock().push(directory.to_owned());
        Served(directory.to_owned())
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let mut directories = DIRECTORIES.lock();
        if let Some(at) = directories.iter().position(|each| *each == self.0) {
            directories.swap_remove(at);
        }
    }
}
