//! Finds the directories in which an application keeps its data.

mod farm;
mod idle;
mod likely;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use module::{Matching, shell_words};
use mountinfo::Mount;

use super::settings::Hints;
use super::{Subject, is_shared};
use crate::accounts::{Accounts, Kind};
use crate::application::Application;
use crate::coverage::{self, Coverage, is_volatile};
use crate::error::{Context as _, Error, Result};
use crate::standby::SPARE_BYTES;
use crate::{databases, paths, tree};

const EXPENDABLE: &str = "log, cache or temporary file, by its name";

struct Search<'a> {
    subject: &'a Subject<'a>,
    found: &'a mut Application,
    mounts: Vec<Mount>,
    /// The paths of `--local`.
    excluded: Vec<PathBuf>,
    /// The directories of databases that sync their commits.
    synced: BTreeSet<PathBuf>,
}

pub(super) fn find(
    root: &Path,
    subject: &Subject<'_>,
    hints: &Hints,
    connected: &[super::left_behind::Service],
    found: &mut Application,
) -> Result<()> {
    let request = subject.request;
    let mut search = Search::start(subject, found)?;
    let mut homes = None;
    if request.is_farm {
        search.find_content(hints)?;
    } else if !request.has_no_data {
        search.add_declared();
        let mut refusals = search.add_written();
        search.add_likely(hints);
        search.add_observed();
        search.add_owned_files();
        // The home of its account is replicated, whether or not it has a file open there now.
        refusals.retain(|file, _| !tree::is_below(file, search.found.replicated.keys()));
        if let Some((_, refusal)) = refusals.pop_first() {
            return Err(refusal);
        }
        homes = search.note_homes(root)?;
        search.measure_all()?;
        search.note_full_disks();
    }
    let Search {
        excluded, synced, ..
    } = search;
    if found.replicated.is_empty()
        && !request.has_no_data
        && !request.is_farm
        && !request.is_addition
    {
        let mut addable = connected
            .iter()
            .filter_map(|service| Some((service, service.argument()?)));
        if let Some((service, argument)) = addable.next() {
            return Err(Error::new(
                format!("no data directory was found; {}", service.sentence()),
                format!(
                    "repeat the command with {argument}, or with --no-data if the application keeps none"
                ),
            ));
        }
        let logs = found
            .local
            .keys()
            .find(|it| it.starts_with("/var/log") && it.is_dir());
        let logs = logs.map(|it| {
            format!(
                "{} if it keeps records there, with another directory",
                shell_words(&["--dir", &it.display().to_string()])
            )
        });
        let options = homes
            .or(logs)
            .unwrap_or_else(|| "--dir DIRECTORY".to_owned());
        return Err(Error::new(
            "no data directory was found",
            format!(
                "repeat the command with {options}, or with --no-data if the application keeps none"
            ),
        ));
    }
    // `ALTER SYSTEM` stores its settings with the data.
    let is_altered = |it: &PathBuf| {
        databases::skips_syncs(
            &fs::read_to_string(it.join("postgresql.auto.conf")).unwrap_or_default(),
        )
    };
    found.is_write_behind = !synced.is_empty()
        && !hints.skips_syncs
        && !synced.iter().any(is_altered)
        && found.replicated.keys().all(|it| synced.contains(it));
    let local = Vec::from_iter(found.local.keys().cloned());
    found.local.retain(|path, _| {
        (request.is_farm || !tree::is_below(path, found.replicated.keys()))
            && !tree::is_below(tree::parent(path), &local)
    });
    found.local.extend(
        excluded
            .into_iter()
            .map(|it| (it, "named with --local".to_owned())),
    );
    let directories = found
        .local
        .keys()
        .map(|it| if it.is_dir() { it } else { tree::parent(it) });
    let mounts = tree::mounts()?;
    let is_needed = |it: &&Path| {
        (request.is_farm || !tree::is_below(it, found.replicated.keys()))
            && tree::mount_of(it, &mounts).is_some_and(tree::is_local)
    };
    found.local_directories = directories.filter(is_needed).map(Path::to_owned).collect();
    Ok(())
}

