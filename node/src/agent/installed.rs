//! A module as it is installed on this server, before its agent does anything with it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::state::{ModuleName, PackageHash};
use fs_mirror::{Copy, CopyConfig};
use module::Configuration;

use super::at_boot::{self, AtBootError};
use super::open_addition::OpenAddition;
use super::other_server::AskServer;
use super::scripts::Application;
use super::watching::Watching;
use crate::member::Member;
use crate::packages;
use crate::shell::blocking::blocking;
use crate::versions::{self, Version};

/// Why a module cannot run on this server for now.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotReady {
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
pub(super) struct Installed {
    /// Which installation of the module this is.
    pub(super) installation: u64,
    /// The package that `configuration` and the scripts are from.
    pub(super) package: PackageHash,
    pub(super) configuration: Configuration,
    pub(super) directory: PathBuf,
    pub(super) copy: Arc<Copy>,
    pub(super) addition: Arc<OpenAddition>,
    pub(super) application: Application,
    pub(super) watching: Watching,
}

impl Installed {
    /// `None` when the module is not installed any more.
    pub(super) async fn prepare(
        member: &Arc<Member>,
        module: &ModuleName,
        ask: &AskServer,
    ) -> Result<Option<Installed>, NotReady> {
        let state = member.state();
        let Some(record) = state.modules.get(module) else {
            return Ok(None);
        };
        let installation = record.installation;
        let module_dir = member.module_dir(module)?;
        let (package, unpacked) = packages::unpacked(member, module, &record.package).await?;
        let configuration = package.configuration().clone();
        let directory = configuration
            .rfs
            .directories
            .first()
            .cloned()
            .unwrap_or_default();
        let application = Application::new(member, module, &configuration, &unpacked)?;
        application.end_leftovers().await?;
        at_boot::follow(member, module, record.package, &configuration.service, ask).await?;
        let watching = Watching::new(member, module, &configuration, &unpacked)?;
        let config = copy_config(member, module, &directory)?;
        let scripts = member.paths.scripts(module);
        let version = Version::in_force(&state, record);
        let addresses = configuration.addresses();
        // Opening blocks while a mount does not answer, so it gets a thread of its own.
        let opening = blocking(move || {
            std::fs::create_dir_all(scripts)?;
            versions::note(&module_dir, version)?;
            crate::shell::addresses::remove_leftovers(&addresses)?;
            let copy = Copy::open(config)?;
            let addition = OpenAddition::load(&module_dir)?;
            Ok::<_, NotReady>((copy, Arc::new(addition)))
        });
        let (copy, addition) = opening.await?;
        let (folder, opened) = (
            member.paths.scripts(module),
            configuration.rfs.directories.clone(),
        );
        blocking(move || crate::shell::scripts::note_directories(&folder, &opened)).await;
        Ok(Some(Installed {
            installation,
            package: record.package,
            configuration,
            copy,
            addition,
            application,
            directory,
            watching,
        }))
    }
}

/// The paths of this server's copy and of the files that describe it.
pub(crate) fn copy_config(
    member: &Member,
    module: &ModuleName,
    directory: &Path,
) -> std::io::Result<CopyConfig> {
    Ok(CopyConfig {
        module: module.to_string(),
        directory: directory.to_owned(),
        state_dir: member.module_dir(module)?,
        run_dir: member.paths.run(),
    })
}
