//! The files that copies have replaced or removed (R24). Each transaction saves them in one directory, below their full paths.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::entry::{Content, Entry, used_bytes};
use super::host::Host;
use super::ledger::is_within;
use super::{Apply, CopyTask, Update, data, step, transfer};
use crate::accounts::Index;
use crate::error::{Context as _, Error, Result};
use crate::tree;

/// Relative to the root directory of the daemon.
const DIRECTORY: &str = "var/lib/sidekick/replaced";
/// Of the time at the start of a set's name.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";
const AGE_MAX: TimeDelta = TimeDelta::days(30);
/// The newest sets of a module are never too old, so that a wrong clock cannot remove them.
const SETS_MIN: usize = 10;
/// Of the sets that the source has superseded. Their directories take space too, and each copy reads them.
const ROUTINE_SETS_MAX: usize = 1000;
/// A listing names this many files of a set, and this many sets.
const FILES_LISTED_MAX: usize = 100;
const SETS_LISTED_MAX: usize = 200;

/// The `backup` of a transaction that begins at `time`.
pub fn directory_at(time: DateTime<Utc>) -> PathBuf {
    Path::new(DIRECTORY).join(time.format(TIME_FORMAT).to_string())
}

/// A directory named `TIME@MODULE`, or `TIME@MODULE@own` if it has versions that only this server had. Release 0.4 named it `TIME`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SavedSet(PathBuf);

impl SavedSet {
    pub(super) fn new(backup: &Path, module: &str, is_routine: bool) -> SavedSet {
        let suffix = if is_routine { "" } else { "@own" };
        SavedSet(backup.with_file_name(format!("{}@{module}{suffix}", tree::name(backup))))
    }

    /// A further set of the same transaction.
    pub(super) fn as_own(&self, number: u8) -> SavedSet {
        let module = self.part(1).unwrap_or_default();
        let time = self.part(0).unwrap_or_default();
        SavedSet(
            self.0
                .with_file_name(format!("{time}@{module}@own{number}")),
        )
    }

    fn part(&self, index: usize) -> Option<&str> {
        tree::name(&self.0).split('@').nth(index)
    }

    fn time(&self) -> Option<NaiveDateTime> {
        NaiveDateTime::parse_from_str(self.part(0)?, TIME_FORMAT).ok()
    }

    pub(super) fn directory(&self, root: &Path) -> PathBuf {
        root.join(&self.0)
    }

    /// Moves each of `objects` here, as the former version of its path. It can be repeated after an interruption.
    pub(super) fn add(&self, host: &impl Host, objects: &BTreeMap<&Path, PathBuf>) -> Result<()> {
        if objects.is_empty() {
            return Ok(());
        }
        let (top, accounts) = (
            self.directory(host.root()),
            host.accounts([].into())?.index(),
        );
        let place = |path: &Path| top.join(path.strip_prefix("/").unwrap_or(path));
        let parents = objects.keys().flat_map(|path| path.ancestors().skip(1));
        let parents = BTreeSet::from_iter(parents);
        for parent in &parents {
            let mut builder = fs::DirBuilder::new();
            host.change(|| builder.recursive(true).mode(0o700).create(place(parent)))
                .at("create", place(parent))?;
            // A restore needs these attributes only if the directory is missing by then. The top stays closed to other accounts.
            if parent.parent().is_some()
                && let Ok(Some(found)) = step::present(parent)
                && let Ok(entry) = Entry::with(Content::Directory, parent, &found, &accounts)
                && found.is_dir()
            {
                let _ = entry.set_attributes(&place(parent), &accounts);
            }
        }
        for (path, object) in objects {
            move_object(host, object, &place(path), &accounts).at("save", path)?;
        }
        for parent in parents {
            let synced = File::open(place(parent)).and_then(|directory| directory.sync_all());
            synced.at("sync", place(parent))?;
        }
        tree::sync_parent(&top)
    }

    /// Each file and symbolic link, by the path that it had.
    fn files(&self, root: &Path) -> Result<BTreeMap<PathBuf, fs::Metadata>> {
        let (top, mut files) = (self.directory(root), BTreeMap::new());
        let add = |path: &Path, metadata: &fs::Metadata| {
            if let Ok(relative) = path.strip_prefix(&top)
                && (metadata.is_file() || metadata.is_symlink())
            {
                files.insert(Path::new("/").join(relative), metadata.clone());
            }
            Ok(())
        };
        tree::walk(&top, |_| false, add)?;
        Ok(files)
    }

