//! Decides what becomes of each mounted file system.

use std::path::{Path, PathBuf};

use mountinfo::Mount;

use super::VOLATILE;
use crate::paths::is_local_disk;
use crate::system::units::is_share;
use crate::tree;

/// What becomes of the mounted file systems.
#[derive(Debug, Default, PartialEq)]
pub(in crate::system) struct Mounts {
    /// The mount points of those that get a replicated directory, beginning with `/`.
    pub(in crate::system) volumes: Vec<PathBuf>,
    /// Those of file systems that only the host writes to. Their files become part of the volume above.
    pub(super) merged: Vec<PathBuf>,
    /// Those of all others.
    pub(in crate::system) skipped: Vec<PathBuf>,
    /// Those of the skipped ones that a container engine removes when it stops.
    pub(super) passing: Vec<PathBuf>,
    /// Those of the skipped ones that have files: shares, and disks that cannot hold a mirror.
    pub(in crate::system) foreign: Vec<PathBuf>,
    /// The source and the mount point of each skipped one that shows a part of another, and whether it is writable.
    pub(in crate::system) binds: Vec<(PathBuf, PathBuf, bool)>,
}

impl Mounts {
    pub(in crate::system) fn of(table: &[Mount]) -> Mounts {
        let mut visible = Vec::from_iter(table.iter().filter(|mount| {
            let is_top = tree::mount_of(&mount.point, table).is_some_and(|top| top.id == mount.id);
            is_top
                && !is_on_itself(mount, table)
                && !VOLATILE.iter().any(|top| mount.point.starts_with(top))
        }));
        visible.sort_by_key(|mount| {
            (
                mount.root.components().count() > 1 && mount.point.parent().is_some(),
                &mount.point,
            )
        });
        let (mut mounts, mut taken) = (Mounts::default(), Vec::<&Mount>::new());
        for mount in visible {
            let point = mount.point.clone();
            let is_alias = taken.iter().any(|other| {
                other.device == mount.device
                    && (mount.root.starts_with(&other.root) || other.root.starts_with(&mount.root))
            });
            let is_disk = is_local_disk(&mount.kind)
                || mount.kind != "squashfs" && mount.source.starts_with("/dev/");
            let is_of_boot = point == Path::new("/usr")
                || ["/boot", "/efi"].iter().any(|top| point.starts_with(top));
            if point.parent().is_none() {
                mounts.volumes.push(point);
            } else if is_alias || !is_disk || mount.kind == "overlay" && !is_of_boot {
                let is_passing =
                    ["overlay", "nsfs"].contains(&mount.kind.as_str()) || mount.source == "shm";
                mounts.passing.extend(is_passing.then(|| point.clone()));
                mounts
                    .foreign
                    .extend(is_share(&mount.kind).then(|| point.clone()));
                let source = taken
                    .iter()
                    .filter(|other| other.device == mount.device)
                    .find_map(|other| {
                        Some(other.point.join(mount.root.strip_prefix(&other.root).ok()?))
                    });
                mounts
                    .binds
                    .extend(source.map(|source| (source, point.clone(), mount.is_writable)));
                mounts.skipped.push(point);
                continue;
            } else if is_of_boot || !mount.is_writable {
                mounts.merged.push(point);
            } else if is_local_disk(&mount.kind) {
                mounts.volumes.push(point);
            } else {
                mounts.foreign.push(point.clone());
                mounts.skipped.push(point);
            }
            taken.push(mount);
        }
        mounts.volumes.sort();
        mounts
    }
}

/// Whether `mount` shows the very directory that it covers, as a container engine's storage does.
fn is_on_itself(mount: &Mount, table: &[Mount]) -> bool {
    let outer = mount
        .point
        .parent()
        .and_then(|parent| tree::mount_of(parent, table));
    outer.is_some_and(|outer| {
        let inside = mount.point.strip_prefix(&outer.point);
        outer.device == mount.device
            && inside.is_ok_and(|inside| outer.root.join(inside) == mount.root)
    })
}
