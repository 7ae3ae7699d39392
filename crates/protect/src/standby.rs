//! Makes a server fit to be the standby of an application. Each task can be repeated after an interruption.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use program::Program;
use serde::{Deserialize, Serialize};

use crate::accounts::{self, Account, Renumber};
use crate::application::Application;
use crate::error::{Context as _, Error, Result};
use crate::fallback::starts::{self, Digest};
use crate::files::{Apply, CopyTask as _, Local, Update};
use crate::flags::Unflagged;
use crate::guard::Guard;
use crate::systemd::{Systemd, Unit, is_among};
use crate::{databases, processes, tree};

/// Part of the name under which the standby keeps its former data.
pub(crate) const SAVED: &str = ".sidekick-saved-";
/// An installation that is this much older than that of the primary may be the one in production.
const OLDER_BY_S: u64 = 86_400;
/// The free space that must remain after the first sync, besides a twentieth of the data.
pub(crate) const SPARE_BYTES: u64 = 32 << 20;

/// Checks that this server can take the data and the ports of an application. Changes nothing.
#[derive(Serialize, Deserialize)]
pub struct CheckStandby(pub Application);

/// A directory in which the standby has files of its own.
#[derive(Clone, Serialize, Deserialize)]
pub struct OwnData {
    /// The directory.
    pub path: PathBuf,
    /// Its new name. `None` if it is or contains a mount point; the first sync then saves the files.
    pub saved_as: Option<PathBuf>,
    /// The application runs there, and has clients, data of users, or the older installation.
    pub is_in_use: bool,
}

impl CheckStandby {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<OwnData>> {
        let (application, processes, mounts) = (self.0, processes::all(), tree::mounts()?);
        let units = Systemd::of(root).show(&application.guarded)?;
        if let Some(unit) = units.iter().find(|it| it.get("LoadState") == "masked") {
            return Err(Error::new(
                format!("{} is masked", unit.id()),
                module::shell_words(&["systemctl", "unmask", unit.id()]),
            ));
        }
        let directories = Vec::from_iter(application.replicated.keys().cloned());
        processes::require_unused(&processes, &application.guarded, &directories)?;
        // Process 1 holds the sockets of all units, including those of the application.
        let active = units.iter().filter(|it| it.is_active());
        let own = Vec::from_iter(active.flat_map(Unit::listeners).map(|it| it.0.port()));
        let others = processes
            .iter()
            .filter(|it| !is_among(&it.unit, &application.guarded));
        if let Some((taken, _)) = processes::listeners(others)
            .into_iter()
            .find(|it| application.needs_address(*it) && !own.contains(&it.0.port()))
        {
            let port = taken.port();
            return Err(Error::new(
                format!(
                    "another program listens on port {port}, so the application could not start"
                ),
                format!("ss -tulpn sport = :{port}"),
            ));
        }
        require_space(&application.sizes, &mounts)?;
        let replaced = Vec::from_iter(
            application
                .links
                .iter()
                .filter(|it| !it.is_symlink() && it.exists())
                .cloned(),
        );
        let has_mount = |path: &PathBuf| mounts.iter().any(|it| it.point.starts_with(path));
        if let Some(path) = replaced
            .iter()
            .find(|it| has_mount(it) || crate::discovery::is_shared(it))
        {
            return Err(Error::new(
                format!(
                    "{} must be a symbolic link, as on the primary",
                    path.display()
                ),
                "create that link, then repeat the command",
            ));
        }
        processes::require_unused(&processes, &application.guarded, &replaced)?;
        let own_processes = Vec::from_iter(
            processes
                .into_iter()
                .filter(|it| is_among(&it.unit, &application.guarded)),
        );
        let is_busy = processes::has_remote_clients(&own_processes)
            || own_processes.iter().any(databases::redis_has_keys);
        let own = |path: PathBuf| {
            let mut names =
                (1..).map(|number| PathBuf::from(format!("{}{SAVED}{number}", path.display())));
            let is_older = tree::age_s(&path)
                .zip(application.age_s)
                .is_some_and(|(here, there)| here > there + OLDER_BY_S);
            OwnData {
                saved_as: names.find(|it| !it.exists()).filter(|_| !has_mount(&path)),
                is_in_use: units.iter().any(Unit::is_active)
                    && (is_busy || is_older || databases::has_user_data(&path)),
                path,
            }
        };
        // A nested directory is saved with the one around it.
        Ok(directories
            .into_iter()
            .filter(|it| !tree::is_below(tree::parent(it), application.replicated.keys()))
            .filter(|it| tree::has_files(it) || is_busy && it.exists())
            .chain(replaced)
            .map(own)
            .collect())
    }
}

