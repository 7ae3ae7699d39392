//! Collects what `plan` needs. It changes nothing.

use super::access::Access;
use super::file::site::Backup;
use super::plan::{Installed, Seen};
use super::wish::{drill_of, files_of};
use super::{Run, machine};
use crate::connection::{DaemonClient, PACKAGE_WAIT_S, answer};
use crate::failure::Failure;
use crate::verbs::cluster::membership;
use api::console::v1::{Setup, SetupRequest};
use api::v1::{
    ClusterStateReply, ConfigurationRequest, CopyPlace, ModuleListRequest, ModuleRequest,
    ModuleStateReply,
};
use std::path::Path;

impl Run<'_> {
    pub(super) async fn observe(&self, with_units: bool) -> Result<Seen, Failure> {
        let (goal, mut seen) = (&self.goal, Seen::default());
        seen.cluster = self.cluster().await?;
        for wish in goal
            .wishes
            .iter()
            .filter(|it| it.servers.contains(&goal.me))
        {
            let missing = wish.directories.iter().filter(|path| !path.exists());
            seen.missing_directories.extend(missing.cloned());
            for name in wish.units.iter().filter(|_| with_units && self.has_units) {
                if machine::is_enabled(name)? {
                    seen.enabled_units.insert(name.clone());
                }
            }
        }
        let members = seen.cluster.as_ref().map(|it| it.members.as_slice());
        let members = members.unwrap_or_default();
        for other in goal.description.machines() {
            if other.name != goal.me && members.iter().all(|it| it.name != other.name) {
                seen.absent
                    .insert(other.name.clone(), machine::probe(other));
            }
        }
        let is_current = seen.cluster.as_ref().is_some_and(|it| it.has_quorum);
        if !is_current || goal.is_witness() {
            return Ok(seen);
        }
        for name in seen
            .absent
            .keys()
            .filter(|it| self.secret.text().is_ok() && !goal.description.is_restricted(it))
        {
            if !self.invite(name, true).await? {
                seen.invited.insert(name.clone());
            }
        }
        let mut client = self.daemon.module().await?;
        for state in answer(0, client.list(ModuleListRequest {})).await?.modules {
            seen.modules
                .insert(state.module.clone(), self.installed(state).await?);
        }
        if !goal.description.users.is_empty() || !goal.description.channels.is_empty() {
            seen.access = self.access().await?;
        }
        Ok(seen)
    }

    pub(super) async fn access(&self) -> Result<Access, Failure> {
        let access = Access::of(setup(self.daemon).await?, &self.goal, self.verified.take());
        self.verified.replace(access.verified.clone());
        Ok(access)
    }

    /// `None`: this machine is in no cluster.
    pub(super) async fn cluster(&self) -> Result<Option<ClusterStateReply>, Failure> {
        membership(self.daemon).await
    }

    async fn installed(&self, state: ModuleStateReply) -> Result<Installed, Failure> {
        let mut installed = Installed {
            state,
            ..Installed::default()
        };
        let (state, me) = (&installed.state, &self.goal.me);
        if let Some(module) = self
            .goal
            .description
            .modules
            .iter()
            .find(|it| it.name == state.module)
        {
            installed.backup = backup_of(self.daemon, state).await?;
            if module.protect.is_some() {
                let package = package_in_force(self.daemon, &module.name).await?;
                installed.drill = drill_of(&files_of(&package));
                installed.configuration = Some(package.configuration().clone());
            }
        }
        if let Some(wish) = self.goal.wishes.iter().find(|it| it.name == state.module) {
            let package = package_in_force(self.daemon, &wish.name).await?;
            installed.ips = package.configuration().addresses();
            installed.files = files_of(&package);
            // The daemon refuses a change that keeps no directory.
            let present = &package.configuration().rfs.directories;
            installed.has_other_directories = *present != wish.replicated
                && present.iter().any(|it| wish.replicated.contains(it));
            installed.package_hash = package.hash().map(|byte| format!("{byte:02x}")).concat();
            let mut servers = state.servers.iter();
            if self.goal.is_whole
                && servers.any(|it| it.server == *me && it.copy() == CopyPlace::Missing)
            {
                let directories = package.configuration().rfs.directories.iter();
                let missing = directories.filter(|it| matches!(it.try_exists(), Ok(false)));
                installed.missing_directories = missing.cloned().collect();
            }
        }
        Ok(installed)
    }
}

/// The users and channels, with their secrets.
pub(super) async fn setup(daemon: &DaemonClient) -> Result<Setup, Failure> {
    let mut client = daemon.access().await?;
    let first = async {
        let mut setups = client.watch_setup(SetupRequest {}).await?.into_inner();
        Ok(tonic::Response::new(
            setups.message().await?.unwrap_or_default(),
        ))
    };
    answer(0, first).await
}

pub(super) async fn backup_of(
    daemon: &DaemonClient,
    state: &ModuleStateReply,
) -> Result<Option<Backup>, Failure> {
    let request = ModuleRequest {
        module: state.module.clone(),
        ..ModuleRequest::default()
    };
    if state.mode != "mirror" {
        return Ok(None);
    }
    let view = answer(0, daemon.maintenance().await?.show_backup(request)).await?;
    Ok(Backup::of(&view))
}

pub(super) async fn package_in_force(
    daemon: &DaemonClient,
    module: &str,
) -> Result<module::Package, Failure> {
    let request = ConfigurationRequest {
        module: module.to_owned(),
        version: 0,
    };
    let mut client = daemon.module().await?;
    let reply = answer(PACKAGE_WAIT_S, client.configuration(request)).await?;
    crate::package::check(Path::new(module), &reply.package)
}
