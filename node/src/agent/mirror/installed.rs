//! A module as it is installed on this server, before its agent does anything with it.

use std::path::PathBuf;
use std::sync::Arc;

use consensus::state::{MirrorRecord, ModuleName, PackageHash};
use fs_mirror::{CopyConfig, CopyGroup, LocalFiles, state_of_directory};
use module::Configuration;

use super::primary::pending_add::PendingAdd;
use super::primary::tuning::MirrorTuning;
use crate::agent::app::scripts::Application;
use crate::agent::boot_policy;
use crate::agent::boot_policy::AtBootError;
use crate::agent::checks::remote::AskServer;
use crate::agent::checks::runner::CheckRunner;
use crate::agent::heart::HeartWords;
use crate::member::Member;
use crate::modules::packages;
use crate::modules::unfinished;
use crate::modules::versions;
use crate::modules::versions::Version;
use crate::shell::blocking::blocking;

/// Why a module cannot run on this server for now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotReady {
    #[error("{why}; next: {next}", why = unfinished::WHY, next = unfinished::next(.0))]
    Unfinished(ModuleName),
    #[error("package")]
    Package(#[from] packages::PackageUnavailable),
    #[error("replicated directory")]
    Copy(#[from] fs_mirror::OpenError),
    #[error("state directory")]
    State(#[from] std::io::Error),
    #[error("virtual address")]
    Address(#[from] crate::shell::addresses::AddressError),
    #[error("control group")]
    Cgroup(#[from] crate::shell::cgroup::CgroupError),
    #[error(transparent)]
    Boot(#[from] AtBootError),
}

/// A module as it lies on this server: unpacked, its directory open, nothing left over from an earlier daemon.
pub(crate) struct Installed {
    /// Which installation of the module this is.
    pub(crate) installation: u64,
    /// The package that `configuration` and the scripts are from.
    pub(crate) package: PackageHash,
    pub(crate) configuration: Configuration,
    pub(crate) copy: Arc<CopyGroup>,
    pub(crate) heart: HeartWords,
    pub(crate) tuning: MirrorTuning,
    pub(super) addition: Arc<PendingAdd>,
    pub(crate) application: Application,
    pub(crate) checks: CheckRunner,
}

impl Installed {
    /// The replicated directories.
    pub(crate) fn directories(&self) -> &[PathBuf] {
        &self.configuration.rfs.directories
    }

    /// `None` when the module is not installed any more.
    pub(crate) async fn prepare(
        member: &Arc<Member>,
        module: &ModuleName,
        ask: &AskServer,
    ) -> Result<Option<Installed>, NotReady> {
        let state = member.state();
        let Some(record) = state.modules.get(module) else {
            return Ok(None);
        };
        if unfinished::is_unfinished(record) {
            return Err(NotReady::Unfinished(module.clone()));
        }
        let installation = record.installation;
        let module_dir = member.module_dir(module)?;
        let (package, unpacked) = packages::unpacked(member, module, &record.package).await?;
        let configuration = package.configuration().clone();
        let application = Application::new(member, module, &configuration, &unpacked)?;
        application.end_leftovers().await?;
        boot_policy::follow(member, module, record.package, &configuration.service, ask).await?;
        let checks = CheckRunner::new(member, module, &package, &unpacked)?;
        let mut configs = copy_configs(member, record)?;
        let tuning = MirrorTuning::default();
        tuning.set(&configuration);
        for config in &mut configs {
            config.tuning = Arc::clone(&tuning.of_copies);
            let local = configuration.rfs.not_replicated.get(&config.directory);
            config.local_files = local
                .map(|local| LocalFiles::new(local.matcher()).described_as(&format!("{local:?}")));
        }
        let scripts = member.paths.scripts(module);
        let version = Version::in_force(&state, &record.outline());
        let addresses = configuration.addresses();
        // Opening blocks while a mount does not answer, so it gets a thread of its own.
        let opening = blocking(move || {
            std::fs::create_dir_all(scripts)?;
            versions::note(&module_dir, version)?;
            crate::shell::addresses::remove_leftovers(&addresses)?;
            let copy = CopyGroup::open(configs)?;
            let addition = PendingAdd::load(&module_dir)?;
            Ok::<_, NotReady>((copy, Arc::new(addition)))
        });
        let (copy, addition) = opening.await?;
        let (folder, opened) = (
            member.paths.scripts(module),
            configuration.rfs.directories.clone(),
        );
        blocking(move || crate::shell::scripts::note_directories(&folder, &opened)).await;
        Ok(Some(Installed {
            heart: HeartWords::follow(member, module, &configuration.heart)?,
            installation,
            package: record.package,
            configuration,
            copy,
            tuning,
            addition,
            application,
            checks,
        }))
    }
}

/// The paths of this server's copy of each directory, and of the files that describe it.
pub(crate) fn copy_configs(
    member: &Member,
    record: &MirrorRecord,
) -> std::io::Result<Vec<CopyConfig>> {
    let module_dir = member.module_dir(&record.name)?;
    let config = |(number, directory)| CopyConfig {
        module: record.name.to_string(),
        directory: PathBuf::from(directory),
        state_dir: state_of_directory(&module_dir, number),
        run_dir: member.paths.run(),
        local_files: None,
        tuning: Arc::default(),
    };
    Ok(record.directories.iter().enumerate().map(config).collect())
}
