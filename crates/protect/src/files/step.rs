//! The change of one path within a transaction, and its reversal.
//!
//! The slots of the stage show how far a step has come, so a reversal can begin after a crash at any point, and can itself be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::Update;
use super::entry::{Content, Entry, stamp};
use super::host::Host;
use super::ledger::is_within;
use super::stage::{Places, Slot, Stage, beneath};
use crate::accounts::Index;
use crate::error::{Context as _, Error, Result};
use crate::tree;

#[derive(Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) path: PathBuf,
    pub(super) stage: PathBuf,
    pub(super) action: Action,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Action {
    /// Moves the new object into place.
    Place,
    /// Moves the object to the stage. A directory stays while it has local files.
    Remove,
    /// A directory stays, and gets other attributes.
    Alter { old: Entry, new: Entry },
}

/// An object, named through its open parent so that no symbolic link is followed.
struct Target {
    parent: File,
    name: PathBuf,
}

impl Target {
    /// `None` if the parent is missing, or is not a directory.
    fn open(path: &Path) -> io::Result<Option<Target>> {
        let parent = match tree::open(tree::parent(path), OFlags::DIRECTORY) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) => {
                None
            }
            parent => tree::unless_missing(parent)?,
        };
        Ok(parent.map(|parent| Target {
            name: beneath(&parent, path.file_name().unwrap_or_default()),
            parent,
        }))
    }

    fn metadata(&self) -> io::Result<Option<Metadata>> {
        tree::unless_missing(self.name.symlink_metadata())
    }
}

/// What is at `path` now. Nothing is, if a parent is a symbolic link.
pub(super) fn present(path: &Path) -> Result<Option<Metadata>> {
    Target::open(path)
        .and_then(|target| target.map_or(Ok(None), |target| target.metadata()))
        .at("read", path)
}

/// The changes of `update` with the directories that are missing, in the order in which they are made.
pub(super) fn ordered(update: &Update) -> Vec<(&PathBuf, Option<&Entry>)> {
    let mut changes = update.changes();
    for (path, entry) in &update.written.directories {
        if matches!(path.try_exists(), Ok(false)) {
            changes.entry(path).or_insert(Some(entry));
        }
    }
    let files = BTreeSet::from_iter(update.written.files.keys().cloned());
    let (placed, removed): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|(_, entry)| entry.is_some());
    // A link must lead to complete files, and clients may use the removed files until the links have changed.
    let (links, placed): (Vec<_>, Vec<_>) = placed
        .into_iter()
        .partition(|(_, entry)| entry.is_some_and(|new| matches!(new.content, Content::Link(_))));
    let (in_the_way, removed): (Vec<_>, Vec<_>) = removed
        .into_iter()
        .rev()
        .partition(|(path, _)| is_within(path, &files));
    [in_the_way, placed, links, removed].concat()
}

/// Refuses to replace a file that somebody has changed since the comparison.
pub(super) fn require_unchanged(expected: &BTreeMap<PathBuf, Option<u64>>) -> Result<()> {
    for (path, expected) in expected {
        let file = present(path)?.filter(|found| found.is_file() || found.is_symlink());
        if file.as_ref().map(stamp) != *expected {
            let why = format!("{} has changed during the copy", path.display());
            return Err(Error::new(why, ""));
        }
    }
    Ok(())
}

impl Step {
    /// Builds the new object, unless it is a further hard link.
    pub(super) fn prepare(
        host: &impl Host,
        (path, entry): (&PathBuf, Option<&Entry>),
        places: &mut Places,
        accounts: &Index,
    ) -> Result<Step> {
        let action = match (entry, present(path)?) {
            (None, _) => Action::Remove,
            (Some(new), Some(found)) if new.is_directory() && found.is_dir() => Action::Alter {
                old: Entry::read(path, &found, accounts)?,
                new: new.clone(),
            },
            (Some(new), _) if new.link_of.is_some() => Action::Place,
            (Some(new), found) => {
                let mut new = new.clone();
                if new.xattrs.is_none() && found.is_some_and(|found| found.is_file()) {
                    let kept = super::xattrs::Xattrs::read(path, accounts).at("read", path)?;
                    new.xattrs = matches!(new.content, Content::File(_)).then_some(kept);
                }
                // Otherwise it would inherit the label of the stage.
                new.label = new
                    .label
                    .or_else(|| path.ancestors().find_map(crate::selinux::label_of));
                let stage = places.open_for(path)?;
                host.change(|| stage.build(path, &new, accounts))
                    .at("write", path)?;
                Action::Place
            }
        };
        Ok(Step {
            path: path.clone(),
            stage: places.of(path),
            action,
        })
    }

