//! Collects what `plan` needs. It changes nothing.

use super::plan::{Installed, Seen};
use super::wish::{Files, files_of};
use super::{Run, machine};
use crate::connection::{DaemonClient, PACKAGE_WAIT_S, answer};
use crate::failure::Failure;
use api::v1::{
    ClusterStateReply, ClusterStateRequest, ConfigurationRequest, CopyPlace, ModuleListRequest,
    ModuleStateReply,
};
use std::path::Path;

/// The reason with which a daemon of any release refuses `state` before it has joined.
const NO_CLUSTER: &str = "this server belongs to no cluster";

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
        for name in seen.absent.keys().filter(|_| self.secret.text().is_ok()) {
            if !self.invite(name, true).await? {
                seen.invited.insert(name.clone());
            }
        }
        let mut client = self.daemon.module().await?;
        for state in answer(0, client.list(ModuleListRequest {})).await?.modules {
            seen.modules
                .insert(state.module.clone(), self.installed(state).await?);
        }
        Ok(seen)
    }

    /// `None`: this machine is in no cluster.
    pub(super) async fn cluster(&self) -> Result<Option<ClusterStateReply>, Failure> {
        let mut cluster = self.daemon.cluster().await?;
        match answer(0, cluster.state(ClusterStateRequest {})).await {
            Err(Failure::Refused { explained, .. }) if explained.why == NO_CLUSTER => Ok(None),
            state => state.map(Some),
        }
    }

    async fn installed(&self, state: ModuleStateReply) -> Result<Installed, Failure> {
        let mut installed = Installed {
            state,
            ..Installed::default()
        };
        let (state, me) = (&installed.state, &self.goal.me);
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

pub(super) async fn files_in_force(daemon: &DaemonClient, module: &str) -> Result<Files, Failure> {
    Ok(files_of(&package_in_force(daemon, module).await?))
}

async fn package_in_force(daemon: &DaemonClient, module: &str) -> Result<module::Package, Failure> {
    let request = ConfigurationRequest {
        module: module.to_owned(),
        version: 0,
    };
    let mut client = daemon.module().await?;
    let reply = answer(PACKAGE_WAIT_S, client.configuration(request)).await?;
    crate::package::check(Path::new(module), &reply.package)
}