    fn bytes(&self, root: &Path) -> Result<u64> {
        Ok(self.files(root)?.values().map(used_bytes).sum())
    }
}

/// `from` is removed only with its stage, when the copy at `to` is durable.
fn move_object(host: &impl Host, from: &Path, to: &Path, accounts: &Index) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    let content = if metadata.is_dir() {
        if !to.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            host.change(|| fs::create_dir(to))?;
        }
        for child in fs::read_dir(from)? {
            let name = child?.file_name();
            move_object(host, &from.join(&name), &to.join(&name), accounts)?;
        }
        Content::Directory
    } else {
        match host.change(|| fs::rename(from, to)) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
            moved => return moved,
        }
        // An interrupted attempt may have left a part.
        tree::unless_missing(fs::remove_file(to))?;
        if metadata.is_symlink() {
            let target = fs::read_link(from)?;
            std::os::unix::fs::symlink(&target, to)?;
            Content::Link(target)
        } else if metadata.is_file() {
            let mut options = File::options();
            let copy = options.write(true).create_new(true).mode(0o600).open(to)?;
            copy.set_len(metadata.len())?;
            data::for_each_extent(&File::open(from)?, |extent| extent.write(&copy))?;
            copy.set_modified(metadata.modified()?)?;
            Content::File(String::new())
        } else {
            return Ok(());
        }
    };
    let entry = Entry::with(content, from, &metadata, accounts).map_err(io::Error::other)?;
    entry.set_attributes(to, accounts)?;
    match metadata.is_symlink() {
        true => Ok(()),
        false => File::open(to)?.sync_all(),
    }
}

/// Newest first.
fn all_sets(root: &Path) -> Vec<SavedSet> {
    let names = tree::children(&root.join(DIRECTORY));
    let sets = names.iter().rev();
    sets.map(|path| SavedSet(Path::new(DIRECTORY).join(tree::name(path))))
        .filter(|set| set.time().is_some())
        .collect()
}

/// Removes the sets of the same module that are too old, too large or too many when `newest` is added. The sets of release 0.4 stay.
pub(super) fn prune(host: &impl Host, newest: &SavedSet) -> Result<()> {
    let (root, Some(now)) = (host.root(), newest.time()) else {
        return Ok(());
    };
    let mut sets = all_sets(root);
    sets.retain(|set| set.part(1) == newest.part(1) && set.0 != newest.0);
    if sets.is_empty() {
        return Ok(());
    }
    let directory = root.join(DIRECTORY);
    let bytes_max = host.space(&directory).at("read", &directory)?.share_bytes();
    let routine_bytes = |set: &SavedSet| match set.part(2) {
        None => set.bytes(root),
        Some(_) => Ok(0),
    };
    let mut total_bytes = routine_bytes(newest)?;
    for (index, set) in sets.iter().enumerate() {
        total_bytes += routine_bytes(set)?;
        let is_old = index + 1 >= SETS_MIN && set.time().is_some_and(|time| now - time > AGE_MAX);
        let is_excess = total_bytes > bytes_max || index + 1 >= ROUTINE_SETS_MAX;
        if is_old || set.part(2).is_none() && is_excess {
            host.change(|| tree::unless_missing(fs::remove_dir_all(set.directory(root))))
                .at("remove", set.directory(root))?;
        }
    }
    Ok(())
}

/// The sets of `module`, of the logins, and of release 0.4, which did not record the module.
fn sets_of(root: &Path, module: &str) -> Vec<SavedSet> {
    let mut sets = all_sets(root);
    sets.retain(|set| {
        set.part(1)
            .is_none_or(|owner| [module, crate::logins::WORKSPACE].contains(&owner))
    });
    sets
}

/// One set of saved files.
#[derive(Serialize, Deserialize)]
pub struct Saved {
    /// The name of its directory.
    pub name: String,
    /// The first of its files.
    pub files: Vec<String>,
    /// The number of all.
    pub count: u64,
    /// The space that they take.
    pub bytes: u64,
}

