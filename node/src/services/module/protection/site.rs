//! The real servers and cluster, on which the crate `operations` works.

use std::sync::Arc;
use std::time::Duration;

use api::plan::Plan;
use api::v1::{MatchRequest, ModuleRequest};
use consensus::state::{ModuleName, Note, Outline, ServerId};
use module::{Configuration, Package};
use operations::{Call, Runner, Site, UNFINISHED};
use protect::farm::MarkLoaded;
use protect::files::Choice;
use protect::logins::Occasion;
use protect::task::Task;
use tokio::sync::Mutex;

use super::adjustment::Adjustment;
use super::matching::{self, Caller};
use super::rollout::Rollout;
use super::{containers, logins, module_request};
use crate::core::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::core::cluster::operation::{Failure, Operation, Step, View};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{copy_check, prim, start, stop};
use crate::services::module::maintenance::documents::Editor;
use crate::services::module::setup::{config, install, uninstall};
use crate::services::rpc::lookup::{newest_mirror, newest_outline, newest_state};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

pub(super) const RETRY_AFTER: Duration = Duration::from_secs(3);
/// The units have their own timeouts for stopping and starting.
const RESTART_DEADLINE: Duration = Duration::from_secs(1800);
/// A farm has no data to recover.
const FARM_START_DEADLINE: Duration = Duration::from_secs(300);

/// One change at a time. A command that is repeated after Ctrl-C waits for the first one.
pub(super) static TURN: Mutex<()> = Mutex::const_new(());

/// The cluster, for one author's command on one module.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) daemon: Arc<Daemon>,
    pub(super) member: Arc<Member>,
    pub(super) module: ModuleName,
    pub(super) author: String,
}

impl Cluster {
    pub(super) fn new(
        daemon: &Arc<Daemon>,
        member: &Arc<Member>,
        module: &ModuleName,
        author: &str,
    ) -> Cluster {
        Cluster {
            daemon: Arc::clone(daemon),
            member: Arc::clone(member),
            module: module.clone(),
            author: author.to_owned(),
        }
    }

    /// Run it with [`TURN`]. `server` has the application, and `record` is missing before the installation.
    pub(super) fn runner(
        &self,
        command: &str,
        server: ServerId,
        record: Option<&Outline>,
        steps: &[Step],
    ) -> Runner<Cluster> {
        let installation = record.map(|record| record.installation);
        let plan = Operation::new(command, &self.author, server, installation, steps);
        Runner::new(self.clone(), &self.module, plan)
    }

    pub(super) fn on(&self, server: &str) -> ModuleRequest {
        module_request(self.module.as_str(), &self.author, server)
    }

    /// Replaces whatever the other servers of a farm have.
    pub(super) fn rollout(&self, configuration: &Configuration, source: ServerId) -> Rollout {
        let ends = (&self.daemon, &self.member);
        let mut rollout = Rollout::new(ends, &self.module, configuration, source, &self.author);
        (rollout.choice, rollout.is_confirmed) = (Choice::All, true);
        rollout
    }

    pub(super) async fn package(&self, what: &str, record: &Outline) -> Result<Package, Refusal> {
        config::read_package(&self.member, what, &record.package).await
    }

    async fn edit(
        &self,
        note: Option<Note>,
        change: impl Fn(&mut Maintenance),
    ) -> Result<(), Refusal> {
        let editor = Editor::new(&self.member, UNFINISHED, &self.author);
        editor.edit(note, change).await.map(drop)
    }

    /// The first problem of the mirror on this server.
    async fn local_problem(&self) -> Option<Refusal> {
        let mut reports = self.daemon.agent(&self.module)?.report();
        let failed = reports
            .wait_for(|report| report.trouble.is_some() || report.application_trouble.is_some());
        let report = failed.await.ok()?;
        let why = report
            .application_trouble
            .as_ref()
            .or(report.trouble.as_ref())?;
        Some(Refusal::failed(UNFINISHED, why))
    }

    async fn record_source(&self, source: ServerId, others: &[ServerId]) -> Result<(), Refusal> {
        let rollout = self.rollout(&self.configuration().await?, source);
        // The others have just started with their files, and the source is about to.
        for server in others.iter().chain([&source]) {
            let (module, settings) = (
                self.module.to_string(),
                rollout.observe(*server).await?.settings,
            );
            self.run(*server, MarkLoaded { module, settings }).await?;
        }
        rollout.record_source(others).await
    }
}

impl Site for Cluster {
    type Settings = Adjustment;

    fn name_of(&self, server: ServerId) -> String {
        self.member.name_of(server)
    }

    async fn view(&self, server: ServerId) -> Result<View, Refusal> {
        let state = newest_state(&self.member, UNFINISHED).await?;
        Ok(View::of(&state, &self.module, server))
    }

