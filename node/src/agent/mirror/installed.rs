//! A module as it is installed on this server, and the change to a new configuration.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::state::{MirrorRecord, ModuleName, PackageHash};
use fs_mirror::{CopyConfig, CopyGroup, LocalFiles};
use module::{Configuration, Package, Service};
use tokio::sync::watch;

use super::Role;
use super::context::Context;
use super::primary::pending_add::PendingAdd;
use super::primary::tuning::MirrorTuning;
use super::stray_vips::StrayVips;
use crate::agent::Report;
use crate::agent::app::scripts::Application;
use crate::agent::app::supervisor::{Supervision, Supervisor};
use crate::agent::boot_policy;
use crate::agent::boot_policy::AtBootError;
use crate::agent::checks::remote::AskServer;
use crate::agent::checks::runner::CheckRunner;
use crate::agent::heart::HeartWords;
use crate::agent::reconfigure::Reconfiguring;
use crate::agent::uninstall;
use crate::member::Member;
use crate::modules::covered::status_of;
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
    pub(super) installation: u64,
    /// The package that `configuration` and the scripts are from.
    package: PackageHash,
    pub(super) configuration: Configuration,
    /// Empty while the stopped module is closed.
    pub(super) copy: Arc<CopyGroup>,
    /// The directories of `copy`, as the record names them.
    pub(super) recorded_directories: Vec<String>,
    heart: HeartWords,
    pub(super) tuning: MirrorTuning,
    pub(super) addition: Arc<PendingAdd>,
    pub(super) application: Application,
    pub(super) checks: CheckRunner,
    pub(super) supervisor: Supervisor,
    pub(super) stray_vips: StrayVips,
    reconfiguring: Reconfiguring,
}

impl Installed {
    /// `None` when the module is not installed any more.
    pub(crate) async fn prepare(
        member: &Arc<Member>,
        module: &ModuleName,
        ask: &AskServer,
        report: &watch::Sender<Report>,
    ) -> Result<Option<Installed>, NotReady> {
        let state = member.state();
        let Some(record) = state.modules.get(module) else {
            return Ok(None);
        };
        if unfinished::is_unfinished(record) {
            return Err(NotReady::Unfinished(module.clone()));
        }
        let installation = record.installation;
        uninstall::clear_earlier(member, module, installation).await?;
        let module_dir = member.module_dir(module)?;
        let (package, unpacked) = packages::unpacked(member, module, &record.package).await?;
        let configuration = package.configuration().clone();
        let application = Application::new(member, module, &configuration, &unpacked)?;
        if application.is_stop_due() {
            let why = "stop_prim force stops what the previous daemon has left running";
            report.send_modify(|report| report.trouble = Some(why.to_owned()));
        }
        application.end_leftovers().await?;
        boot_policy::follow(member, module, record.package, &configuration.service, ask).await?;
        let checks = CheckRunner::new(member, module, &package, &unpacked)?;
        let tuning = MirrorTuning::default();
        tuning.set(&configuration);
        let scripts = member.paths.scripts(module);
        let version = Version::in_force(&state, &record.outline());
        let (addresses, recorded) = (configuration.addresses(), record.clone());
        let opening = blocking(move || {
            std::fs::create_dir_all(scripts)?;
            versions::note(&module_dir, version)?;
            uninstall::restore_former_flags(&module_dir, &recorded)?;
            crate::shell::addresses::remove_leftovers(&addresses)?;
            let addition = PendingAdd::load(&module_dir)?;
            Ok::<_, NotReady>(Arc::new(addition))
        });
        let addition = opening.await?;
        let copy = open_copy(member, record, &configuration, &tuning, Arc::default()).await?;
        for directory in copy.outermost().map(|it| it.directory().to_owned()) {
            // After a failure the next backup tries again.
            tokio::task::spawn_blocking(move || {
                fs_mirror::secondary::BackupSource::remove_snapshot(&directory)
            });
        }
        Ok(Some(Installed {
            heart: HeartWords::follow(member, module, &configuration.heart)?,
            installation,
            package: record.package,
            recorded_directories: record.directories.clone(),
            configuration,
            copy,
            tuning,
            addition,
            application,
            checks,
            supervisor: Supervisor::load(member, module, report.clone()),
            stray_vips: StrayVips::watch(Arc::clone(member), module.clone()),
            reconfiguring: Reconfiguring::default(),
        }))
    }

    /// True when directories were added or removed.
    pub(super) fn has_other_directories(&self, record: Option<&MirrorRecord>) -> bool {
        record.is_some_and(|it| it.directories != self.recorded_directories)
    }

    /// The replicated directories.
    pub(super) fn directories(&self) -> &[PathBuf] {
        &self.configuration.rfs.directories
    }

    pub(super) fn service(&self) -> &Service {
        &self.configuration.service
    }