fn require_space(sizes: &BTreeMap<PathBuf, u64>, mounts: &[mountinfo::Mount]) -> Result<()> {
    let mut needed = BTreeMap::new();
    for (directory, bytes) in sizes {
        let existing = directory
            .ancestors()
            .find(|it| it.exists())
            .unwrap_or(directory);
        let next = |program| module::shell_words(&[program, "-h", &existing.display().to_string()]);
        if existing.canonicalize().at("resolve", existing)? != existing
            || !tree::mount_of(existing, mounts)
                .is_some_and(|it| tree::is_local(it) && it.is_writable)
        {
            return Err(Error::new(
                format!(
                    "{} is a symbolic link, or not on a writable local disk",
                    existing.display()
                ),
                next("df"),
            ));
        }
        let disk = rustix::fs::statvfs(existing).at("read", existing)?;
        let total = needed
            .entry(fs::metadata(existing).at("read", existing)?.dev())
            .or_insert(SPARE_BYTES);
        *total += bytes + bytes / 20;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free < *total {
            return Err(Error::new(
                format!(
                    "{} needs {} MiB, and {} MiB are free",
                    directory.display(),
                    *total >> 20,
                    free >> 20
                ),
                next("df"),
            ));
        }
    }
    Ok(())
}

/// Blocks and stops the standby's own instance of the application, and renames its data.
#[derive(Serialize, Deserialize)]
pub struct Vacate {
    /// The module.
    pub module: String,
    /// All its units.
    pub units: Vec<String>,
    /// The result of [`CheckStandby`].
    pub data: Vec<OwnData>,
}

impl Vacate {
    pub(crate) fn run(mut self, root: &Path) -> Result<()> {
        let related = Systemd::of(root).with_related(&self.units)?;
        self.units.extend(Vec::from_iter(
            related.into_iter().filter(|it| !is_among(it, &self.units)),
        ));
        let guard = Guard::new(root, &self.module);
        guard.retire_all_but(&self.units)?;
        guard.write_drop_ins(&self.units)?;
        Systemd::of(root).stop(&self.units)?;
        for own in &self.data {
            if let Some(saved) = &own.saved_as {
                // If this fails, the rename says whether that matters.
                let opened = tree::open(&own.path, rustix::fs::OFlags::PATH);
                let _unflagged = opened.and_then(|object| Unflagged::new(&object));
                fs::rename(&own.path, saved).at("rename", &own.path)?;
                tree::sync_parent(saved)?;
            }
        }
        Ok(())
    }
}

/// Changes accounts and files so that they match the other server.
#[derive(Default, Serialize, Deserialize)]
pub struct Adjust {
    /// The module, whose drop-ins are restored too.
    pub module: String,
    /// The accounts that get other numbers.
    pub renumber: Renumber,
    /// The accounts to create or complete.
    pub accounts: Vec<Account>,
    /// The files to change.
    pub update: Update,
    /// Where the replaced files are saved, relative to the root directory of the daemon.
    pub backup: PathBuf,
    /// The units to enable, so that they start at boot after `skcli unprotect`.
    pub enabled: Vec<String>,
    /// The sets of settings with which the application has started on the other server.
    #[serde(default)]
    pub started: Vec<Digest>,
}

impl Adjust {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        require_machine(root)?;
        self.renumber.run(root)?;
        self.accounts
            .iter()
            .try_for_each(|it| accounts::ensure(root, it))?;
        starts::learn(root, &self.module, &self.started, None)?;
        let apply = Apply {
            module: self.module.clone(),
            update: self.update.clone(),
            backup: self.backup,
        };
        apply.run_on(&Local(root))?;
        if self
            .update
            .paths()
            .any(|it| it.starts_with("/etc/apparmor.d"))
        {
            Systemd::of(root).reload_if_active("apparmor.service")?;
        }
        let (guard, systemd) = (Guard::new(root, &self.module), Systemd::of(root));
        if !guard.missing().is_empty() {
            guard.write_drop_ins(&guard.units())?;
        }
        if !self.enabled.is_empty() {
            systemd.enable(&self.enabled)?;
        }
        systemd.reload()?;
        // Otherwise their directories in /run would be missing until the next boot. The other lines could reach a replicated directory.
        for rules in self
            .update
            .written
            .files
            .keys()
            .filter(|it| it.starts_with("/etc/tmpfiles.d"))
        {
            Program::new("systemd-tmpfiles", &["--create", "--prefix=/run"])
                .arg(rules)
                .run()?;
        }
        Ok(())
    }
}

pub(crate) fn require_machine(root: &Path) -> Result<()> {
    if root != Path::new("/") {
        return Err(Error::new(
            "a daemon with --root does not change the accounts and files of its machine",
            "",
        ));
    }
    Ok(())
}
