//! Other file systems that are mounted inside the real directory. Each is replicated only as a directory of its own (`nesting.rs`).

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::lost_volumes::{Mounted, RecordedVolumes, VolumeError};
use super::{Copy, CopyConfig, mount_table, open_root};

/// A mount point inside a replicated directory that the module does not name.
#[derive(Debug, thiserror::Error)]
#[error(
    "the application cannot use {directory}/{point}, because another file system is mounted there: to replicate it, create that directory on both servers and add <replicated dir=\"{directory}/{point}\"/> to the module"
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
                .any(|path| directory.join(point).starts_with(path) && !directory.starts_with(path))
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

/// What is known about the file systems that are mounted on the running mirror.
#[derive(Clone, Debug, Default)]
pub(super) struct Volumes {
    /// About to become nested directories.
    added: Vec<PathBuf>,
    /// While the application starts: the mount points from before.
    before_start: Option<Vec<PathBuf>>,
    /// Mounted by the start of the application, which will do so again.
    of_scripts: BTreeSet<PathBuf>,
}

impl Copy {
    /// Makes the file systems that are mounted on the mirror at these paths outlast it, because they are about to become nested directories.
    pub fn keep_mounted(&self, points: Vec<PathBuf>) {
        self.volumes.lock().added = points;
    }

    /// Call it before and after the start of the application, to tell its mounts from those of an operator.
    pub fn set_starting(&self, is_starting: bool) {
        let present = Vec::from_iter(
            mount_table::mounts_on_mirror(&self.directory)
                .into_iter()
                .map(|it| it.0.point),
        );
        let mut volumes = self.volumes.lock();
        if let Some(before) = volumes.before_start.take() {
            volumes
                .of_scripts
                .extend(present.iter().filter(|it| !before.contains(it)).cloned());
        }
        if is_starting {
            volumes.of_scripts.retain(|it| present.contains(it));
        }
        volumes.before_start = is_starting.then_some(present);
    }

    /// Moves the operator's volumes to the real directory, where a boot would put them. They would otherwise vanish with the mirror, and the
    /// next start would serve the outdated files below them.
    pub(crate) fn preserve_volumes(&self) {
        self.set_starting(false);
        let Volumes {
            added, of_scripts, ..
        } = self.volumes.lock().clone();
        for (mount, path) in mount_table::mounts_on_mirror(&self.directory) {
            let is_persistent = is_persistent(&mount);
            let point = mount.point;
            if self
                .border
                .as_ref()
                .is_some_and(|it| it.allows_mount(&path))
                || !(is_persistent && !of_scripts.contains(&point)
                    || added.contains(&point)
                    || is_mounted_at_boot(&point))
            {
                continue;
            }
            let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
            let target = openat2(
                self.root(),
                &path,
                OFlags::PATH | OFlags::CLOEXEC,
                Mode::empty(),
                resolve,
            );
            if let Err(error) = target
                .map_err(Into::into)
                .and_then(|target| crate::mount::move_below(&point, target))
            {
                self.abandon_volumes();
                tracing::warn!(module = self.module, %error, "{} is unmounted with the mirror; mount it again before the module starts", point.display());
            }
        }
        // The status reports a failure.
        let _ = self.record_volumes();
        self.volumes.lock().added.clear();
    }

    /// Call it before the mirror is detached by force.
    pub(crate) fn abandon_volumes(&self) {
        self.volume_record.on_abort();
    }

    /// Records the operator's volumes on the mirror, and returns all recorded ones. Blocks.
    pub fn record_volumes(&self) -> Result<RecordedVolumes, VolumeError> {
        let is_named = |path: &Path| self.border.as_ref().is_some_and(|it| it.allows_mount(path));
        let RecordedVolumes { used, lost } = self
            .volume_record
            .update(|| self.manual_volumes(), is_named)?;
        let [used, lost] =
            [used, lost].map(|all| all.iter().map(|it| self.directory.join(it)).collect());
        Ok(RecordedVolumes { used, lost })
    }

    fn manual_volumes(&self) -> std::io::Result<Mounted> {
        let (table, known) = (mountinfo::read("self")?, self.volumes.lock().clone());
        let preserved = table
            .iter()
            .filter(|it| is_persistent(it))
            .filter_map(|it| it.point.strip_prefix(&self.directory).ok())
            .filter(|it| error_of(self.root(), it) == Some(Errno::XDEV))
            .map(Path::to_owned)
            .collect();
        let is_manual = |point| {
            !known.of_scripts.contains(&point)
                && known
                    .before_start
                    .as_ref()
                    .is_none_or(|it| it.contains(&point))
        };
        let ids = table.iter().map(|it| it.id).collect();
        // The mirror of a standby is read-only.
        let writable =
            BTreeSet::from_iter(table.iter().filter(|it| it.is_writable).map(|it| it.id));
        let volumes = mount_table::on_mirror_in(table, &self.directory)
            .into_iter()
            .filter(|(mount, _)| is_persistent(mount) && is_manual(mount.point.clone()))
            .filter(|(mount, _)| writable.contains(&mount.parent))
            .map(|(mount, path)| (path, mount.parent))
            .collect();
        Ok(Mounted {
            volumes,
            preserved,
            ids,
        })
    }

    /// The mount points of `table` in this directory, above or below the mirror, that the module does not name.
    pub fn unreplicated_mounts(&self, table: &[mountinfo::Mount]) -> Vec<PathBuf> {
        mount_table::foreign_points_below(table, &self.directory)
            .filter(|point| {
                !self
                    .border
                    .as_ref()
                    .is_some_and(|it| it.allows_mount(point))
            })
            .map(|point| self.directory.join(point))
            .collect()
    }

    /// The mount points that the module names as local, but at which the application sees the directory below.
    pub fn hidden_mounts(&self) -> Vec<PathBuf> {
        let border = self.border.as_ref();
        let points = border.and_then(|it| it.hidden_mounts.lock().upgrade());
        points.map(Arc::unwrap_or_clone).unwrap_or_default()
    }
}

/// True for a writable disk or share. A share is recognized by its source, as by `df --local`.
fn is_persistent(mount: &mountinfo::Mount) -> bool {
    let is_disk =
        mount.device.0 != 0 || ["btrfs", "zfs", "virtiofs", "9p"].contains(&mount.kind.as_str());
    let is_share = mount.source.contains(':') || mount.source.starts_with("//");
    mount.is_writable && (is_disk || is_share)
}

fn is_mounted_at_boot(point: &Path) -> bool {
    let table = std::fs::read_to_string("/etc/fstab").unwrap_or_default();
    table
        .lines()
        .any(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [source, path, _, options, ..] => {
                !source.starts_with('#')
                    && Path::new(&path.replace(r"\040", " ")) == point
                    && !options.split(',').any(|it| it == "noauto")
            }
            _ => false,
        })
}

/// `EXDEV` if `path` leads through a mount point.
fn error_of(root: impl AsFd, path: &Path) -> Option<Errno> {
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let (path, flags) = (Path::new(".").join(path), OFlags::PATH | OFlags::CLOEXEC);
    openat2(root, path, flags, Mode::empty(), resolve).err()
}

/// The outermost mount points in `root`, relative to its path `directory`.
pub(crate) fn find(root: &OwnedFd, directory: &Path) -> Vec<PathBuf> {
    let error_of = |path: &Path| error_of(root, path);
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
