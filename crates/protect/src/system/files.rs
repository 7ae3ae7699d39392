//! Decides where the files of a server go, and takes them there and back.
//!
//! The host keeps a working system, so most files are copied. The largest directories are renamed, because the stop must not last longer
//! with more data.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mountinfo::Mount;
use program::Program;
use rustix::fs::{MemfdFlags, OFlags, RenameFlags, memfd_create, renameat_with};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::FILES;
use super::units::is_share;
use crate::error::{Context as _, Error, Result};
use crate::flags::Flagged;
use crate::paths::is_local_disk;
use crate::tree;

/// The most that is copied although it could be renamed. It may all change before the stop, and is then copied again.
const COPIED_WEIGHT_MAX: u64 = 512 << 20;
/// Comparing a file takes about as long as copying this many bytes.
const FILE_WEIGHT: u64 = 16 << 10;
/// rsync compares each name with each of them.
const MOVES_MAX: usize = 2000;
const COPY_DEADLINE: Duration = Duration::from_secs(24 * 3600);

/// The container gets its own.
pub(super) const VOLATILE: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/tmp"];
/// The keys and the state of Sidekick.
const OF_SIDEKICK: [&str; 3] = [
    "/etc/sidekick",
    "/var/lib/sidekick",
    "/var/lib/sidekick-console",
];
/// Rules of rsync for the other files of Sidekick, wherever they are.
const PATTERNS_OF_SIDEKICK: [&str; 3] = [
    module::System::PARENT,
    crate::guard::FILE_NAME,
    "sidekick-system-*.service*",
];
/// These hold directories of both the host and its applications.
const SHARED: &str = "/home /opt /root /srv /usr /usr/local /var /var/cache /var/lib /var/spool";
/// The host needs what is in these, except in `/usr/local`.
const OF_HOST: &str = "/bin /boot /efi /etc /lib /lib32 /lib64 /sbin /snap /usr /var/cache/apt /var/cache/debconf /var/cache/dnf \
    /var/lib/apt /var/lib/dkms /var/lib/dnf /var/lib/dpkg /var/lib/rpm /var/lib/selinux /var/lib/snapd /var/lib/sss /var/lib/systemd \
    /var/log /var/tmp";
const OF_HOST_IN_LOCAL: [&str; 6] = ["bin", "etc", "lib", "lib64", "libexec", "sbin"];

/// What becomes of the mounted file systems.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Mounts {
    /// The mount points of those that get a replicated directory, beginning with `/`.
    pub(super) volumes: Vec<PathBuf>,
    /// Those of file systems that only the host writes to. Their files become part of the volume above.
    merged: Vec<PathBuf>,
    /// Those of all others.
    pub(super) skipped: Vec<PathBuf>,
    /// Those of the skipped ones that a container engine removes when it stops.
    passing: Vec<PathBuf>,
    /// Those of the skipped ones that have files: shares, and disks that cannot hold a mirror.
    pub(super) foreign: Vec<PathBuf>,
    /// The source and the mount point of each skipped one that shows a part of another, and whether it is writable.
    pub(super) binds: Vec<(PathBuf, PathBuf, bool)>,
}

impl Mounts {
    pub(super) fn of(table: &[Mount]) -> Mounts {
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

/// The files of one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Files {
    pub(super) module: String,
    /// As in [`Mounts`].
    pub(super) volumes: Vec<PathBuf>,
    /// These stay with the host alone.
    pub(super) left: Vec<PathBuf>,
    /// These are renamed.
    pub(super) moves: Vec<PathBuf>,
    #[serde(default)]
    pub(super) flagged: Vec<Flagged>,
}

/// A file or directory that is either renamed or copied as a whole.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    count: u64,
    is_movable: bool,
}

impl Entry {
    fn weight(&self) -> u64 {
        self.bytes + self.count * FILE_WEIGHT
    }
}

/// The paths that the processes of the host use, and will still use after the stop.
#[derive(Default)]
pub(super) struct Uses {
    /// A service may also need the files around the ones that it has open.
    pub(super) of_services: Vec<PathBuf>,
    pub(super) of_sessions: Vec<PathBuf>,
}

