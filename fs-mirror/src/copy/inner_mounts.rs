//! Other file systems that are mounted inside the real directory. They are never replicated.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::{CopyConfig, mount_table, open_root};

/// A mount point inside a replicated directory that the module does not name.
#[derive(Debug, thiserror::Error)]
#[error(
    "the application cannot use {directory}/{point}, because another file system is mounted there: to keep it on each server, install the module with <notreplicated path=\"{point}\"/> in this <replicated>; to replicate it, mount it outside, give it a <replicated> of its own, and leave a symbolic link"
)]
pub struct MountInside {
    directory: PathBuf,
    point: PathBuf,
}

impl MountInside {
    /// The first one in `directory` that lies in none of the absolute paths `named`. `None` also when the directory cannot be opened.
    pub fn unnamed(directory: &Path, named: &[String]) -> Option<MountInside> {
        let real = directory.canonicalize().ok()?;
        let is_named = |point: &Path| {
            named
                .iter()
                .any(|path| directory.join(point).starts_with(path))
        };
        let point = find(&open_root(&real).ok()?, &real)
            .into_iter()
            .find(|point| !is_named(point))?;
        Some(MountInside {
            directory: real,
            point,
        })
    }
}

/// The outermost mount points in `root`, relative to its path `directory`.
pub(crate) fn find(root: &OwnedFd, directory: &Path) -> Vec<PathBuf> {
    let error_of = |path: &Path| {
        let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        openat2(
            root,
            Path::new(".").join(path),
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            resolve,
        )
        .err()
    };
    let is_outermost = |point: &PathBuf| {
        error_of(point) == Some(Errno::XDEV) && point.parent().and_then(error_of).is_none()
    };
    mount_table::points_below(directory)
        .into_iter()
        .filter(is_outermost)
        .collect()
}

/// Logs each mount point that the module does not name. The module starts all the same, because its service may not need the path.
pub(super) fn warn(config: &CopyConfig, root: &OwnedFd, directory: &Path) {
    let rule = config.local_files.as_ref();
    for point in find(root, directory) {
        if !rule.is_some_and(|rule| rule.has_all_below(&point)) {
            let directory = directory.to_owned();
            let mount = MountInside { directory, point };
            tracing::warn!(module = config.module, "{mount}");
        }
    }
}