pub(super) fn measure_named(subject: &Subject<'_>, found: &mut Application) -> Result<()> {
    Search::start(subject, found)?.measure_all()
}

impl<'a> Search<'a> {
    /// Starts with the paths of `--dir` and `--local`.
    fn start(subject: &'a Subject<'a>, found: &'a mut Application) -> Result<Search<'a>> {
        let request = subject.request;
        let excluded = request
            .local
            .iter()
            .map(|it| it.canonicalize().at("read", it))
            .collect::<Result<_>>()?;
        let mut search = Search {
            subject,
            found,
            mounts: tree::mounts()?,
            excluded,
            synced: BTreeSet::new(),
        };
        for path in &request.directories {
            search.add_named(path)?;
        }
        Ok(search)
    }

    fn is_decided(&self, path: &Path) -> bool {
        tree::is_below(path, self.found.replicated.keys().chain(&self.excluded))
            || is_volatile(path)
    }

    fn insert(&mut self, directory: PathBuf, why: &str) {
        if !self.is_decided(&directory) && !is_needed_on_standby(&directory) {
            self.found
                .replicated
                .retain(|it, _| !it.starts_with(&directory));
            self.found.replicated.insert(directory, why.to_owned());
        }
    }

    /// Replicates a directory unless its name speaks against that.
    fn consider(&mut self, path: &Path, why: &str) {
        let Some(directory) = path
            .canonicalize()
            .ok()
            .filter(|it| it.is_dir() && !is_shared(it) && !self.is_decided(it))
        else {
            return;
        };
        // Programs keep indexes and keys in /var/cache. The known databases do not.
        if tree::parent(&directory) == Path::new("/var/cache")
            && self.synced.is_empty()
            && !coverage::is_of_server(&directory)
        {
            self.insert(directory, why);
        } else if paths::is_expendable(&directory) {
            self.found.local.insert(directory, EXPENDABLE.to_owned());
        } else if paths::is_data(&directory, &[]) || directory.starts_with("/usr/local") {
            self.insert(directory, why);
        }
    }

    fn add_named(&mut self, path: &Path) -> Result<()> {
        let directory = path.canonicalize().at("read", path)?;
        if is_needed_on_standby(&directory) || !directory.is_dir() || is_volatile(&directory) {
            let why = format!(
                "{} is not a directory, or the server itself needs it; a replicated directory is read-only on the standby",
                path.display()
            );
            return Err(Error::new(
                why,
                "repeat the command with the directory of the application's data",
            ));
        }
        if tree::is_below(&directory, &self.excluded) {
            return Err(Error::new(
                format!("{} cannot be both replicated and local", path.display()),
                "repeat the command without that --local",
            ));
        }
        self.insert(directory, "named with --dir");
        Ok(())
    }

    fn add_declared(&mut self) {
        let subject = self.subject;
        for process in &subject.processes {
            if let Some((database, directory)) =
                databases::of(process).zip(process.link("cwd").filter(|it| !is_shared(it)))
            {
                self.synced
                    .extend(database.syncs.then(|| directory.clone()));
                self.insert(directory, &format!("data directory of {}", process.name));
            }
        }
        for name in subject.words(&["StateDirectory"]) {
            // A job that has never run does not have it yet.
            let directory = Path::new("/var/lib").join(name.split(':').next().unwrap_or_default());
            self.insert(
                directory.canonicalize().unwrap_or(directory),
                "StateDirectory=",
            );
        }
        for property in ["ReadWritePaths", "BindPaths"] {
            for word in subject.words(&[property]) {
                let path = word
                    .trim_start_matches(['-', '+'])
                    .split(':')
                    .next()
                    .unwrap_or_default();
                self.consider(Path::new(path), &format!("{property}="));
            }
        }
    }

    /// Returns a refusal for each file whose directory is not the application's own.
    fn add_written(&mut self) -> BTreeMap<PathBuf, Error> {
        let mut refusals = BTreeMap::new();
        for process in &self.subject.processes {
            for (file, is_output) in process.written() {
                let directory = tree::parent(&file);
                if self.is_decided(&file) || self.found.local.contains_key(&file) {
                    continue;
                }
                let is_needed = databases::of(process).is_some() && is_transaction_log(&file);
                if is_output || paths::is_expendable(&file) && !is_needed {
                    let is_whole = paths::is_expendable(directory) && !is_shared(directory);
                    self.found.local.insert(
                        if is_whole { directory.to_owned() } else { file },
                        EXPENDABLE.to_owned(),
                    );
                } else if is_shared(directory) || is_needed_on_standby(directory) {
                    let why = format!(
                        "{} writes {}, and only a directory of its own can be replicated",
                        process.name,
                        file.display()
                    );
                    let next = format!(
                        "move that file into a new directory, or repeat the command with {}",
                        local_option(&file)
                    );
                    refusals.insert(file, Error::new(why, next));
                } else {
                    self.insert(
                        top_of(directory),
                        &format!("{} writes files there", process.name),
                    );
                }
            }
        }
        refusals
    }

    /// Adds what the status would report as `data_outside`.
    fn add_observed(&mut self) {
        let replicated = Vec::from_iter(self.found.replicated.keys().cloned());
        let local = self
            .found
            .local
            .keys()
            .filter(|it| !it.starts_with("/var/cache") && it.is_file());
        let matching = Matching {
            files: self.found.compared.keys().cloned().collect(),
            ignored: replicated
                .iter()
                .chain(&self.excluded)
                .chain(local)
                .cloned()
                .collect(),
            follows: true,
            ..Matching::default()
        };
        let (coverage, subject) = (
            Coverage {
                replicated,
                matching,
            },
            self.subject,
        );
        let open = subject
            .processes
            .iter()
            .flat_map(|process| process.written())
            .filter_map(|(file, is_output)| (!is_output).then_some(file));
        for addition in open
            .chain(subject.request.written.clone())
            .filter_map(|it| coverage.of_write(&it))
        {
            if addition.is_data {
                self.insert(addition.path, "it has written files there");
            } else {
                super::settings::add(
                    &mut self.found.compared,
                    addition.path,
                    "it has written this file",
                );
            }
        }
    }

    /// Reads each directory, and adds those to which its links lead, such as tablespaces.
    fn measure_all(&mut self) -> Result<()> {
        let mut ids = BTreeSet::new();
        while let Some(directory) = self
            .found
            .replicated
            .keys()
            .find(|it| !self.found.sizes.contains_key(*it))
            .cloned()
        {
            self.require_local(&directory)?;
            let (mut bytes, mut targets) = (0, BTreeSet::new());
            let skip = |path: &Path| {
                path != directory
                    && self
                        .mounts
                        .iter()
                        .map(|it| &it.point)
                        .chain(&self.excluded)
                        .any(|it| it.as_os_str() == path.as_os_str())
            };
            tree::walk(&directory, skip, |path, metadata| {
                bytes += metadata.blocks() * 512;
                if !tree::is_below(path, &self.subject.request.of_containers) {
                    ids.extend([(Kind::User, metadata.uid()), (Kind::Group, metadata.gid())]);
                    ids.extend(crate::accounts::in_acls(path));
                }
                if metadata.is_symlink() {
                    // An account must not make root replace a directory of somebody else on the standby.
                    let is_its_own = |it: &PathBuf| {
                        fs::metadata(it)
                            .is_ok_and(|it| it.is_dir() && [0, it.uid()].contains(&metadata.uid()))
                    };
                    let target = path
                        .canonicalize()
                        .ok()
                        .filter(|it| is_its_own(it) && !it.starts_with(&directory));
                    targets.extend(
                        target.map(|it| (it, paths::is_expendable(Path::new(tree::name(path))))),
                    );
                }
                Ok(())
            })?;
            let why = format!("a link in {} points there", directory.display());
            for (target, is_log) in targets {
                // The write-ahead log of a database is data, wherever it is.
                if self.synced.contains(&directory) && !is_shared(&target) && !is_log {
                    self.synced.insert(target.clone());
                    self.insert(target, &why);
                } else {
                    self.consider(&target, &why);
                }
            }
            self.add_volumes_in(&directory);
            self.found.sizes.insert(directory, bytes);
        }
        self.found
            .sizes
            .retain(|it, _| self.found.replicated.contains_key(it));
        ids.retain(|it| it.1 != 0);
        let accounts = Accounts::read(ids.iter().map(|it| it.1.to_string()))?;
        self.found.owners = ids
            .into_iter()
            .filter_map(|(kind, id)| Some((kind, accounts.numbered(kind, id)?.name.clone())))
            .collect();
        Ok(())
    }

    /// A running application can outlast a full disk, on which it cannot start.
    fn note_full_disks(&mut self) {
        let full = self.found.replicated.keys().find_map(|directory| {
            let disk = rustix::fs::statvfs(directory).ok()?;
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            (free < SPARE_BYTES).then_some((directory.display(), free >> 20))
        });
        self.found.risks.extend(full.map(|(directory, free_mib)| {
            format!("{directory} has only {free_mib} MiB free, so the application may not start again; free some space first")
        }));
    }

    /// Makes each file system that is mounted inside `directory` a further directory.
    fn add_volumes_in(&mut self, directory: &Path) {
        for Mount { point, .. } in &self.mounts {
            if point != directory
                && point.starts_with(directory)
                && !tree::is_below(point, &self.excluded)
            {
                self.found.replicated.insert(
                    point.clone(),
                    format!("a file system that is mounted in {}", directory.display()),
                );
                if self.synced.contains(directory) {
                    self.synced.insert(point.clone());
                }
            }
        }
    }

    fn require_local(&self, directory: &Path) -> Result<()> {
        let Some(mount) = tree::mount_of(directory, &self.mounts).filter(|it| {
            !tree::is_local(it)
                || it.kind == "tmpfs"
                    && tree::is_below(tree::parent(directory), self.found.replicated.keys())
        }) else {
            return Ok(());
        };
        if mount.source == "sidekick" {
            let why = format!("another module replicates {}", directory.display());
            let option = local_option(directory);
            return Err(Error::new(
                why,
                format!(
                    "add these units to that module with `skcli module add`; or, if they do not use it, repeat the command with {option}"
                ),
            ));
        }
        let why = format!(
            "{} is on {} ({}), and only a local disk can be replicated",
            directory.display(),
            mount.source,
            mount.kind
        );
        Err(Error::new(
            why,
            format!(
                "move the data to a local disk; or, if both servers mount it, repeat the command with {}",
                local_option(directory)
            ),
        ))
    }
}

/// Whether the standby must be able to write to `directory`, or runs from it.
pub(super) fn is_needed_on_standby(directory: &Path) -> bool {
    const STATE: &str = "apt containerd containers dbus dhcp dnf docker dpkg NetworkManager nfs private rpm sss sudo systemd ucf";
    is_shared(directory) && !directory.starts_with("/srv") && !directory.starts_with("/home")
        || !Matching::may_copy(directory)
        || tree::parent(directory) == Path::new("/usr")
        || !module::Compose::is_in_volume(directory)
            && STATE
                .split(' ')
                .any(|it| directory.starts_with(Path::new("/var/lib").join(it)))
}

/// The redo, undo and binary logs of MariaDB and MySQL, the append-only file of Redis, and the WAL of PostgreSQL.
fn is_transaction_log(file: &Path) -> bool {
    let (name, extension) = (
        tree::name(file),
        file.extension()
            .and_then(|it| it.to_str())
            .unwrap_or_default(),
    );
    ["ib_logfile", "#ib_redo", "ibdata", "undo", "aria_log"]
        .iter()
        .any(|it| name.starts_with(it))
        || ["index", "ibd", "aof"].contains(&extension)
        || name.len() == 24 && name.bytes().all(|it| it.is_ascii_hexdigit())
}

fn local_option(path: &Path) -> String {
    shell_words(&["--local", &path.display().to_string()])
}

/// The outermost directory around `directory` that belongs to the same application.
fn top_of(mut directory: &Path) -> PathBuf {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.uid()));
    while let Some(parent) = directory.parent().filter(|it| !is_shared(it))
        && identity(parent) == identity(directory)
        && (parent.starts_with("/var/lib") || identity(parent).is_some_and(|it| it.1 != 0))
    {
        directory = parent;
    }
    directory.to_owned()
}
