//! Decides which files are copied, and which are renamed.
//!
//! The host keeps a working system, so most files are copied. The largest directories are renamed, because the stop must not last longer
//! with more data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::{Files, Mounts};
use crate::error::Result;
use crate::flags::Flagged;
use crate::tree;

/// The most that is copied although it could be renamed. It may all change before the stop, and is then copied again.
const COPIED_WEIGHT_MAX: u64 = 512 << 20;
/// Comparing a file takes about as long as copying this many bytes.
const FILE_WEIGHT: u64 = 16 << 10;
/// A single file of this size is not copied during the stop, if that can be avoided.
const LARGE_FILE_BYTES_MIN: u64 = 64 << 20;
/// The stop takes about 15 s more if it compares this many files.
const COMPARED_COUNT_MAX: u64 = 500_000;
/// rsync compares each name with each of them.
const MOVES_MAX: usize = 2000;
/// These hold directories of both the host and its applications.
const SHARED: &str = "/home /opt /root /srv /usr /usr/local /var /var/cache /var/lib /var/spool";
/// The host needs what is in these, except in `/usr/local`.
const OF_HOST: &str = "/bin /boot /efi /etc /lib /lib32 /lib64 /sbin /snap /usr /var/cache/apt /var/cache/debconf /var/cache/dnf \
    /var/lib/apt /var/lib/dkms /var/lib/dnf /var/lib/dpkg /var/lib/rpm /var/lib/selinux /var/lib/snapd /var/lib/sss /var/lib/systemd \
    /var/log /var/tmp";
pub(super) const LOGS: &str = "/var/log";
const JOURNAL: &str = "/var/log/journal";
const OF_HOST_IN_LOCAL: [&str; 6] = ["bin", "etc", "lib", "lib64", "libexec", "sbin"];

/// A file or directory that is either renamed or copied as a whole.
#[derive(Debug)]
pub(in crate::system) struct Entry {
    pub(in crate::system) path: PathBuf,
    pub(in crate::system) bytes: u64,
    count: u64,
    is_movable: bool,
}

impl Entry {
    fn weight(&self) -> u64 {
        self.bytes + self.count * FILE_WEIGHT
    }
}

/// The paths that the processes of the server use.
#[derive(Default)]
pub(in crate::system) struct Uses {
    /// Those of logins and of common services such as syslog, which continue on the host.
    pub(in crate::system) in_place: BTreeSet<PathBuf>,
    /// Those of the other services that continue there. These may also need the files around the ones that they have open.
    pub(in crate::system) with_surroundings: BTreeSet<PathBuf>,
    /// Those to which the services that continue there append.
    pub(in crate::system) logs: BTreeSet<PathBuf>,
    /// Those to which the services that move can write.
    pub(in crate::system) data: BTreeSet<PathBuf>,
}

impl Uses {
    /// Whether the host can do without this file, although it needs its directory.
    fn spares(&self, file: &Path) -> bool {
        let is_beside = |used: &PathBuf| {
            let directory = tree::parent(used);
            directory != Path::new(LOGS)
                && directory.starts_with(LOGS)
                && file.starts_with(directory)
        };
        let is_of_application = match file.starts_with(LOGS) {
            true => !file.starts_with(JOURNAL) && !self.with_surroundings.iter().any(is_beside),
            // A service may be writing to the host's database of packages.
            false => self.data.contains(file) && !is_of_host(file),
        };
        is_of_application && !self.in_place.contains(file) && !self.with_surroundings.contains(file)
    }
}