    /// Makes the new object a further name of `first`, which is either new too or already in place.
    pub(super) fn link(&self, host: &impl Host, first: &Path, places: &mut Places) -> Result<()> {
        let stage = places.open(&self.stage)?;
        let linked = host.change(|| {
            if stage.has(first, Slot::New)? {
                return stage.link(&self.path, &stage.slot(first, Slot::New));
            }
            let target = Target::open(first)?.ok_or(io::ErrorKind::NotFound)?;
            stage.link(&self.path, &target.name)
        });
        linked.at(&format!("link {} to", self.path.display()), first)
    }

    pub(super) fn perform(
        &self,
        host: &impl Host,
        stage: &Stage,
        accounts: &Index,
    ) -> io::Result<()> {
        let [new, old] = [Slot::New, Slot::Old].map(|slot| stage.slot(&self.path, slot));
        let target = match (Target::open(&self.path)?, &self.action) {
            (_, Action::Alter { new, .. }) => return self.alter(host, new, accounts),
            (Some(target), _) => target,
            (None, Action::Remove) => return Ok(()),
            (None, Action::Place) => return Err(io::Error::other("its parent is not a directory")),
        };
        let is_placed = matches!(self.action, Action::Place);
        match target.metadata()? {
            None => {}
            Some(found) if found.is_dir() => {
                let is_empty = fs::read_dir(&target.name)?.next().is_none();
                let moved = match is_empty {
                    true => host.change(|| fs::rename(&target.name, &old)),
                    false => Err(io::ErrorKind::DirectoryNotEmpty.into()),
                };
                match moved.as_ref().map_err(io::Error::kind) {
                    Err(io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy)
                        if !is_placed => {}
                    _ => moved?,
                }
            }
            // The application must never find the file missing.
            Some(_) if is_placed && !new.symlink_metadata()?.is_dir() => {
                host.change(|| fs::hard_link(&target.name, &old))?;
            }
            Some(_) => host.change(|| fs::rename(&target.name, &old))?,
        }
        if is_placed {
            host.change(|| fs::rename(&new, &target.name))?;
        }
        Ok(())
    }

    fn alter(&self, host: &impl Host, entry: &Entry, accounts: &Index) -> io::Result<()> {
        let directory = tree::open(&self.path, OFlags::DIRECTORY)?;
        host.change(|| entry.set_attributes(&beneath(&directory, "."), accounts))
    }

    /// Destroys nothing, because somebody may have changed the path between a crash and this call.
    pub(super) fn reverse(
        &self,
        host: &impl Host,
        stage: &Stage,
        accounts: &Index,
    ) -> io::Result<()> {
        let (path, target) = (&self.path, Target::open(&self.path)?);
        let find = || target.as_ref().map_or(Ok(None), Target::metadata);
        match &self.action {
            Action::Alter { old, .. } => {
                let Some(found) = find()?.filter(Metadata::is_dir) else {
                    return Ok(());
                };
                let now = Entry::read(path, &found, accounts).map_err(io::Error::other)?;
                // The step may have failed because the directory is read-only.
                return match now.version() == old.version() {
                    true => Ok(()),
                    false => self.alter(host, old, accounts),
                };
            }
            Action::Place if !stage.has(path, Slot::New)? && !stage.has(path, Slot::Undone)? => {
                match target.as_ref().filter(|_| matches!(find(), Ok(Some(_)))) {
                    Some(target) => {
                        host.change(|| fs::rename(&target.name, stage.slot(path, Slot::Undone)))?;
                    }
                    None => _ = host.change(|| stage.open_new_file(path))?,
                }
            }
            Action::Place | Action::Remove => {}
        }
        if let Some(target) = &target
            && stage.has(path, Slot::Old)?
            && find()?.is_none()
        {
            host.change(|| fs::rename(stage.slot(path, Slot::Old), &target.name))?;
        }
        Ok(())
    }

    /// Makes the step or its reversal durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        let Some(target) = Target::open(&self.path)? else {
            return Ok(());
        };
        if matches!(self.action, Action::Alter { .. })
            && target.metadata()?.is_some_and(|found| found.is_dir())
        {
            tree::open(&self.path, OFlags::DIRECTORY)?.sync_all()?;
        }
        target.parent.sync_all()
    }
}
