//! Takes the steps of `protection` and `access`.

use super::file::Module;
use super::observe::package_in_force;
use super::plan::Step;
use super::{Run, wish};
use crate::author::author;
use crate::connection::{CONFIGURE_WAIT_S, answer};
use crate::failure::Failure;
use crate::verbs::protect::WAIT_S;
use api::console::v1::EditRequest;
use api::console::v1::edit_request::Edit;
use api::v1::{AddPathsRequest, BackupRequest, ChangeReply, ConfigureRequest, ProtectRequest};

impl Run<'_> {
    fn module(&self, name: &str) -> &Module {
        let found = self
            .goal
            .description
            .modules
            .iter()
            .find(|it| it.name == name);
        found.expect("a step names only modules of the file")
    }

    /// Returns the plan of a dry run, and otherwise the risks.
    pub(super) async fn perform_for_site(
        &self,
        step: &Step,
        dry_run: bool,
    ) -> Result<Vec<String>, Failure> {
        let (description, secrets) = (&self.goal.description, &self.goal.secrets);
        let reply = match step {
            Step::Protect(name) => self.protect(self.module(name), dry_run).await?,
            Step::AddPaths(name) => self.add_paths(self.module(name), dry_run).await?,
            Step::ScheduleDrill(name) => self.schedule_drill(self.module(name), dry_run).await?,
            Step::ScheduleBackup(name) => self.schedule_backup(self.module(name), dry_run).await?,
            Step::PutUser(name) => {
                let (user, access) = (
                    description.users.iter().find(|it| it.name == *name),
                    self.access().await?,
                );
                self.edit(
                    user.map(|it| it.message(secrets, &access))
                        .transpose()?
                        .map(Edit::PutUser),
                    dry_run,
                )
                .await?
            }
            Step::PutChannel(name) => {
                let (channel, access) = (
                    description.channels.iter().find(|it| it.name == *name),
                    self.access().await?,
                );
                self.edit(
                    channel.map(|it| Edit::PutChannel(it.message(secrets, &access))),
                    dry_run,
                )
                .await?
            }
            _ => ChangeReply::default(),
        };
        let lines = reply
            .into_plan()
            .into_iter()
            .filter(|it| dry_run || it.is_risk());
        Ok(api::plan::Plan::from_iter(lines).printed())
    }

    async fn protect(&self, module: &Module, dry_run: bool) -> Result<ChangeReply, Failure> {
        let wanted = module.protect.clone().unwrap_or_default();
        let request = |dry_run, plan_digest| ProtectRequest {
            dry_run,
            plan_digest,
            author: author(),
            ..wanted.request(&self.goal.description, module)
        };
        let mut client = self.daemon.protection().await?;
        let mut reply = answer(WAIT_S, client.protect(request(true, String::new()))).await?;
        if !dry_run {
            // Nobody is asked, so the output keeps what was found and what is not protected.
            for line in reply
                .change
                .take()
                .unwrap_or_default()
                .into_plan()
                .printed()
            {
                super::say(self.output, &format!("{}: {line}", module.name))?;
            }
            let mut result =
                answer(WAIT_S, client.protect(request(false, reply.plan_digest))).await;
            // Another attempt would restart the application again.
            if let Err(Failure::Refused {
                code: tonic::Code::Internal,
                explained,
            }) = &mut result
            {
                super::KIND_STOPPED.clone_into(&mut explained.kind);
            }
            result?;
        }
        Ok(reply.change.unwrap_or_default())
    }

    async fn add_paths(&self, module: &Module, dry_run: bool) -> Result<ChangeReply, Failure> {
        let (package, wanted) = (
            package_in_force(self.daemon, &module.name).await?,
            module.protect.clone().unwrap_or_default(),
        );
        let mut request = AddPathsRequest {
            module: module.name.clone(),
            dry_run,
            author: author(),
            ..wanted.additions(package.configuration())
        };
        request.directories.retain(|_| wanted.farm);
        answer(WAIT_S, self.daemon.protection().await?.add_paths(request)).await
    }

    async fn schedule_drill(&self, module: &Module, dry_run: bool) -> Result<ChangeReply, Failure> {
        let old = package_in_force(self.daemon, &module.name).await?;
        let package = wish::with_drill(&old, module.drill.as_deref())
            .map_err(|what| Failure::usage(what, format!("skcli module config {}", module.name)))?;
        let request = ConfigureRequest {
            module: module.name.clone(),
            package: package.into(),
            replaces_hash: old.hash().map(|byte| format!("{byte:02x}")).concat(),
            author: author(),
            dry_run,
            ..ConfigureRequest::default()
        };
        answer(
            CONFIGURE_WAIT_S,
            self.daemon.module().await?.configure(request),
        )
        .await
    }

    async fn schedule_backup(
        &self,
        module: &Module,
        dry_run: bool,
    ) -> Result<ChangeReply, Failure> {
        let Some(backup) = module.backup.clone() else {
            return Ok(ChangeReply::default());
        };
        let request = BackupRequest {
            module: module.name.clone(),
            command: backup.command,
            schedule: backup.schedule,
            timeout_s: backup.timeout_s.unwrap_or(0),
            pause_replication: backup.pause_replication,
            wait: false,
            dry_run,
            author: author(),
        };
        answer(
            CONFIGURE_WAIT_S,
            self.daemon.maintenance().await?.backup(request),
        )
        .await
    }

    async fn edit(&self, edit: Option<Edit>, dry_run: bool) -> Result<ChangeReply, Failure> {
        let request = EditRequest {
            edit,
            dry_run,
            author: author(),
        };
        answer(0, self.daemon.access().await?.edit(request)).await
    }
}
