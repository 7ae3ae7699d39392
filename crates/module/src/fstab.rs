//! Disks that belong below a directory. Without its disk a directory looks empty, and must not be taken for a new one.

use std::path::{Path, PathBuf};

/// The mount point above `directory` that `/etc/fstab` names, if nothing is mounted there.
#[must_use]
pub fn missing_disk(directory: &Path) -> Option<PathBuf> {
    let table = std::fs::read("/etc/fstab").ok()?;
    let mounted = std::fs::read("/proc/self/mounts").ok()?;
    let (table, mounted) = (mount_points(&table), mount_points(&mounted));
    unmounted_above(directory, table, &mounted)
}

fn unmounted_above(directory: &Path, table: Vec<PathBuf>, mounted: &[PathBuf]) -> Option<PathBuf> {
    // The kernel lists a mount point without its symbolic links.
    let is_mounted = |point: &PathBuf| {
        mounted.contains(point) || point.canonicalize().is_ok_and(|it| mounted.contains(&it))
    };
    let mut points = table.into_iter();
    points.find(|it| it.parent().is_some() && directory.starts_with(it) && !is_mounted(it))
}

fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let text = String::from_utf8_lossy(table);
    let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1));
    points.map(|it| it.replace("\\040", " ").into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_of_fstab_above_the_directory_must_be_mounted() {
        let table = b"/dev/a / ext4\n# /dev/b /srv xfs\n/dev/c\t/my\\040data/ xfs nofail\n";
        let missing = |directory: &str, mounted: &[u8]| {
            let (table, mounted) = (mount_points(table), mount_points(mounted));
            unmounted_above(Path::new(directory), table, &mounted)
        };
        assert_eq!(missing("/my data/db", b""), Some(PathBuf::from("/my data")));
        assert_eq!(missing("/my data/db", b"/dev/c /my\\040data xfs"), None);
        assert_eq!(missing("/srv/db", b""), None);
    }
}
