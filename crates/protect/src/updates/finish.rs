//! Repeats a pending update on the primary, with the steps of dpkg and without the package file.
//!
//! A reinstallation would not do: it tells the scripts that the new version was there before, so they skip their conversion. The converted
//! files of the overlay are not used, because the data has changed since.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{Dpkg, ModuleUpdates, Packages, Pending, Updates};
use crate::error::{Context as _, Error, Result};
use crate::tree;
use program::Program;

/// Longer than the daemon waits for a copy before it evaluates a run of dpkg.
const EVALUATION_MAX: Duration = Duration::from_secs(70);

/// The pending updates of one module, checked, and with the lock of dpkg. After a failure, another one continues.
pub struct Finish<'a> {
    root: &'a Path,
    module: &'a str,
    own: ModuleUpdates,
    mounts: Vec<u64>,
    dpkg: Dpkg,
    installed: Packages,
    _lock: fs::File,
}

impl<'a> Finish<'a> {
    /// `None` if nothing is pending. `data_versions` are the packages whose version in the data the operator has stated.
    pub fn plan(
        root: &'a Path,
        module: &'a str,
        data_versions: &[(String, String)],
    ) -> Result<Option<Finish<'a>>> {
        let (dpkg, mut updates) = (Dpkg::of(root), read_evaluated(root)?);
        let mut own = updates.modules.remove(module).unwrap_or_default();
        if own.pending.is_empty() {
            return Ok(None);
        }
        let mounts = writable_mirrors(module, &own.directories)?;
        require_data_versions(module, &mut own, data_versions)?;
        let (_lock, installed) = (dpkg.lock()?, dpkg.packages()?);
        for (name, pending) in &own.pending {
            if installed
                .get(name)
                .is_none_or(|it| it.version != pending.to)
            {
                return Err(Error::new(
                    format!(
                        "the pending update is for {name} {}, which is no longer installed",
                        pending.to
                    ),
                    "repeat the command in a few seconds",
                ));
            }
            require_files(&dpkg, name, pending, &own.directories)?;
        }
        Ok(Some(Finish {
            root,
            module,
            own,
            mounts,
            dpkg,
            installed,
            _lock,
        }))
    }

    /// A sentence for each update.
    pub fn lines(&self) -> Vec<String> {
        Vec::from_iter(self.own.pending.iter().map(|(name, it)| {
            let parts = if it.is_converted {
                "files"
            } else {
                "files and scripts"
            };
            format!(
                "the {parts} of {name} {} are applied to the data of {}",
                it.to, self.module
            )
        }))
    }

    /// Applies the updates to the data.
    pub fn run(self) -> Result<()> {
        let names = self.own.pending.keys();
        let unconfigured = Vec::from_iter(
            names
                .clone()
                .filter(|it| self.installed[*it].needs_postinst),
        );
        let mut order = self.dpkg.in_dependency_order(names, &unconfigured)?;
        order.iter().try_for_each(|(name, _)| self.unpack(name))?;
        order.retain(|(name, _)| !unconfigured.contains(name));
        let (dependents, others): (Vec<_>, Vec<_>) =
            order.into_iter().partition(|(_, waits)| *waits);
        others
            .iter()
            .try_for_each(|(name, _)| self.configure(name))?;
        self.configure_with_dpkg(&unconfigured)?;
        dependents
            .iter()
            .try_for_each(|(name, _)| self.configure(name))?;
        // For the triggers.
        self.dpkg.configure_pending()
    }

    fn unpack(&self, name: &str) -> Result<()> {
        let (dpkg, pending @ Pending { from, to, .. }) = (&self.dpkg, &self.own.pending[name]);
        if pending.is_converted || pending.is_prepared {
            // No script may run again.
        } else if from.is_empty() {
            dpkg.run_script(name, "preinst", &["install"])?;
        } else {
            dpkg.run_script(name, "prerm", &["upgrade", to])?;
            dpkg.run_script(name, "preinst", &["upgrade", from, to])?;
        }
        self.edit(|now| {
            _ = now.pending.insert(
                name.to_owned(),
                Pending {
                    is_prepared: true,
                    ..pending.clone()
                },
            )
        })?;
        install_files(dpkg, name, pending, &self.own.directories)
    }

    fn configure(&self, name: &str) -> Result<()> {
        let pending = &self.own.pending[name];
        if !pending.is_converted {
            self.dpkg
                .run_script(name, "postinst", &["configure", &pending.from])?;
        }
        self.record(name)
    }

    /// dpkg itself must configure the packages at which it was interrupted, but from the version of the data.
    fn configure_with_dpkg(&self, names: &[&String]) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        for &name in names {
            let pending = &self.own.pending[name];
            let version = if pending.is_converted {
                &pending.to
            } else {
                &pending.from
            };
            if self.installed[name].configured != *version {
                self.dpkg.set_configured(name, version)?;
            }
        }
        // It may fail at an unrelated package.
        let (result, after) = (self.dpkg.configure_pending(), self.dpkg.packages()?);
        let mut failed = None;
        for &name in names {
            match after.get(name).is_some_and(|it| !it.needs_postinst) {
                true => self.record(name)?,
                false => failed = Some(name),
            }
        }
        failed.map_or(Ok(()), |name| {
            result.and(Err(Error::new(
                format!("dpkg cannot configure {name}"),
                reinstall(name),
            )))
        })
    }

    /// Each success is recorded at once, because a second conversion could damage the data.
    fn record(&self, name: &str) -> Result<()> {
        let module = self.module;
        if writable_mirrors(module, &self.own.directories)? != self.mounts {
            return Err(Error::new(
                format!("{module} was restarted meanwhile"),
                format!("skcli module finish-update {module}"),
            ));
        }
        self.edit(|now| {
            now.pending.remove(name);
            now.applied
                .insert(name.to_owned(), self.own.pending[name].to.clone());
        })
    }

    fn edit(&self, change: impl FnOnce(&mut ModuleUpdates)) -> Result<()> {
        Updates::edit(self.root, |all| {
            change(all.modules.entry(self.module.to_owned()).or_default());
            Ok(())
        })
        .map(drop)
    }
}

