//! Finds the mounts that lead past the cover of a directory. Pure.
//!
//! A mount to which the cover has propagated is safe, as in a systemd service with `PrivateTmp`. So is a read-only one.

use std::path::{Path, PathBuf};

use super::{FileSystemPlace, Mount, Mounts};

/// A bind mount of the directory, or of a part of it, in our own namespace. `home` is the mount that has the directory. If that is
/// a bind mount itself, its source does not count.
pub(super) fn bind_mount(ours: &Mounts, home: u64, wanted: &FileSystemPlace) -> Option<PathBuf> {
    let home = ours.0.iter().find(|mount| mount.id == home)?;
    let (_, path) = ours.paths_to(wanted).find(|(mount, path)| {
        mount.root.starts_with(&wanted.path)
            && mount.root != home.root
            && ours.can_write(mount, path)
    })?;
    Some(path)
}

/// The path at which another namespace can write to the directory. A view of the whole machine, as a monitoring container has, does not
/// count: it shows no interest in the directory, and would block every module.
pub(super) fn volume(theirs: &Mounts, ours: &Mounts, wanted: &FileSystemPlace) -> Option<PathBuf> {
    let is_in_view_of_machine = |path: &Path| {
        let machine = ours.place(Path::new("/"), None);
        path.ancestors()
            .filter(|top| theirs.place(top, None) == machine)
            .filter_map(|top| Some(Path::new("/").join(path.strip_prefix(top).ok()?)))
            .any(|path| ours.paths_to(wanted).any(|(_, own)| own == path))
    };
    let (_, path) = theirs
        .paths_to(wanted)
        .find(|(mount, path)| theirs.can_write(mount, path) && !is_in_view_of_machine(path))?;
    Some(path)
}

impl Mounts {
    /// Each mount that has all or part of `wanted`, and the path of that. Other mounts may hide it.
    fn paths_to(&self, wanted: &FileSystemPlace) -> impl Iterator<Item = (&Mount, PathBuf)> {
        let is_deleted = |mount: &Mount| mount.root.to_string_lossy().ends_with("//deleted");
        self.0
            .iter()
            .filter(move |mount| mount.device == wanted.device && !is_deleted(mount))
            .filter_map(|mount| match mount.root.starts_with(&wanted.path) {
                true => Some((mount, mount.point.clone())),
                false => Some((
                    mount,
                    mount
                        .point
                        .join(wanted.path.strip_prefix(&mount.root).ok()?),
                )),
            })
    }

    /// True when `mount` is writable, and no other one hides it on the way to `path`.
    fn can_write(&self, mount: &Mount, path: &Path) -> bool {
        let parent = |of: &&Mount| {
            self.0
                .iter()
                .find(|it| it.id == of.parent && it.id != of.id)
        };
        let (mut path, mut child) = (path, mount.id);
        for on in std::iter::successors(Some(mount), parent).take(self.0.len()) {
            let mut others = self
                .0
                .iter()
                .filter(|it| it.parent == on.id && it.id != on.id && it.id != child);
            if others.any(|other| path.starts_with(&other.point)) {
                return false;
            }
            (path, child) = (&on.point, on.id);
        }
        mount.is_writable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `/srv` is a disk of its own, and `/srv/pg` is covered.
    const HOST: &str = "1 0 8:1 / / rw;2 1 8:2 / /srv rw;3 2 0:9 / /srv/pg ro";

    fn mounts(lines: &str) -> Mounts {
        let table = format!("{lines};").replace(';', " - ext4 disk rw\n");
        Mounts(mountinfo::parse(table.as_bytes()))
    }

    fn wanted() -> FileSystemPlace {
        mounts(HOST).place(Path::new("/srv/pg"), Some(2)).unwrap()
    }

    #[test]
    fn only_writable_volumes_without_the_cover_count() {
        let found = |lines: &str| volume(&mounts(lines), &mounts(HOST), &wanted());
        for (volumes, expected) in [
            ("6 5 8:2 /pg /db rw", Some("/db")),
            ("6 5 8:2 /pg /srv/pg rw", Some("/srv/pg")),
            ("6 5 8:2 /pg/base /db rw", Some("/db")),
            ("6 5 8:2 / /srv rw", Some("/srv/pg")),
            ("6 5 8:1 / /host rw;7 5 8:2 /pg /db rw", Some("/db")),
            ("6 5 8:2 /pg /db ro", None),
            ("6 5 8:2 /pg2 /db rw", None),
            ("6 5 8:2 /pg/old//deleted /db rw", None),
            ("6 5 8:2 /pg /db rw;7 6 0:9 / /db ro", None),
            ("6 5 8:2 /pg /a/db rw;7 5 0:8 / /a rw", None),
            ("6 5 8:1 / /host rw;7 6 8:2 / /host/srv rw", None),
        ] {
            let container = format!("5 4 0:50 / / rw;{volumes}");
            assert_eq!(found(&container), expected.map(PathBuf::from), "{volumes}");
        }
        assert_eq!(found(HOST), None, "PrivateTmp");
        assert_eq!(found("1 0 8:1 / / rw;2 1 8:2 / /srv rw"), None, "unshare");
    }

    #[test]
    fn a_bind_mount_counts_and_its_source_does_not() {
        for (more, home, expected) in [
            ("4 1 8:2 /pg/www /www rw", 2, Some("/www")),
            ("4 1 8:2 /pg /export rw", 2, Some("/export")),
            ("4 1 8:2 / /pool rw", 2, None),
            ("4 2 8:2 /pg/a /srv/pg/b rw", 2, None),
            ("4 1 8:2 /pg /source rw;5 1 8:2 /pg /db rw", 5, None),
        ] {
            let found = bind_mount(&mounts(&format!("{HOST};{more}")), home, &wanted());
            assert_eq!(found, expected.map(PathBuf::from), "{more}");
        }
    }
}
