//! The directories in which a transaction builds new files and keeps replaced ones. There is one on each file system that it changes,
//! so that every change of a visible path is one rename.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{AtFlags, Mode, OFlags};

use super::data::{self, Extent};
use super::entry::{Content, Entry};
use super::host::Host;
use crate::accounts::Index;
use crate::error::{Context as _, Result};
use crate::tree;

/// What a stage may hold for a path.
#[derive(Clone, Copy)]
pub(super) enum Slot {
    /// The new object, until it is in place.
    New,
    /// The object that it has replaced.
    Old,
    /// What was at the path when the transaction was rolled back.
    Undone,
}

/// An open directory that only this account can change.
pub(super) struct Stage(File);

/// A name for `name` in an open directory. It stays valid when somebody renames that directory or puts a link in its place.
pub(super) fn beneath(directory: &File, name: impl AsRef<Path>) -> PathBuf {
    Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name)
}

impl Stage {
    pub(super) fn create(path: &Path) -> io::Result<()> {
        let parent = tree::open(tree::parent(path), OFlags::DIRECTORY)?;
        rustix::fs::mkdirat(&parent, tree::name(path), Mode::RWXU)?;
        parent.sync_all()
    }

    pub(super) fn open(path: &Path) -> io::Result<Stage> {
        let directory = tree::open(path, OFlags::DIRECTORY)?;
        let metadata = directory.metadata()?;
        // The account of an application may own the parent.
        if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
            return Err(io::Error::other("another account has replaced it"));
        }
        Ok(Stage(directory))
    }

    /// Removes it with everything in it.
    pub(super) fn remove(path: &Path) -> io::Result<()> {
        let removed = tree::open(tree::parent(path), OFlags::DIRECTORY).and_then(|parent| {
            fs::remove_dir_all(beneath(&parent, tree::name(path)))?;
            parent.sync_all()
        });
        tree::unless_missing(removed).map(drop)
    }

    pub(super) fn slot(&self, path: &Path, slot: Slot) -> PathBuf {
        let digest = blake3::hash(path.as_os_str().as_encoded_bytes()).to_hex();
        beneath(&self.0, format!("{}.{}", &digest[..32], slot as u8))
    }

    pub(super) fn has(&self, path: &Path, slot: Slot) -> io::Result<bool> {
        Ok(tree::unless_missing(self.slot(path, slot).symlink_metadata())?.is_some())
    }

    pub(super) fn open_new_file(&self, path: &Path) -> io::Result<File> {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.slot(path, Slot::New))
    }

    /// Completes the new object of `path`. The data of listed content must be there already.
    pub(super) fn build(&self, path: &Path, entry: &Entry, accounts: &Index) -> io::Result<()> {
        let new = self.slot(path, Slot::New);
        let file = match &entry.content {
            Content::Link(target) => return self.build_link(path, target, entry, accounts),
            Content::Directory => {
                fs::create_dir(&new)?;
                File::open(&new)?
            }
            Content::File(_) => {
                let (file, bytes) = (self.open_new_file(path)?, entry.bytes());
                file.set_len(bytes.len() as u64)?;
                Extent { offset: 0, bytes }.write(&file)?;
                file
            }
            Content::Listed { bytes, digest, .. } => {
                let file = self.open_new_file(path)?;
                file.set_len(*bytes)?;
                if data::digest(&file)? != *digest {
                    return Err(io::Error::other("it has changed on the source meanwhile"));
                }
                file
            }
        };
        file.set_modified(entry.modified())?;
        entry.set_attributes(&new, accounts)
    }

    fn build_link(
        &self,
        path: &Path,
        target: &Path,
        entry: &Entry,
        accounts: &Index,
    ) -> io::Result<()> {
        let new = self.slot(path, Slot::New);
        std::os::unix::fs::symlink(target, &new)?;
        entry.set_attributes(&new, accounts)
    }

    /// Makes the new object of `path` a further name of `file`.
    pub(super) fn link(&self, path: &Path, file: &Path) -> io::Result<()> {
        let (cwd, new) = (rustix::fs::CWD, self.slot(path, Slot::New));
        Ok(rustix::fs::linkat(cwd, file, cwd, new, AtFlags::empty())?)
    }

    pub(super) fn directory(&self) -> &File {
        &self.0
    }
}

/// Finds the stage of each path.
pub(super) struct Places {
    home: PathBuf,
    name: String,
    mount_points: BTreeSet<PathBuf>,
    by_parent: BTreeMap<PathBuf, PathBuf>,
    opened: BTreeMap<PathBuf, Rc<Stage>>,
}

impl Places {
    /// The stage for the file system of `home` is in that directory, where no application sees it.
    pub(super) fn new(host: &impl Host, home: &Path, transaction: u64) -> Result<Places> {
        Ok(Places {
            home: home.to_owned(),
            name: format!(".sidekick-stage-{transaction:x}"),
            mount_points: host.mount_points()?.all,
            by_parent: BTreeMap::new(),
            opened: BTreeMap::new(),
        })
    }

    /// The highest directory from which a rename reaches `directory`, or what exists of it. Each subvolume of Btrfs has its own.
    fn top_of(&self, directory: &Path) -> PathBuf {
        let (mut top, mut device) = (Path::new("/"), None);
        for above in Vec::from_iter(directory.ancestors()).into_iter().rev() {
            let Some(metadata) = above.symlink_metadata().ok().filter(fs::Metadata::is_dir) else {
                break;
            };
            if device.replace(metadata.dev()) != Some(metadata.dev())
                || self.mount_points.contains(above)
            {
                top = above;
            }
        }
        top.to_owned()
    }

    pub(super) fn of(&mut self, path: &Path) -> PathBuf {
        let parent = tree::parent(path);
        if let Some(stage) = self.by_parent.get(parent) {
            return stage.clone();
        }
        let top = self.top_of(parent);
        let stage = match top == self.top_of(&self.home) {
            true => self.at_home(),
            false => top.join(&self.name),
        };
        self.by_parent.insert(parent.to_owned(), stage.clone());
        stage
    }

    pub(super) fn at_home(&self) -> PathBuf {
        self.home.join(&self.name)
    }

    pub(super) fn open(&mut self, stage: &Path) -> Result<Rc<Stage>> {
        if let Some(opened) = self.opened.get(stage) {
            return Ok(Rc::clone(opened));
        }
        let opened = Rc::new(Stage::open(stage).at("open", stage)?);
        self.opened.insert(stage.to_owned(), Rc::clone(&opened));
        Ok(opened)
    }

    pub(super) fn open_for(&mut self, path: &Path) -> Result<Rc<Stage>> {
        let stage = self.of(path);
        self.open(&stage)
    }
}