impl Files {
    /// `local` are paths that the operator leaves with the host. Also returns everything that the system gets, with its size.
    pub(in crate::system) fn measure(
        module: &str,
        local: &[PathBuf],
        mounts: &Mounts,
        uses: &Uses,
    ) -> Result<(Files, Vec<Entry>)> {
        let mut files = Files {
            module: module.to_owned(),
            volumes: mounts.volumes.clone(),
            left: [local, &backing_files()].concat(),
            moves: Vec::new(),
            logs: Vec::new(),
            flagged: Vec::new(),
        };
        let skipped = files.skipped(mounts);
        let lasting = skipped.iter().filter(|path| !mounts.passing.contains(path));
        let fixed = Vec::from_iter(
            lasting
                .chain(&mounts.volumes)
                .chain(&mounts.merged)
                .chain(&uses.in_place),
        );
        let is_skipped = |path: &Path| {
            path.ends_with(module::System::PARENT)
                || skipped
                    .iter()
                    .chain(&mounts.volumes)
                    .any(|other| other == path)
        };
        let (mut entries, mut open) = (Vec::new(), mounts.volumes.clone());
        open.retain(|volume| !tree::is_below(volume, local));
        files.volumes.clone_from(&open);
        while let Some(directory) = open.pop() {
            for path in tree::children(&directory)
                .into_iter()
                .filter(|path| !is_skipped(path))
            {
                let is_fixed = fixed.iter().any(|other| other.starts_with(&path));
                let is_hosts = is_of_host(&path) || tree::is_below(&path, &mounts.merged);
                if (is_shared(&path) || is_fixed && !is_hosts)
                    && let Ok(metadata) = path.symlink_metadata()
                    && metadata.is_dir()
                {
                    files.flagged.extend(Flagged::of(&path, &metadata));
                    open.push(path);
                    continue;
                }
                let is_used = uses
                    .with_surroundings
                    .iter()
                    .any(|used| used.starts_with(&path));
                let is_movable = !is_hosts && !is_fixed && !is_used && path.to_str().is_some();
                let (mut bytes, mut count) = (0, 0);
                tree::walk(&path, is_skipped, |below, metadata| {
                    files.flagged.extend(Flagged::of(below, metadata));
                    let size = metadata.blocks() * 512;
                    if !is_movable && metadata.is_file() && size >= LARGE_FILE_BYTES_MIN {
                        if uses.spares(below)
                            && metadata.nlink() == 1
                            && below.to_str().is_some()
                            && !tree::is_below(below, &mounts.merged)
                        {
                            entries.push(Entry {
                                path: below.to_owned(),
                                bytes: size,
                                count: 1,
                                is_movable: true,
                            });
                            return Ok(());
                        }
                        if uses.logs.contains(below) && !uses.data.contains(below) {
                            files.logs.push(below.to_owned());
                        }
                    }
                    (bytes, count) = (bytes + size, count + 1);
                    Ok(())
                })?;
                entries.push(Entry {
                    path,
                    bytes,
                    count,
                    is_movable,
                });
            }
        }
        // An undo could not change those of a read-only file system.
        let is_merged = |file: &Flagged| tree::is_below(&file.path, &mounts.merged);
        files.flagged.retain(|file| !is_merged(file));
        files.moves = choose_moves(&entries);
        Ok((files, entries))
    }

