//! Ends applications that have outlived their daemon. Their files answer nothing any more, but the kernel still shows them cached pages.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;

use super::{StartError, make_state_dirs};
use crate::paths::Paths;
use crate::shell::cgroup::{Cgroup, CgroupError};

/// Takes the lock of the state directory. A lock file that exists is not written, because the disk may be full or read-only.
pub(super) fn take_lock(paths: &Paths) -> anyhow::Result<File> {
    let path = paths.lock();
    let lock = match OpenOptions::new().read(true).write(true).open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            make_state_dirs(paths)?;
            File::create(&path)
        }
        Err(_) => File::open(&path),
        lock => lock,
    };
    let lock = lock.with_context(|| format!("open {}", path.display()))?;
    let exclusive = rustix::fs::FlockOperation::NonBlockingLockExclusive;
    if rustix::fs::flock(lock.as_fd(), exclusive).is_err() {
        return Err(StartError::Running(paths.state().display().to_string()).into());
    }
    Ok(lock)
}

/// Ends every process of the modules below `root`. To be called by the daemon that has the lock. If that fails, the daemon goes on: it tries
/// again before it reports its start.
pub(super) fn end_processes(root: &Path, deadline: Duration) {
    let killed = Cgroup::of_root(root).and_then(|cgroup| cgroup.kill_blocking(deadline));
    match killed.and(crate::modules::workload::kill_all(root, deadline)) {
        Ok(()) | Err(CgroupError::NoHierarchy) => {}
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(
                error,
                "could not stop the applications of an earlier daemon yet"
            );
        }
    }
}

/// Removes the filters and addresses of farms. It goes by the directories of the modules, because the log may not be applied yet.
pub(super) fn remove_filters(paths: &Paths) -> anyhow::Result<()> {
    for module in std::fs::read_dir(paths.modules())? {
        farm_filter::remove_leftovers(&module?.file_name().to_string_lossy(), &paths.run())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::daemon::Daemon;

    /// Goal: an application does not outlive a daemon that cannot start again. Method: the state directory cannot be written where the daemon
    /// writes first, as on a full disk.
    #[test]
    #[ignore = "needs root"]
    fn regression_a_daemon_that_cannot_start_ends_the_application() {
        needs::root();
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::new(root.path());
        make_state_dirs(&paths).unwrap();
        File::create(paths.lock()).unwrap();
        File::create(paths.safekit()).unwrap();
        let top = needs::made(Cgroup::of_root(root.path()), "cgroups");
        let cgroup = top.child("app").unwrap();
        let mut application = Command::new("sleep")
            .arg("60")
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let id = application.id().to_string();
        fs::write(cgroup.path().join("cgroup.procs"), id).unwrap();
        assert!(Daemon::new(paths, false, None, crate::services::ALL).is_err());
        let ended = application.try_wait().unwrap();
        if ended.is_none() {
            application.kill().unwrap();
            application.wait().unwrap();
        }
        assert!(ended.is_some(), "the application lives on");
    }
}