fn reinstall(package: &str) -> String {
    format!("apt-get install --reinstall {package}    # or dpkg -i FILE; then repeat the command")
}

/// Applies the versions that the operator has `stated`, and fails if the version of the data is still unknown for a package.
fn require_data_versions(
    module: &str,
    own: &mut ModuleUpdates,
    stated: &[(String, String)],
) -> Result<()> {
    let command = format!("skcli module finish-update {module}");
    for (name, version) in stated {
        let refuse = |why| Err(Error::new(why, format!("{command} --dry-run")));
        if !version.is_empty() && !super::dpkg::is_version(version) {
            return refuse(format!("{version:?} is not a package version"));
        }
        if let Some(pending) = own.pending.get_mut(name) {
            (pending.awaits_peer, pending.may_be_converted) = (false, false);
            match *version == pending.to {
                true => pending.is_converted = true,
                false => pending.from.clone_from(version),
            }
        } else if !own.applied.contains_key(name) {
            return refuse(format!("{module} has no unfinished update of {name}"));
        }
    }
    let unknown = own
        .pending
        .iter()
        .filter(|(_, it)| (it.awaits_peer || it.may_be_converted) && !it.is_converted);
    let (names, options): (Vec<_>, String) = unknown
        .map(|(name, it)| {
            (
                format!("{name} {}", it.to),
                format!(" --data-version {name}={}", it.from),
            )
        })
        .unzip();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        format!(
            "a package manager ran on the former primary with an unknown result, and may have converted the data to {}",
            names.join(", ")
        ),
        format!(
            "{command}{options}    # if you have checked that the data is unconverted; otherwise give the new version"
        ),
    ))
}