    pub(super) fn supervision(&mut self) -> Supervision<'_> {
        Supervision {
            kept: &mut self.supervisor,
            application: &mut self.application,
            checks: &mut self.checks,
            service: &self.configuration.service,
        }
    }

    /// True while the application is about to get new scripts.
    pub(super) fn awaits_scripts(&self) -> bool {
        self.reconfiguring.awaits_scripts()
    }

    /// Takes the configuration on record as soon as its package is here; until then the former one counts. New time-outs, variables and
    /// scripts apply from the next run of a script, new addresses at once, and checkers as `crates/node-core/src/app/checker_change.rs` says.
    pub(super) fn take_configuration(
        &mut self,
        cx: &Context,
        role: &mut Role,
        record: Option<&MirrorRecord>,
    ) {
        self.checks.follow_application(&self.application);
        if let Some(record) =
            record.filter(|it| it.package != self.package && !self.has_other_directories(record))
            && let Some(fetched) = self.reconfiguring.fetched(&cx.member, &record.outline())
        {
            let outcome = fetched
                .and_then(|(package, unpacked)| self.put_in_force(cx, role, &package, &unpacked));
            self.reconfiguring.note(&cx.module, outcome);
        }
    }

    pub(super) fn put_in_force(
        &mut self,
        cx: &Context,
        role: &mut Role,
        package: &Package,
        unpacked: &Path,
    ) -> anyhow::Result<()> {
        let (member, module) = (&cx.member, &cx.module);
        let configuration = package.configuration().clone();
        let next = Application::new(member, module, &configuration, unpacked)?;
        self.application.take_scripts(next);
        let next = CheckRunner::new(member, module, package, unpacked)?;
        self.checks.change_to(next, &self.application);
        self.checks.follow_application(&self.application);
        if let Role::Primary(primary) = role {
            let lease = member.consensus.lease();
            primary.change_addresses(&configuration.virtual_addresses, &lease)?;
        }
        self.heart = HeartWords::follow(member, module, &configuration.heart)?;
        self.tuning.set(&configuration);
        self.configuration = configuration;
        self.package = PackageHash(package.hash());
        self.supervision().resume(false);
        Ok(())
    }
}

/// Opens the directories of `record` that `open` does not have.
pub(super) async fn open_copy(
    member: &Member,
    record: &MirrorRecord,
    configuration: &Configuration,
    tuning: &MirrorTuning,
    open: Arc<CopyGroup>,
) -> Result<Arc<CopyGroup>, NotReady> {
    let mut configs = with_local_files(copy_configs(member, record)?, configuration);
    for config in &mut configs {
        config.tuning = Arc::clone(&tuning.of_copies);
    }
    let (folder, directories) = (
        member.paths.scripts(&record.name),
        configuration.rfs.directories.clone(),
    );
    let root = member.paths.root().to_owned();
    let packages = configuration.matching.packages.clone();
    let owners_assigned = Arc::clone(&member.owners_assigned);
    let module_dir = member.module_dir(&record.name)?;
    let replicated = Vec::from_iter(
        member
            .state()
            .modules
            .values()
            .flat_map(|it| it.directories.clone()),
    );
    // Opening blocks while a mount does not answer, so it gets a thread of its own.
    blocking(move || {
        let copy = open.with(configs)?;
        copy.include_saved(crate::modules::slots::places_of_saved_files(
            &module_dir,
            &replicated,
        )?);
        // The previous daemon may have died during an update.
        super::copy::overlay::interrupt_update(&root, &copy, &packages);
        for copy in copy.copies() {
            let assigned = Arc::clone(&owners_assigned);
            copy.owners.on_new(move || assigned.notify_one());
        }
        let statuses = copy.copies().iter().map(|copy| status_of(copy));
        crate::shell::scripts::note_directories(&folder, directories.into_iter().zip(statuses));
        Ok(copy)
    })
    .await
}

/// Adds the rules of `<notreplicated>` and of nested directories.
pub(crate) fn with_local_files(
    mut configs: Vec<CopyConfig>,
    configuration: &Configuration,
) -> Vec<CopyConfig> {
    for config in &mut configs {
        let local = configuration.rfs.not_replicated.get(&config.directory);
        config.local_files =
            local.map(|local| LocalFiles::new(local.matcher()).described_as(&format!("{local:?}")));
    }
    fs_mirror::copy::exclude_nested(&mut configs);
    configs
}

/// The paths of this server's copy of each directory, and of the files that describe it.
pub(crate) fn copy_configs(
    member: &Member,
    record: &MirrorRecord,
) -> std::io::Result<Vec<CopyConfig>> {
    let module_dir = member.module_dir(&record.name)?;
    let config = |(directory, state_dir)| CopyConfig {
        module: record.name.to_string(),
        directory: PathBuf::from(directory),
        state_dir,
        run_dir: member.paths.run(),
        local_files: None,
        tuning: Arc::default(),
    };
    let states = crate::modules::slots::state_directories(&module_dir, record)?;
    Ok(record.directories.iter().zip(states).map(config).collect())
}