    async fn configuration(&self) -> Result<Configuration, Refusal> {
        let (_, record) = newest_outline(&self.member, UNFINISHED, self.module.as_str()).await?;
        Ok(self
            .package(UNFINISHED, &record)
            .await?
            .configuration()
            .clone())
    }

    async fn store(&self, plan: &Operation) -> Result<(), Refusal> {
        let mut plan = plan.clone();
        plan.runner = self.member.id();
        self.edit(None, |all| {
            _ = all.operations.insert(self.module.clone(), plan.clone())
        })
        .await
    }

    async fn stall(&self, failure: Failure) -> Result<(), Refusal> {
        self.edit(None, |all| {
            let stored = all.operations.entry(self.module.clone());
            stored.and_modify(|plan| plan.failure = Some(failure.clone()));
        })
        .await
    }

    async fn remove(&self, note: Option<Note>) -> Result<(), Refusal> {
        self.edit(note, |all| _ = all.operations.remove(&self.module))
            .await
    }

    async fn run<T: Task>(&self, server: ServerId, task: T) -> Result<T::Output, Refusal> {
        task::run(&self.member, server, UNFINISHED, task).await
    }

    async fn call(&self, server: ServerId, call: Call<Adjustment>) -> Result<Plan, Refusal> {
        let (daemon, member, module) = (&self.daemon, &self.member, self.module.as_str());
        let request = self.on(&self.name_of(server));
        let servers = &[server];
        let reaches = |until, deadline| async move {
            let goal = WaitGoal {
                module: &self.module,
                servers,
                until,
            };
            wait_until(daemon, member, goal, deadline).await.map(drop)
        };
        match call {
            Call::Install(installation) => {
                _ = Box::pin(install::install(daemon, installation)).await?
            }
            Call::Uninstall => _ = uninstall::uninstall(daemon, request).await?,
            Call::Promote => _ = prim::prim(daemon, request).await?,
            Call::Follow => _ = prim::second(daemon, request).await?,
            Call::Start => _ = start::start(daemon, request).await?,
            Call::Stop { wait_s } => {
                _ = stop::stop(daemon, ModuleRequest { wait_s, ..request }).await?
            }
            Call::AwaitPrimary { is_strict: true } => tokio::select! {
                started = reaches(Until::Leads, RESTART_DEADLINE) => started?,
                Some(refusal) = self.local_problem() => return Err(refusal),
            },
            Call::AwaitPrimary { .. } => reaches(Until::TakesPart, RESTART_DEADLINE).await?,
            Call::AwaitFarm => reaches(Until::TakesPart, FARM_START_DEADLINE).await?,
            Call::RequireCopy => {
                let (_, record) = newest_mirror(member, UNFINISHED, module).await?;
                copy_check::require(daemon, member, &record, server, UNFINISHED).await?;
            }
            Call::CopySettings(adjustment, enabled) => {
                adjustment
                    .apply(member, UNFINISHED, module, enabled)
                    .await?
            }
            Call::CopyLogins => {
                _ = logins::copy(member, [member.id(), server], Occasion::Start).await?
            }
            Call::CopyImages(stack, needs) => {
                containers::supply(member, server, UNFINISHED, stack, needs).await?
            }
            Call::CopyContent => {
                let rollout = self.rollout(&self.configuration().await?, member.id());
                Box::pin(rollout.copy_content(server, false)).await?;
            }
            Call::RecordSource(others) => self.record_source(server, &others).await?,
            Call::Match(source) => {
                let request = MatchRequest {
                    module: module.to_owned(),
                    from: self.name_of(source),
                    author: self.author.clone(),
                    ..MatchRequest::default()
                };
                let matched = matching::run(Arc::clone(daemon), request, Caller::Join);
                return Ok(Box::pin(matched).await?.into_plan());
            }
        }
        Ok(Plan::default())
    }
}

/// Continues the plans whose command or daemon was interrupted.
pub(super) async fn keep_resuming(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    loop {
        if !Maintenance::of(&member.state()).operations.is_empty() {
            tokio::time::sleep(RETRY_AFTER).await;
            let _turn = TURN.lock().await;
            let state = newest_state(&member, UNFINISHED).await.unwrap_or_default();
            for (module, plan) in Maintenance::of(&state).operations {
                let cluster = Cluster::new(&daemon, &member, &module, &plan.author);
                if *member.start_is_applied().borrow()
                    && plan.is_left_to(&state, member.id())
                    && let Err(refusal) = Runner::new(cluster, &module, plan).run(true).await
                {
                    tracing::debug!(%module, why = refusal.why(), "an interrupted operation was not completed");
                }
            }
        } else if applied.changed().await.is_err() {
            return;
        }
    }
}