impl Files {
    /// `local` are paths that the operator leaves with the host. Also returns everything that the system gets, with its size.
    pub(super) fn measure(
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
            flagged: Vec::new(),
        };
        let skipped = files.skipped(mounts);
        let lasting = skipped.iter().filter(|path| !mounts.passing.contains(path));
        let fixed = Vec::from_iter(
            lasting
                .chain(&mounts.volumes)
                .chain(&mounts.merged)
                .chain(&uses.of_sessions),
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
                let is_used = uses.of_services.iter().any(|used| used.starts_with(&path));
                let is_movable = !is_hosts && !is_fixed && !is_used && path.to_str().is_some();
                let (mut bytes, mut count) = (0, 0);
                tree::walk(&path, is_skipped, |below, metadata| {
                    files.flagged.extend(Flagged::of(below, metadata));
                    (bytes, count) = (bytes + metadata.blocks() * 512, count + 1);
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

    fn skipped(&self, mounts: &Mounts) -> Vec<PathBuf> {
        let fixed = VOLATILE.iter().chain(&OF_SIDEKICK).map(PathBuf::from);
        fixed
            .chain(self.left.iter().chain(&mounts.skipped).cloned())
            .collect()
    }

    pub(super) fn directory(&self, volume: &Path) -> PathBuf {
        module::System::directory_on(volume, &self.module)
    }

    pub(super) fn volume_of(&self, path: &Path) -> &Path {
        let around = self.volumes.iter().rfind(|volume| path.starts_with(volume));
        around.map_or("/".as_ref(), PathBuf::as_path)
    }

    /// Where the system has the file that the host has at `path`.
    pub(super) fn inside(&self, path: &Path) -> PathBuf {
        let volume = self.volume_of(path);
        self.directory(volume)
            .join(FILES)
            .join(path.strip_prefix(volume).unwrap_or(path))
    }

    /// Makes the system's files equal to the host's, except those to be renamed. Once they are renamed, this would delete them.
    /// Returns the mounts that it has left out.
    pub(super) fn copy(&self) -> Result<Mounts> {
        let mounts = Mounts::of(&tree::mounts()?);
        let skipped = self.skipped(&mounts);
        for volume in &self.volumes {
            require_own(&self.directory(volume))?;
            let excluded = skipped.iter().chain(&self.volumes).chain(&self.moves);
            rsync(
                [volume, &self.inside(volume)],
                &rules(volume, excluded),
                &["--delete-excluded"],
            )?;
        }
        self.sync().map(|()| mounts)
    }

    /// Removes the copies of the files that were modified since `unix_s`. A later write through a mapping may not change their time again.
    pub(super) fn forget_modified_since(&self, unix_s: i64) -> Result<()> {
        self.volumes.iter().try_for_each(|volume| {
            tree::walk(
                &self.inside(volume),
                |_| false,
                |path, metadata| match metadata.is_file() && metadata.mtime() >= unix_s {
                    true => fs::remove_file(path).at("remove", path),
                    false => Ok(()),
                },
            )
        })
    }

    /// Takes the flags from the host's files that `obstruct` the `action`, for its duration.
    fn without_flags(
        &self,
        obstruct: impl Fn(&Path) -> bool,
        action: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let set = |is_set| {
            let mut obstacles = self.flagged.iter().filter(|file| obstruct(&file.path));
            obstacles.try_for_each(|file| file.set(&file.path, is_set))
        };
        set(false).and_then(|()| action()).and(set(true))
    }

    fn leads_to_move(&self, path: &Path) -> bool {
        self.moves.iter().any(|moved| moved.starts_with(path))
    }

    /// Gives the system's files the flags that they had on the host.
    pub(super) fn flag_inside(&self) -> Result<()> {
        let mut files = self.flagged.iter();
        files.try_for_each(|file| file.set(&self.inside(&file.path), true))
    }

    pub(super) fn move_in(&self) -> Result<()> {
        let move_one = |path: &PathBuf| match rename(path, &self.inside(path)) {
            // Its service has removed it at the stop.
            Err(Errno::NOENT) if !path.exists() => Ok(()),
            result => result.at("rename", path),
        };
        self.without_flags(
            |path| self.leads_to_move(path),
            || self.moves.iter().try_for_each(move_one),
        )?;
        self.sync()
    }

    /// The reverse of [`Files::move_in`] and [`Files::flag_inside`], also after a part of them.
    pub(super) fn move_out(&self) -> Result<()> {
        for volume in self.moves.iter().map(|path| self.volume_of(path)) {
            // Without its disk, nothing would seem to be left to do.
            fs::metadata(self.inside(volume)).at("find", self.inside(volume))?;
        }
        for file in &self.flagged {
            file.set(&self.inside(&file.path), false)?;
        }
        let move_one = |path: &PathBuf| {
            if self.inside(path).symlink_metadata().is_err() {
                return Ok(());
            }
            // A boot of the host may have created it again.
            if path.symlink_metadata().is_ok() && fs::remove_dir(path).is_err() {
                let aside = PathBuf::from(format!("{}.sidekick-saved", path.display()));
                rename(path, &aside).at("rename", path)?;
            }
            rename(&self.inside(path), path).at("rename", self.inside(path))
        };
        self.without_flags(
            |path| self.leads_to_move(path) || tree::is_below(path, &self.moves),
            || self.moves.iter().try_for_each(move_one),
        )?;
        self.sync()
    }

    /// Gives the host what the system has changed in the copied files. It keeps `own`, and whatever it has changed itself since `unix_s`.
    pub(super) fn copy_back(&self, unix_s: i64, own: &[&str]) -> Result<()> {
        let mounts = Mounts::of(&tree::mounts()?);
        let own = Vec::from_iter(own.iter().map(PathBuf::from));
        let skipped = [
            &self.skipped(&mounts)[..],
            &mounts.merged,
            &self.volumes,
            &self.moves,
            &own,
        ]
        .concat();
        for volume in &self.volumes {
            let is_skipped = |path: &Path| {
                path != volume
                    && (path.ends_with(module::System::PARENT)
                        || skipped.iter().any(|other| other == path))
            };
            let (mut changed, mut is_repeated) = (Vec::new(), false);
            tree::walk(volume, is_skipped, |path, metadata: &Metadata| {
                // Taking the flags from a file, as an earlier attempt has done, is no change of the host.
                let is_flagged = || self.flagged.iter().any(|file| file.path == path);
                let is_changed =
                    metadata.ctime() >= unix_s && (metadata.mtime() >= unix_s || !is_flagged());
                if !metadata.is_dir() && is_changed {
                    // An interrupted undo has left files with the times of the system, and perhaps without their content.
                    let theirs = self.inside(path).symlink_metadata();
                    match theirs.and_then(|theirs| theirs.modified()).ok()
                        == metadata.modified().ok()
                    {
                        true => is_repeated = true,
                        false => changed.push(path.to_owned()),
                    }
                }
                Ok(())
            })?;
            let copy = || {
                rsync(
                    [&self.inside(volume), volume],
                    &rules(volume, skipped.iter().chain(&changed)),
                    if is_repeated { &["--checksum"] } else { &[] },
                )
            };
            self.without_flags(|path| self.volume_of(path) == volume, copy)?;
        }
        self.sync()
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.volumes.iter().try_for_each(|volume| {
            let directory = File::open(volume).at("open", volume)?;
            rustix::fs::syncfs(directory).at("sync", volume)
        })
    }
}

/// The account of a service may own the top of a disk, and could redirect the copy by replacing the directories there.
fn require_own(directory: &Path) -> Result<()> {
    for path in directory.ancestors().take(2) {
        let metadata = tree::open(path, OFlags::DIRECTORY).and_then(|opened| opened.metadata());
        if metadata.at("open", path)?.uid() != rustix::process::geteuid().as_raw() {
            let command = module::shell_words(&["ls", "-ld", &path.to_string_lossy()]);
            return Err(Error::new(
                format!("{} does not belong to root", path.display()),
                command,
            ));
        }
    }
    Ok(())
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

/// Follows no symbolic link, because a user may own a directory on either path.
fn rename(from: &Path, to: &Path) -> rustix::io::Result<()> {
    let parent = |path| {
        let opened = tree::open(tree::parent(path), OFlags::PATH | OFlags::DIRECTORY);
        opened.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
    };
    renameat_with(
        parent(from)?,
        tree::name(from),
        parent(to)?,
        tree::name(to),
        RenameFlags::NOREPLACE,
    )
}

/// The input of rsync that leaves out those `paths` that are below `volume`.
fn rules<'a>(volume: &Path, paths: impl Iterator<Item = &'a PathBuf>) -> Vec<u8> {
    let mut rules = Vec::from_iter(
        PATTERNS_OF_SIDEKICK
            .iter()
            .flat_map(|pattern| pattern.bytes().chain([0])),
    );
    let below = paths.filter_map(|path| path.strip_prefix(volume).ok());
    for name in below
        .map(Path::as_os_str)
        .filter(|name| !name.is_empty())
        .map(OsStr::as_bytes)
    {
        // A backslash escapes only in a rule that has a wildcard.
        let has_wildcard = name.iter().any(|byte| b"*?[".contains(byte));
        rules.push(b'/');
        for byte in name {
            rules.extend((has_wildcard && b"*?[\\".contains(byte)).then_some(b'\\'));
            rules.push(*byte);
        }
        rules.push(0);
    }
    rules
}

fn rsync([from, to]: [&Path; 2], rules: &[u8], options: &[&str]) -> Result<()> {
    /// Files have vanished during the copy.
    const VANISHED: i32 = 24;
    let input = || {
        let mut file = File::from(memfd_create("rules", MemfdFlags::CLOEXEC)?);
        file.write_all(rules)?;
        file.rewind().map(|()| file)
    };
    let input = input().at("prepare the copy of", from)?;
    Program::new(
        "rsync",
        &[
            "-aHAXS",
            "--numeric-ids",
            "--delete",
            "--from0",
            "--exclude-from=-",
        ],
    )
    .args(options)
    .args([from.join(""), to.join("")])
    .with(|command| command.stdin(input))
    .within(COPY_DEADLINE)
    .expecting(&[0, VANISHED])
    .run()?;
    Ok(())
}

#[cfg(test)]
mod tests;
