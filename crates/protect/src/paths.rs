//! Which paths outside the replicated directories hold data that a failover would lose. Only their names can tell.

use std::path::{Component, Path, PathBuf};

/// Programs, settings and the kernel's file systems.
const SYSTEM: [&str; 9] = [
    "/bin", "/sbin", "/lib", "/lib64", "/usr", "/etc", "/dev", "/proc", "/sys",
];
/// Everything in a directory with one of these names is expendable.
const SCRATCH_DIRECTORIES: [&str; 10] = [
    ".cache", "cache", "caches", "lock", "locks", "log", "logs", "run", "temp", "tmp",
];

/// As in Linux.
const LINKS_MAX: usize = 40;

/// Whether `path` looks like data and lies outside `mirrored`.
pub fn is_data(path: &Path, mirrored: &[PathBuf]) -> bool {
    let is_system =
        SYSTEM.iter().any(|top| path.starts_with(top)) && !path.starts_with("/usr/local/var");
    if !path.is_absolute() || is_system || mirrored.iter().any(|top| path.starts_with(top)) {
        return false;
    }
    !is_expendable(&beyond(path, mirrored))
}

/// `path` without the parents of a replicated directory, which hold data whatever their names.
pub(crate) fn beyond(path: &Path, mirrored: &[PathBuf]) -> PathBuf {
    let shared = mirrored
        .iter()
        .map(|top| top.iter().zip(path).take_while(|(a, b)| a == b).count());
    path.iter().skip(shared.max().unwrap_or(0)).collect()
}

/// Whether the name of `path` marks it as a log, a cache or a temporary file. The plan, the watcher and the status all ask here.
pub(crate) fn is_expendable(path: &Path) -> bool {
    is_in_scratch_directory(path) || is_scratch_file(crate::tree::name(path))
}

/// The part of [`is_expendable`] that holds even where programs name their data like a cache.
pub(crate) fn is_in_scratch_directory(path: &Path) -> bool {
    let mut names = path.iter();
    names.any(|name| {
        SCRATCH_DIRECTORIES
            .iter()
            .any(|scratch| name.eq_ignore_ascii_case(scratch))
    })
}

/// Whether the loss of `path` matters to no application, so that it is not even reported. Such a path is expendable or a leftover.
pub fn is_transient(path: &Path) -> bool {
    let name = crate::tree::name(path);
    crate::coverage::is_volatile(path)
        || path.starts_with("/var/log")
        || path
            .ancestors()
            .any(|above| !above.ends_with(".git") && is_clutter(above))
        || name.starts_with('.')
            && ["_history", "hst", "hsts", ".rnd", ".viminfo"]
                .iter()
                .any(|suffix| name.ends_with(suffix))
}

/// Leftovers of editors, package managers and interpreters.
pub(crate) fn is_clutter(path: &Path) -> bool {
    let name = crate::tree::name(path);
    [crate::guard::FILE_NAME, "__pycache__", ".git"].contains(&name)
        || ["~", ".swp", ".rpmnew", ".rpmsave", ".pid", ".log"]
            .iter()
            .any(|suffix| name.ends_with(suffix))
        || [".dpkg-", ".ucf-", ".sidekick-"]
            .iter()
            .any(|mark| name.contains(mark))
}

/// A word elsewhere in a name proves nothing: `check-out-17.pdf` and `run.csv` are data.
fn is_scratch_file(name: &str) -> bool {
    const KINDS: [&str; 5] = ["cache", "lock", "log", "pid", "tmp"];
    const FURTHER_EXTENSIONS: [&str; 5] = ["err", "lck", "out", "sock", "temp"];
    let name = name.to_lowercase();
    // Rotation appends numbers and dates.
    let mut parts = name
        .split('.')
        .map(|part| part.trim_end_matches(|sign: char| !sign.is_alphabetic()));
    let stem = parts.next().and_then(|stem| stem.rsplit(['-', '_']).next());
    stem.is_some_and(|word| KINDS.contains(&word))
        || parts.any(|part| KINDS.contains(&part) || FURTHER_EXTENSIONS.contains(&part))
}

/// Whether `path` is where the distribution keeps its programs.
pub fn is_among_packages(path: &Path) -> bool {
    path.starts_with("/usr") && !path.starts_with("/usr/local")
}

/// A package gives its files the second of their build, whereas an edit sets the present time.
pub fn has_build_time(file: &std::fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    file.mtime() < file.ctime() && file.mtime_nsec() == 0
}

/// Whether a file system of this type keeps data on this server alone. Accessing another one may block.
pub fn is_local_disk(kind: &str) -> bool {
    [
        "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "overlay",
    ]
    .contains(&kind)
}