    /// Says so if the stop must compare very many of the files in `entries`, and where most of them are.
    pub(in crate::system) fn describe_long_stop(&self, entries: &[Entry]) -> Option<String> {
        let moves = BTreeSet::from_iter(&self.moves);
        let compared = entries.iter().filter(|entry| !moves.contains(&entry.path));
        let mut counts = BTreeMap::<&Path, u64>::new();
        for entry in compared {
            let directory = match entry.count {
                1 => tree::parent(&entry.path),
                _ => &entry.path,
            };
            *counts.entry(directory).or_default() += entry.count;
        }
        let total: u64 = counts.values().sum();
        let (directory, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        (total > COMPARED_COUNT_MAX).then(|| {
            format!(
                "the stop is longer, because it compares {total} files; {count} are in {}, which the host or a login uses",
                directory.display()
            )
        })
    }
}

fn is_shared(path: &Path) -> bool {
    SHARED.split(' ').any(|top| path == Path::new(top)) || path.parent() == Some("/home".as_ref())
}

fn is_of_host(path: &Path) -> bool {
    match path.strip_prefix("/usr/local") {
        Ok(rest) => OF_HOST_IN_LOCAL.iter().any(|top| rest.starts_with(top)),
        Err(_) => {
            OF_HOST.split(' ').any(|top| path.starts_with(top))
                || [".ssh", "lost+found"]
                    .iter()
                    .any(|name| path.ends_with(name))
        }
    }
}

/// The heaviest entries, until the rest is light enough.
fn choose_moves(entries: &[Entry]) -> Vec<PathBuf> {
    let mut movable = Vec::from_iter(entries.iter().filter(|entry| entry.is_movable));
    movable.sort_by_key(|entry| std::cmp::Reverse(entry.weight()));
    let mut rest: u64 = movable.iter().map(|entry| entry.weight()).sum();
    let heavy = movable.into_iter().take(MOVES_MAX).take_while(|entry| {
        let is_needed = rest > COPIED_WEIGHT_MAX;
        rest -= entry.weight();
        is_needed
    });
    heavy.map(|entry| entry.path.clone()).collect()
}

/// The files that the kernel uses for swapping, or as loop devices.
fn backing_files() -> Vec<PathBuf> {
    let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
    let swaps = swaps
        .lines()
        .skip(1)
        .filter_map(|line| line.split_whitespace().next());
    let devices = tree::children("/sys/block".as_ref());
    let images = devices
        .iter()
        .filter_map(|device| fs::read_to_string(device.join("loop/backing_file")).ok());
    swaps
        .map(|name| mountinfo::unescape(name.as_bytes()))
        .chain(images.map(|image| image.trim_end().into()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::files::tests::paths;

    #[test]
    fn the_heaviest_entries_are_renamed_until_the_rest_is_light() {
        let entry = |path: &str, mebibytes: u64, count, is_movable| Entry {
            path: path.into(),
            bytes: mebibytes << 20,
            count,
            is_movable,
        };
        let entries = [
            entry("/srv/small", 300, 1, true),
            entry("/usr/lib", 9000, 1, false),
            entry("/var/lib/db", 5000, 1, true),
            entry("/var/mail", 10, 100_000, true),
            entry("/opt/medium", 400, 1, true),
        ];
        assert_eq!(
            choose_moves(&entries),
            paths("/var/lib/db /var/mail /opt/medium")
        );
        assert_eq!(choose_moves(&entries[..2]), Vec::<PathBuf>::new());
    }

    #[test]
    fn the_host_keeps_its_programs_and_logins() {
        for path in paths("/usr/lib /usr/local/bin /var/lib/dpkg /home/ada/.ssh /var/log/journal") {
            assert!(is_of_host(&path), "{path:?}");
        }
        for path in paths("/usr/local/mysql /var/lib/dpkg-mirror /home/ada/.local /library") {
            assert!(!is_of_host(&path), "{path:?}");
        }
    }

    #[test]
    fn only_the_large_files_of_applications_leave_the_directories_of_the_host() {
        let uses = Uses {
            in_place: BTreeSet::from_iter(paths("/var/log/syslog")),
            with_surroundings: BTreeSet::from_iter(paths("/var/log/agent.log /var/log/db/log.2")),
            data: BTreeSet::from_iter(paths("/opt/agent/table /var/lib/rpm/rpmdb.sqlite")),
            ..Uses::default()
        };
        for path in paths("/var/log/shop.log /var/log/web/access.log /opt/agent/table") {
            assert!(uses.spares(&path), "{path:?}");
        }
        let kept = "/var/log/syslog /var/log/agent.log /var/log/db/log.1 /var/log/journal/a/b /var/lib/rpm/rpmdb.sqlite /opt/agent/rules";
        for path in paths(kept) {
            assert!(!uses.spares(&path), "{path:?}");
        }
    }

    #[test]
    fn the_plan_names_the_directory_that_prolongs_the_stop() {
        let entry = |path: &str, count| Entry {
            path: path.into(),
            bytes: 0,
            count,
            is_movable: false,
        };
        let files = Files {
            module: "shop".to_owned(),
            volumes: paths("/"),
            left: Vec::new(),
            moves: paths("/var/mail"),
            logs: Vec::new(),
            flagged: Vec::new(),
        };
        let entries = [
            entry("/var/mail", 900_000),
            entry("/usr/lib", 100_000),
            entry("/usr/share", 450_000),
        ];
        assert_eq!(files.describe_long_stop(&entries[..2]), None);
        let text = files.describe_long_stop(&entries).unwrap();
        assert!(
            text.contains("550000 files; 450000 are in /usr/share"),
            "{text}"
        );
    }
}
