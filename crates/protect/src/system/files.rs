//! Takes the files of a server into its system, and back.

mod mounts;
mod rsync;
mod selection;

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, RenameFlags, renameat_with};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

pub(super) use self::mounts::Mounts;
use self::rsync::{rsync, rules};
use self::selection::LOGS;
pub(super) use self::selection::{Entry, Uses};
use super::FILES;
use crate::error::{Context as _, Error, Result};
use crate::flags::Flagged;
use crate::tree;

/// The container gets its own.
pub(super) const VOLATILE: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/tmp"];
/// The keys and the state of Sidekick.
const OF_SIDEKICK: [&str; 3] = [
    "/etc/sidekick",
    "/var/lib/sidekick",
    "/var/lib/sidekick-console",
];
/// Ends the name of what an undo has found in the place of a renamed file.
const SAVED: &str = "sidekick-saved";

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
    /// Large files to which the host keeps appending. The stop copies only their ends.
    #[serde(skip)]
    pub(super) logs: Vec<PathBuf>,
    #[serde(default)]
    pub(super) flagged: Vec<Flagged>,
}

impl Files {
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
    pub(super) fn copy(&self) -> Result<()> {
        self.copy_except(&[]).map(drop)
    }

    /// Brings the copy that [`Files::copy`] has made up to date. Returns the mounts that it has left out.
    pub(super) fn copy_again(&self) -> Result<Mounts> {
        // A log that was rotated meanwhile is copied like any file.
        let is_complete = |log: &&PathBuf| append_rest(log, &self.inside(log)).unwrap_or(false);
        self.copy_except(&Vec::from_iter(
            self.logs.iter().filter(is_complete).cloned(),
        ))
    }

    /// Leaves the copies of the files `complete` as they are.
    fn copy_except(&self, complete: &[PathBuf]) -> Result<Mounts> {
        let mounts = Mounts::of(&tree::mounts()?);
        let skipped = self.skipped(&mounts);
        for volume in &self.volumes {
            require_own(&self.directory(volume))?;
            let excluded = skipped.iter().chain(&self.volumes).chain(&self.moves);
            rsync(
                [volume, &self.inside(volume)],
                &rules(volume, excluded, complete),
                &["--delete-excluded"],
            )?;
        }
        self.sync().map(|()| mounts)
    }

    /// Removes the copies of the files that were modified since `unix_s`. A later write through a mapping may not change their time again.
    pub(super) fn forget_modified_since(&self, unix_s: i64) -> Result<()> {
        let logs = Vec::from_iter(self.logs.iter().map(|log| self.inside(log)));
        self.volumes.iter().try_for_each(|volume| {
            tree::walk(
                &self.inside(volume),
                |path| logs.iter().any(|log| log == path),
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
            Ok(()) if path.starts_with(LOGS) => {
                leave_empty(path, &self.inside(path)).at("create", path)
            }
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
            let remove_empty = |found: Metadata| match found.is_file() && found.len() == 0 {
                true => fs::remove_file(path),
                false => fs::remove_dir(path),
            };
            if path
                .symlink_metadata()
                .is_ok_and(|found| remove_empty(found).is_err())
            {
                let mut aside = path.with_added_extension(SAVED);
                // An earlier undo may have taken that name.
                while aside.symlink_metadata().is_ok() {
                    aside.add_extension(SAVED);
                }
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
                    &rules(volume, skipped.iter().chain(&changed), &[]),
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

/// Extends `copy` to the present end of `log`. Returns `false` unless `log` still has the last bytes of `copy` at their place.
fn append_rest(log: &Path, copy: &Path) -> io::Result<bool> {
    const COMPARED_BYTES: i64 = 64 << 10;
    let mut source = tree::open(log, OFlags::NONBLOCK)?;
    let mut target = tree::open(copy, OFlags::RDWR | OFlags::NONBLOCK)?;
    source.seek(SeekFrom::Start(
        target.seek(SeekFrom::End(-COMPARED_BYTES))?,
    ))?;
    let [mut theirs, mut ours] = [(); 2].map(|()| vec![0; COMPARED_BYTES as usize]);
    source.read_exact(&mut theirs)?;
    target.read_exact(&mut ours)?;
    if theirs == ours {
        let modified = source.metadata()?.modified()?;
        io::copy(&mut source, &mut target)?;
        // An undo would otherwise replace the host's file, which is open.
        target.set_modified(modified)?;
    }
    Ok(theirs == ours)
}

/// Creates an empty file at `path` with the owner and the mode of `model`. A service such as fail2ban does not start without its logs.
fn leave_empty(path: &Path, model: &Path) -> io::Result<()> {
    let model = model.symlink_metadata()?;
    match tree::open(path, OFlags::CREATE | OFlags::EXCL) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        file => {
            let file = file?;
            std::os::unix::fs::fchown(&file, Some(model.uid()), Some(model.gid()))?;
            file.set_permissions(model.permissions())
        }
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

#[cfg(test)]
mod tests;
