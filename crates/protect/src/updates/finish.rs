//! Repeats a pending update on the primary, with the steps of dpkg and without the package file.
//!
//! A reinstallation would not do: it tells the scripts that the new version was there before, so they skip their conversion. The converted
//! files of the overlay are not used, because the data has changed since.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{Dpkg, Pending, Updates, has_reached};
use crate::error::{Context as _, Error, Result};
use crate::program::{command, run};
use crate::tree;

/// Longer than the daemon waits for a copy before it evaluates a run of dpkg.
const EVALUATION_MAX: Duration = Duration::from_secs(70);

/// Applies the pending updates of `module`, and returns a line for each. It can be repeated after a failure.
pub fn finish(root: &Path, module: &str, is_dry_run: bool) -> Result<Vec<String>> {
    let (dpkg, mut updates) = (Dpkg::of(root), read_evaluated(root)?);
    let own = updates.modules.remove(module).unwrap_or_default();
    let lines = Vec::from_iter(own.pending.iter().map(|(name, it)| {
        format!(
            "the files and scripts of {name} {} are applied to the data of {module}",
            it.to
        )
    }));
    if lines.is_empty() {
        return Ok(lines);
    }
    let mounts = writable_mirrors(module, &own.directories)?;
    if is_dry_run {
        return Ok(lines);
    }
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
    let order = dpkg.in_dependency_order(own.pending.keys())?;
    for &name in &order {
        let pending @ Pending { from, to, .. } = &own.pending[name];
        if pending.is_converted || pending.is_prepared {
            // No script may run again.
        } else if from.is_empty() {
            dpkg.run_script(name, "preinst", &["install"])?;
        } else {
            dpkg.run_script(name, "prerm", &["upgrade", to])?;
            dpkg.run_script(name, "preinst", &["upgrade", from, to])?;
        }
        Updates::edit(root, |all| {
            let now = all.modules.entry(module.to_owned()).or_default();
            now.pending
                .entry(name.clone())
                .and_modify(|it| it.is_prepared = true);
            Ok(())
        })?;
        install_files(&dpkg, name, pending, &own.directories)?;
    }
    // Each success is recorded at once, because a second conversion could damage the data.
    let record = |name: &String, pending: &Pending| {
        if writable_mirrors(module, &own.directories)? != mounts {
            return Err(Error::new(
                format!("{module} was restarted meanwhile"),
                format!("skcli module finish-update {module}"),
            ));
        }
        Updates::edit(root, |all| {
            let now = all.modules.entry(module.to_owned()).or_default();
            now.pending.remove(name);
            now.applied.insert(name.clone(), pending.to.clone());
            Ok(())
        })
    };
    for name in order {
        let (pending, configured) = (&own.pending[name], &installed[name].configured);
        if !pending.is_converted
            && (*configured == pending.to || !has_reached(&pending.from, configured))
        {
            dpkg.run_script(name, "postinst", &["configure", &pending.from])?;
            record(name, pending)?;
        }
    }
    // dpkg itself configures a package at which it was interrupted. It may fail at an unrelated one.
    let (configured, installed) = (dpkg.configure_pending(), dpkg.packages()?);
    for (name, pending) in &own.pending {
        if installed
            .get(name)
            .is_some_and(|it| it.configured == pending.to)
        {
            record(name, pending)?;
        }
    }
    configured.map(|()| lines)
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
            format!(
                "apt-get install --reinstall {name}    # or dpkg -i FILE; then repeat the command"
            ),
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
            run(command("cp", &["-PpT", "--remove-destination", "--"]).args([&saved, &new]))?;
            if metadata.is_file() {
                fs::File::open(&new)
                    .and_then(|it| it.sync_all())
                    .at("sync", &new)?;
            }
            run(command("mv", &["-T", backup, "--"]).args([&new, path]))?;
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
