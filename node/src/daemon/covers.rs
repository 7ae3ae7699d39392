//! Covers and uncovers the replicated directories while no agent runs: at boot, and when a module or Sidekick is removed.

use consensus::state::ModuleName;
use fs_mirror::Copy;

use super::StartError;
use super::leftovers::take_lock;
use crate::modules::covered::CoveredList;
use crate::paths::Paths;

/// `sknode --cover`. Does nothing while a daemon runs.
///
/// # Errors
/// A module could not be covered. The others are.
pub fn cover(paths: &Paths) -> anyhow::Result<()> {
    match take_lock(paths) {
        Err(error) if error.is::<StartError>() => Ok(()),
        lock => lock.and_then(|_lock| cover_after_boot(paths)),
    }
}

/// `sknode --fence`: systemd kills the scripts of a daemon that has crashed, but not the units of its modules. Does nothing while a daemon runs.
///
/// # Errors
/// A process survives.
pub fn fence(paths: &Paths) -> anyhow::Result<()> {
    match take_lock(paths) {
        Err(error) if error.is::<StartError>() => Ok(()),
        _lock => {
            modules(paths).for_each(|module| CoveredList::of(paths, &module).detach_overlays());
            Ok(crate::modules::workload::kill_all(
                paths.root(),
                super::LEFTOVERS_DEADLINE,
            )?)
        }
    }
}

/// `sknode --uncover`.
///
/// # Errors
/// A daemon runs, or a module could not be uncovered. The others are.
pub fn uncover(paths: &Paths) -> anyhow::Result<()> {
    for (module, units) in protect::guard::blocked(paths.root()) {
        if let Some(successor) = module.strip_prefix("former-") {
            eprintln!(
                "sidekick: the units that module {successor} has replaced stay blocked, because their data is stale"
            );
            continue;
        }
        let files = Vec::from_iter(units.iter().map(|it| {
            protect::guard::drop_in(paths.root(), it)
                .display()
                .to_string()
        }));
        eprintln!(
            "sidekick: the units of module {module} stay blocked, because the other server may have newer data. To run them here:\n    rm {} && systemctl daemon-reload",
            module::shell_words(&files)
        );
    }

    for (project, module) in module::Engine::ALL
        .into_iter()
        .flat_map(|it| protect::compose::guard::blocked(paths.root(), it))
    {
        let files = protect::compose::guard::ContainerGuard::new(paths.root(), &module).installed();
        eprintln!(
            "sidekick: the containers of project {project} do not start at boot, because the other server may have newer data. To run them here, recreate them after:\n    rm -f {} && systemctl daemon-reload",
            module::shell_words(&Vec::from_iter(files.iter().map(|it| it.to_string_lossy())))
        );
    }
    if modules(paths).next().is_none() {
        return Ok(());
    }
    let _lock = take_lock(paths)?;
    let each = modules(paths).map(|module| CoveredList::of(paths, &module).uncover());
    each.fold(Ok(()), Result::and)
}

/// Skips copies that were open since the boot: a new cover would hide that somebody has removed the old one.
pub(super) fn cover_after_boot(paths: &Paths) -> anyhow::Result<()> {
    let was_open = |module: &ModuleName| {
        crate::modules::slots::candidates_for_first(&paths.module(module))
            .any(|it| matches!(Copy::epoch_before_boot(&it, &paths.run()), Ok(None)))
    };
    modules(paths)
        .filter(|module| !was_open(module))
        .map(|module| CoveredList::of(paths, &module).cover())
        .fold(Ok(()), Result::and)
}

/// Uncovers the modules that this server has no more.
pub(super) fn release_removed(paths: &Paths, is_here: impl Fn(&ModuleName) -> bool) {
    for module in modules(paths).filter(|module| !is_here(module)) {
        CoveredList::of(paths, &module).release();
    }
}

fn modules(paths: &Paths) -> impl Iterator<Item = ModuleName> {
    let entries = std::fs::read_dir(paths.modules()).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}