/// Lists the newest saved sets of a module. Changes nothing.
#[derive(Serialize, Deserialize)]
pub struct ListSaved {
    /// The module.
    pub module: String,
    /// Only the files at or below these paths count; all if it is empty.
    pub paths: BTreeSet<PathBuf>,
}

impl CopyTask for ListSaved {
    fn run_on(self, host: &impl Host) -> Result<Vec<Saved>> {
        let mut listed = Vec::new();
        for set in sets_of(host.root(), &self.module) {
            let mut files = set.files(host.root())?;
            files.retain(|path, _| self.paths.is_empty() || is_within(path, &self.paths));
            if !files.is_empty() {
                let names = files.keys().take(FILES_LISTED_MAX);
                listed.push(Saved {
                    name: tree::name(&set.0).to_owned(),
                    files: names.map(|path| path.display().to_string()).collect(),
                    count: files.len() as u64,
                    bytes: files.values().map(used_bytes).sum(),
                });
            }
            if listed.len() == SETS_LISTED_MAX {
                break;
            }
        }
        Ok(listed)
    }
}

/// Puts saved files back, and saves those that they replace. Returns their paths. The next comparison sees them as edits of this server.
#[derive(Serialize, Deserialize)]
pub struct RestoreSaved {
    /// The module.
    pub module: String,
    /// The name of the set.
    pub name: String,
    /// As in [`ListSaved`].
    pub paths: BTreeSet<PathBuf>,
    /// As in [`Apply`].
    pub backup: PathBuf,
    /// Changes nothing.
    pub is_dry_run: bool,
}

impl RestoreSaved {
    fn update(&self, host: &impl Host, set: &SavedSet) -> Result<(Update, PathBuf)> {
        let top = set.directory(host.root());
        let top = top.canonicalize().at("resolve", &top)?;
        let place = |path: &Path| top.join(path.strip_prefix("/").unwrap_or(path));
        let (mut update, accounts) = (Update::default(), host.accounts([].into())?.index());
        let mut files = set.files(host.root())?;
        files.retain(|path, _| self.paths.is_empty() || is_within(path, &self.paths));
        for (path, metadata) in files {
            let saved = place(&path);
            let entry = if metadata.is_file() {
                let digest = tree::open(&saved, OFlags::NONBLOCK)
                    .and_then(|file| data::digest(&file))
                    .at("read", &saved)?;
                Entry::with(
                    Content::listed(&metadata, digest),
                    &saved,
                    &metadata,
                    &accounts,
                )?
            } else {
                Entry::read(&saved, &metadata, &accounts)?
            };
            for parent in path.ancestors().skip(1) {
                if parent.parent().is_some()
                    && !update.directories.contains_key(parent)
                    && !parent.is_dir()
                {
                    let found = place(parent).symlink_metadata().at("read", place(parent))?;
                    let entry = Entry::read(&place(parent), &found, &accounts)?;
                    update.set(parent, None, Some(&entry));
                }
            }
            update.set(&path, None, Some(&entry));
        }
        update.accept_later_changes();
        Ok((update, top))
    }
}

impl CopyTask for RestoreSaved {
    fn run_on(self, host: &impl Host) -> Result<Vec<PathBuf>> {
        let list = module::shell_words(&["skcli", "module", "saved", &self.module]);
        let sets = sets_of(host.root(), &self.module);
        let Some(set) = sets.iter().find(|set| tree::name(&set.0) == self.name) else {
            let why = format!("there is no saved set named {:?}", self.name);
            return Err(Error::new(why, list));
        };
        let (mut update, top) = self.update(host, set)?;
        let paths = Vec::from_iter(update.written.files.keys().cloned());
        if paths.is_empty() {
            return Err(Error::new(format!("{} has no such file", self.name), list));
        }
        if !self.is_dry_run {
            let is_of_logins = set.part(1) == Some(crate::logins::WORKSPACE);
            let _lock = is_of_logins.then(crate::logins::lock).transpose()?;
            let module = set.part(1).unwrap_or(&self.module).to_owned();
            transfer::stage_from(host, &module, &mut update, &top)?;
            let apply = Apply {
                module,
                update,
                backup: self.backup,
            };
            apply.run_on(host)?;
        }
        Ok(paths)
    }
}