/// Waits for the daemon to evaluate the last run of dpkg, because its updates are not pending before that.
fn read_evaluated(root: &Path) -> Result<Updates> {
    let (mut updates, began) = (Updates::read(root)?, Instant::now());
    if updates.run.is_some() {
        // This fails while the run continues.
        Dpkg::of(root).lock()?;
    }
    while updates.run.is_some() {
        if began.elapsed() > EVALUATION_MAX {
            return Err(Error::new(
                "the daemon has not evaluated the last run of dpkg",
                "skcli status",
            ));
        }
        std::thread::sleep(Duration::from_millis(100));
        updates = Updates::read(root)?;
    }
    Ok(updates)
}

/// The mount of each directory. Fails unless this server is the primary.
fn writable_mirrors(module: &str, directories: &[PathBuf]) -> Result<Vec<u64>> {
    let mounts = tree::mounts()?;
    let mirror = |directory: &PathBuf| {
        let (device, real) = (
            fs::metadata(directory).ok()?.dev(),
            directory.canonicalize().ok()?,
        );
        let mount = mounts.iter().find(|it| {
            it.point == real && rustix::fs::makedev(it.device.0, it.device.1) == device
        })?;
        (mount.source == "sidekick" && mount.kind.starts_with("fuse") && mount.is_writable)
            .then_some(mount.id)
    };
    directories
        .iter()
        .map(mirror)
        .collect::<Option<_>>()
        .ok_or_else(|| {
            Error::new(
                format!("this server is not the primary of {module}"),
                "skcli status    # names the command and its server",
            )
        })
}

impl Pending {
    /// The newest saved version of `path`.
    fn saved_file(&self, path: &Path) -> Option<PathBuf> {
        let mut candidates =
            self.saved.iter().rev().filter_map(|(directory, saved)| {
                Some(saved.join(path.strip_prefix(directory).ok()?))
            });
        candidates.find(|it| it.symlink_metadata().is_ok())
    }
}

/// The saved files may have been discarded, or the update ran without an overlay.
fn require_files(
    dpkg: &Dpkg,
    name: &str,
    pending: &Pending,
    directories: &[PathBuf],
) -> Result<()> {
    let mut outdated = dpkg.outdated_files(name)?.into_iter();
    match outdated.find(|it| tree::is_below(it, directories) && pending.saved_file(it).is_none()) {
        Some(path) => Err(Error::new(
            format!(
                "{} does not match {name} {}, and no saved copy exists",
                path.display(),
                pending.to
            ),
            reinstall(name),
        )),
        None => Ok(()),
    }
}

fn install_files(
    dpkg: &Dpkg,
    name: &str,
    pending: &Pending,
    directories: &[PathBuf],
) -> Result<()> {
    let (files, settings) = (dpkg.files_in(name, directories), dpkg.settings_of(name));
    for path in &files {
        let Some(saved) = pending.saved_file(path) else {
            continue;
        };
        let metadata = saved.symlink_metadata().at("read", &saved)?;
        if !metadata.is_dir() {
            // dpkg keeps an edited configuration file, and this one may have been edited since.
            let backup = if settings.contains(path) {
                "--backup=numbered"
            } else {
                "--backup=none"
            };
            let new = PathBuf::from(format!("{}.dpkg-new", path.display()));
            Program::new("cp", &["-PpT", "--remove-destination", "--"])
                .args([&saved, &new])
                .run()?;
            if metadata.is_file() {
                fs::File::open(&new)
                    .and_then(|it| it.sync_all())
                    .at("sync", &new)?;
            }
            Program::new("mv", &["-T", backup, "--"])
                .args([&new, path])
                .run()?;
        } else if !path.exists() {
            fs::create_dir(path)
                .and_then(|()| {
                    std::os::unix::fs::lchown(path, Some(metadata.uid()), Some(metadata.gid()))
                })
                .and_then(|()| fs::set_permissions(path, metadata.permissions()))
                .at("create", path)?;
        }
    }
    // Like dpkg, keep a directory that is not empty, and a path that another package has taken over.
    for path in pending
        .former_files
        .iter()
        .rev()
        .filter(|it| !files.contains(*it) && !dpkg.is_owned(it))
    {
        if path.is_dir() {
            let _ = fs::remove_dir(path);
        } else {
            tree::unless_missing(fs::remove_file(path)).at("remove", path)?;
        }
    }
    Ok(())
}