/// Whether `path` crosses only local disks.
pub fn is_on_local_disk(path: &Path, mounts: &[mountinfo::Mount]) -> bool {
    let mut crossed = mounts
        .iter()
        .filter(|it| path.starts_with(&it.point) && it.point != Path::new("/"));
    // An automounted disk lies on its trigger.
    let is_covered = |point: &Path| {
        mounts
            .iter()
            .any(|it| it.point == point && is_local_disk(&it.kind))
    };
    crossed.all(|it| is_local_disk(&it.kind) || it.kind == "autofs" && is_covered(&it.point))
}

/// Where a link in `directory` leads, without following further links.
pub fn resolve(directory: &Path, target: &Path) -> PathBuf {
    let mut path = directory.to_owned();
    for part in target.components() {
        match part {
            Component::ParentDir => _ = path.pop(),
            Component::CurDir => {}
            _ => path.push(part),
        }
    }
    path
}

/// Follows the symbolic links in the absolute `path`, but none in a replicated directory or on a file system that may block.
pub fn real_as_far_as_local(
    path: &Path,
    mirrored: &[String],
    mounts: &[mountinfo::Mount],
) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let mut parts = path.components();
        let (mut head, mut target) = (PathBuf::new(), None);
        while target.is_none()
            && let Some(part) = parts.next()
        {
            head = resolve(&head, part.as_ref());
            if is_on_local_disk(&head, mounts) && !mirrored.iter().any(|it| head.starts_with(it)) {
                target = std::fs::read_link(&head).ok();
            }
        }
        let Some(target) = target else {
            return head;
        };
        head.pop();
        path = head.join(target).join(parts.as_path());
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_followed_up_to_a_replicated_directory() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        std::fs::create_dir_all(top.join("srv/db")).unwrap();
        let absolute = top.join("near");
        for (link, target) in [
            ("near", Path::new("srv/../srv/db")),
            ("far", &absolute),
            ("srv/db/out", Path::new("/usr")),
            ("loop", Path::new("loop")),
        ] {
            std::os::unix::fs::symlink(target, top.join(link)).unwrap();
        }
        let mirrored = [top.join("srv/db").display().to_string()];
        for (path, expected) in [
            ("near", "srv/db"),
            ("far/out/a", "srv/db/out/a"),
            ("far/../missing", "srv/missing"),
            ("loop", "loop"),
        ] {
            let real = real_as_far_as_local(&top.join(path), &mirrored, &[]);
            assert_eq!(real, top.join(expected), "{path}");
        }
    }

    #[test]
    fn the_plan_and_the_watcher_agree_on_what_is_expendable() {
        let mut coverage = crate::coverage::Coverage::default();
        coverage.matching.follows = true;
        for (path, expected) in [
            ("/srv/shop/run.csv", false),
            ("/srv/shop/check-out-17.pdf", false),
            ("/srv/shop/log-cabin.jpg", false),
            ("/srv/shop/logs.db", false),
            ("/srv/shop/out/1.xml", false),
            ("/srv/test-run/results", false),
            ("/srv/blog/posts", false),
            ("/srv/shop/run/state", true),
            ("/srv/shop/Logs/today", true),
            ("/srv/shop/.cache/a", true),
            ("/srv/shop/error.log", true),
            ("/srv/shop/access_log.2027-01-03.txt", true),
            ("/srv/shop/a.LOG-20270103.gz", true),
            ("/srv/shop/nohup.out", true),
            ("/srv/shop/LOCK", true),
            ("/srv/shop/shop.pid", true),
        ] {
            let path = Path::new(path);
            let verdicts = [
                is_expendable(path),
                !is_data(path, &[]),
                coverage.of_write(path).is_none(),
            ];
            assert_eq!(verdicts, [expected; 3], "{path:?}");
        }
    }

    #[test]
    fn logs_caches_programs_and_replicated_files_are_not_data_outside() {
        let mirrored = ["/srv/db", "/var/cache/shop/a"].map(PathBuf::from);
        for (target, expected) in [
            ("/mnt/fast", true),
            ("../../db2/catalog.db", true),
            ("/var/lib/blog/posts", true),
            ("/var/cache/shop/b", true),
            ("../wal", false),
            ("/var/cache/shop/a/x", false),
            ("/var/log/syslog", false),
            ("/opt/shop/access_log.1", false),
            ("/home/shop/.cache/x", false),
            ("/tmp/sort", false),
            ("/usr/bin/python3", false),
        ] {
            let path = resolve(Path::new("/srv/db/data"), Path::new(target));
            assert_eq!(is_data(&path, &mirrored), expected, "{target}");
        }
    }
}
